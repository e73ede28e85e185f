//! I-616: the job of a blocking pop or a scheduler returns to its queue if its client has given up, and only
//! then.

use super::super::threads::{Fault, run_with_faults};
use super::*;
use crate::auth::Caller;
use crate::redis::connection::LOGIN_TIMEOUT;
use anser_model::types::operation::ListCommand;
use anser_proto::consensus::register::ExecuteRequest;

fn items(items: &[&'static str]) -> Frame {
    Frame::Array(items.iter().copied().map(Frame::bulk).collect())
}

/// Sends a pop, and leaves after some seconds.
async fn give_up(worker: &mut Client<'_>, pop: &str, seconds: u64) {
    send(worker, &format!("{pop}\n")).await;
    sleep(Duration::from_secs(seconds)).await;
    worker.stream.shutdown().await.unwrap();
}

#[test]
fn job_of_a_worker_that_gives_up_in_an_outage_returns_to_its_place() {
    for pop in [
        "BLPOP jobs 1",
        "BRPOP jobs empty 1",
        "BLMPOP 1 1 jobs LEFT COUNT 2",
        "BLMPOP 1 1 jobs RIGHT COUNT 2",
    ] {
        for onset in [Onset::LostRequest, Onset::LostReply] {
            run(async |worker, other, outage| {
                other.run("RPUSH jobs c").await;
                outage.begin(onset, 1000);
                give_up(worker, pop, 5).await;
                assert!(remaining_output(worker).await.starts_with("-UNKNOWN"), "{pop}");
                assert_eq!(other.run("LRANGE jobs 0 -1").await, items(&["a", "b", "c"]), "{pop}");
            });
        }
    }
}

#[test]
fn pop_that_its_worker_gives_up_counts_as_no_error() {
    run(async |worker, other, outage| {
        outage.begin(Onset::LostReply, 40);
        give_up(worker, "BLPOP jobs 1", 5).await;
        assert!(remaining_output(worker).await.starts_with("-UNKNOWN"));
        let service = outage.service.upgrade().unwrap();
        let errors = || service.store.metrics().total(|totals| &totals.errors);
        assert_eq!(errors(), 0);
        other.run("INCR jobs").await;
        assert_eq!(errors(), 1);
    });
}

/// Opens a further connection to the gateway of `other`.
fn connect_as<'a>(caller: Caller, other: &Client<'a>, outage: &Outage) -> Client<'a> {
    let service = outage.service.upgrade().unwrap();
    let client = service.clients.add(service.store.config().reported_address());
    let (near, far) = tokio::io::duplex(1 << 20);
    let watch = service.store.sockets().watch_nothing();
    let connection = RedisConnection::new(Session::new(service, client, Some(caller)), far, watch);
    tokio::task::spawn_local(connection.run());
    Client { stream: BufReader::new(near), fake: other.fake }
}

#[test]
fn job_returns_although_the_password_of_its_worker_is_removed_in_the_outage() {
    run(async |_, other, outage| {
        let (caller, remove_password) = Caller::with_password().await;
        let mut worker = connect_as(caller, other, outage);
        outage.begin(Onset::LostReply, 100);
        give_up(&mut worker, "BLPOP jobs 1", 5).await;
        remove_password().await;
        remaining_output(&mut worker).await;
        sleep(Duration::from_secs(100)).await;
        assert_eq!(other.run("LRANGE jobs 0 -1").await, items(&["a", "b"]));
    });
}

#[test]
fn command_that_takes_no_job_does_not_outlast_the_removal_of_its_password() {
    let config = Config { request_timeout: 6 * LOGIN_TIMEOUT, ..fake::config() };
    run_with(config, async |_, other, outage| {
        let (caller, remove_password) = Caller::with_password().await;
        let mut reader = connect_as(caller, other, outage);
        reader.fake.delay.set(5 * LOGIN_TIMEOUT);
        send(&mut reader, "LLEN jobs\n").await;
        sleep(Duration::from_secs(1)).await;
        remove_password().await;
        reader.stream.shutdown().await.unwrap();
        assert_eq!(remaining_output(&mut reader).await, "");
    });
}

#[test]
fn job_returns_if_a_prompt_attempt_takes_it_after_earlier_ones_have_failed() {
    run(async |worker, other, outage| {
        outage.begin(Onset::Refusal, 5);
        send(worker, "BLPOP jobs 1\n").await;
        while !worker.fake.batches.take().concat().iter().any(|request| outage.strike(request).is_none()) {
            worker.fake.delay.set(Duration::from_millis(300));
            sleep(Duration::from_millis(50)).await;
        }
        worker.stream.shutdown().await.unwrap();
        assert!(remaining_output(worker).await.starts_with("-UNKNOWN"));
        assert_eq!(other.run("LRANGE jobs 0 -1").await, items(&["a", "b"]));
    });
}

#[test]
fn large_pop_returns_in_parts_that_keep_its_order() {
    run(async |worker, other, outage| {
        for letter in ["x", "y", "z"] {
            other.run(&format!("RPUSH jobs{}", format!(" {}", letter.repeat(1000)).repeat(60))).await;
            other.call(vec!["RPUSH".into(), "jobs".into(), letter.repeat(300_000).into()]).await;
        }
        let before = other.run("LRANGE jobs 0 -1").await;
        outage.begin(Onset::LostReply, 40);
        give_up(worker, "BLMPOP 1 1 jobs LEFT COUNT 1000", 5).await;
        remaining_output(worker).await;
        assert!(other.run("LRANGE jobs 0 -1").await == before);
    });
}

#[test]
fn member_of_a_sorted_set_returns_with_its_score() {
    run(async |worker, other, outage| {
        other.run("ZADD ranked 1 a 2 b").await;
        outage.begin(Onset::LostReply, 40);
        give_up(worker, "BZPOPMIN ranked 1", 5).await;
        remaining_output(worker).await;
        assert_eq!(other.run("ZRANGEBYSCORE ranked 1 1").await, items(&["a"]));
    });
}

#[test]
fn job_returns_once_although_its_push_meets_a_second_outage() {
    for onset in [Onset::Refusal, Onset::LostRequest, Onset::LostReply] {
        run(async |worker, other, outage| {
            worker.run(HANDSHAKE).await;
            worker.fake.delay.set(Duration::from_millis(500));
            send(worker, "BLPOP jobs 1\n").await;
            sleep(Duration::from_millis(100)).await;
            worker.stream.shutdown().await.unwrap();
            outage.begin(onset, 1000);
            remaining_output(worker).await;
            assert_eq!(other.run("LRANGE jobs 0 -1").await, items(&["a", "b"]));
        });
    }
}

#[test]
fn prompt_pop_serves_a_client_that_may_have_closed_only_its_sending_side() {
    for (greeting, is_served) in [("PING", true), (HANDSHAKE, false)] {
        run(async |worker, other, _| {
            worker.run(greeting).await;
            worker.fake.delay.set(Duration::from_millis(1500));
            give_up(worker, "BLPOP jobs 1", 1).await;
            assert_eq!(remaining_output(worker).await.ends_with("\r\na\r\n"), is_served, "{greeting}");
            let expected = if is_served { items(&["b"]) } else { items(&["a", "b"]) };
            assert_eq!(other.run("LRANGE jobs 0 -1").await, expected, "{greeting}");
        });
    }
}

#[test]
fn requeued_job_does_not_undo_a_later_delete() {
    let mut refusals = 0..4;
    let fault = move |execute: &ExecuteRequest| {
        let is_refused = execute.request.is_move() && refusals.next().is_some();
        is_refused.then_some(Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 }))
    };
    run_with_faults(fault, async |[mut worker, mut other, ..], _| {
        worker.run(HANDSHAKE).await;
        other.run("RPUSH jobs a b").await;
        worker.fake.delay.set(Duration::from_millis(400));
        send(&mut worker, "BLPOP jobs 1\n").await;
        sleep(Duration::from_millis(100)).await;
        worker.fake.delay.set(Duration::ZERO);
        worker.stream.shutdown().await.unwrap();
        sleep(Duration::from_millis(100)).await;
        assert_eq!(other.run("DEL jobs").await, Frame::Integer(1));
        remaining_output(&mut worker).await;
        assert_eq!(other.run("LLEN jobs").await, Frame::Integer(0));
    });
}

#[test]
fn job_that_waits_for_disk_space_lets_other_workers_drain_its_queue() {
    let is_full = Rc::new(Cell::new(false));
    let shared = Rc::clone(&is_full);
    let fault = move |execute: &ExecuteRequest| {
        let pushes = matches!(execute.request.commands[..], [Command::List(ListCommand::Push { .. })]);
        assert!(!(pushes && shared.get()) || execute.request.is_move());
        (pushes && shared.get()).then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut worker, mut other, ..], _| {
        worker.run(HANDSHAKE).await;
        other.run("RPUSH jobs a b").await;
        is_full.set(true);
        worker.fake.delay.set(Duration::from_millis(1500));
        give_up(&mut worker, "BLPOP jobs other 1", 1).await;
        worker.fake.delay.set(Duration::ZERO);
        sleep(Duration::from_secs(5)).await;
        assert_eq!(other.run("BLPOP jobs other 1").await, popped("b"));
        is_full.set(false);
        remaining_output(&mut worker).await;
        assert_eq!(other.run("LRANGE jobs 0 -1").await, items(&["a"]));
    });
}

#[test]
fn pop_that_stays_in_doubt_delays_no_write_of_its_other_keys() {
    let fault = |execute: &ExecuteRequest| (execute.key.as_bytes() == "silent").then_some(Fault::LostReply);
    run_with_faults(fault, async |[mut worker, mut other, ..], _| {
        give_up(&mut worker, "BLPOP silent healthy 1\nDEL behind", 5).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(other.run("RPUSH healthy a").await, Frame::Integer(1));
        assert_eq!(other.run("RPUSH behind a").await, Frame::Integer(1));
        assert!(is_error(&other.run("DEL silent").await, "TRYAGAIN"));
    });
}

const SIDEKIQ_JOB: &str = r#"{"class":"Job","args":[],"jid":"b4a577ed"}"#;
const TAKE_ONE: &str = "local job = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', ARGV[1], 'LIMIT', 0, 1)[1] \
                        if job then redis.call('ZREM', KEYS[1], job) end return job";
pub(super) const TAKE_ALL: &str = "local jobs = redis.call('ZRANGEBYSCORE', KEYS[1], '-inf', ARGV[1]) \
                        redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', ARGV[1]) return jobs";

/// Calls a script for the jobs that are due at time 10.5, and makes time real. Virtual time would jump to the
/// next timeout while the script runs on its thread.
pub(super) async fn take_due_jobs(client: &mut Client<'_>, script: &str, key: &str) {
    tokio::time::resume();
    send(client, &format!("EVAL \"{script}\" 1 {key} 10.5\n")).await;
}

#[test]
fn due_jobs_of_a_scheduler_that_gives_up_in_an_outage_stay_due() {
    for (script, key, job) in [
        (TAKE_ONE, "schedule", SIDEKIQ_JOB),
        (TAKE_ONE, "app:retry", SIDEKIQ_JOB),
        (TAKE_ALL, "huey.schedule.app", "task"),
    ] {
        let is_down = Rc::new(Cell::new(false));
        let has_committed = Rc::new(Cell::new(false));
        let shared = [&is_down, &has_committed].map(Rc::clone);
        let fault = move |execute: &ExecuteRequest| {
            let [is_down, has_committed] = &shared;
            let is_lost = is_down.get() && !execute.request.commands.iter().all(Command::is_read);
            has_committed.update(|has_committed| has_committed || is_lost);
            is_lost.then_some(Fault::LostReply)
        };
        run_with_faults(fault, async |[mut scheduler, mut other, ..], _| {
            other.run(&format!("ZADD {key} 1 {job} 20 later")).await;
            is_down.set(true);
            take_due_jobs(&mut scheduler, script, key).await;
            while !has_committed.get() {
                sleep(Duration::from_millis(10)).await;
            }
            tokio::time::pause();
            sleep(Duration::from_secs(5)).await;
            scheduler.stream.shutdown().await.unwrap();
            sleep(Duration::from_secs(60)).await;
            is_down.set(false);
            assert!(remaining_output(&mut scheduler).await.starts_with("-UNKNOWN"), "{key}");
            assert_eq!(other.run(&format!("ZRANGEBYSCORE {key} 10.5 10.5")).await, items(&[job]), "{key}");
            assert_eq!(other.run(&format!("ZCARD {key}")).await, Frame::Integer(2), "{key}");
        });
    }
}

#[test]
fn only_the_removal_of_a_known_scheduler_that_has_left_is_undone() {
    let moving = format!("redis.call('RPUSH', 'taken', 1) {TAKE_ONE}");
    let cases = [
        ("its scheduler has left", TAKE_ONE, "schedule", SIDEKIQ_JOB, true, 1),
        ("its scheduler waits", TAKE_ONE, "schedule", SIDEKIQ_JOB, false, 0),
        ("the member is no job of Sidekiq", TAKE_ONE, "schedule", "member", true, 0),
        ("the key is no schedule", TAKE_ONE, "holders", SIDEKIQ_JOB, true, 0),
        ("the script has stored something", moving.as_str(), "schedule", SIDEKIQ_JOB, true, 0),
    ];
    for (case, script, key, member, leaves, remaining) in cases {
        run(async |client, other, _| {
            other.run(&format!("ZADD {key} 1 {member}")).await;
            take_due_jobs(client, script, key).await;
            send(client, "SET behind 1\n").await;
            if leaves {
                client.stream.shutdown().await.unwrap();
                assert_eq!(remaining_output(client).await.contains(member), remaining == 0, "{case}");
            } else {
                assert_eq!([client.read().await, client.read().await], [Frame::bulk(member), Frame::OK]);
            }
            assert_eq!(other.run(&format!("ZCARD {key}")).await, Frame::Integer(remaining), "{case}");
            assert_eq!(other.run("EXISTS behind").await, Frame::Integer(1 - remaining), "{case}");
        });
    }
}
