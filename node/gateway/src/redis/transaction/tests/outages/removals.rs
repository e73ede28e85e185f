//! The write with which a client stores a job that it has just removed outwaits an outage.
//!
//! I-425: a Redis command outwaits an outage only within a raised `max_wait`, if its client has just removed
//! data, or if that is a worker. It runs once, and is repeated only while its client is connected, or
//! if it stores a job of Sidekiq or Huey again. Also checked by `workers.rs`.

use super::super::threads::{Fault, run_with_faults};
use super::{HANDSHAKE, Onset, is_error, remaining_output, request, run, run_with, send};
use crate::cause::Cause;
use crate::config::Config;
use crate::redis::outages::OutageWait;
use crate::redis::session::Session;
use crate::redis::session::removals::Sequel;
use crate::redis::session::workers::WorkerScope;
use crate::store::fake;
use anser_model::KeyspaceId;
use anser_proto::client::{ClientRequest, Failure};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::objection::Objection;
use anser_resp::Frame;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

const ONSETS: [Onset; 3] = [Onset::Refusal, Onset::LostRequest, Onset::LostReply];

#[test]
fn push_after_a_removal_outwaits_an_outage_and_runs_once() {
    for removal in ["ZREM schedule due", "ZPOPMIN schedule", "LPOP jobs", "BLPOP jobs 1"] {
        for onset in ONSETS {
            run(async |poller, other, outage| {
                other.run("ZADD schedule 1 due").await;
                poller.run(removal).await;
                outage.begin(onset, 20);
                send(poller, "LPUSH queue due\r\nLLEN queue\r\nSADD queues queue\r\n").await;
                assert_eq!(poller.read().await, Frame::Integer(1), "{removal}");
                assert_eq!(poller.read().await, Frame::Integer(1), "{removal}");
                assert_eq!(poller.read().await, Frame::Integer(1), "{removal}");
                assert_eq!(other.run("LLEN queue").await, Frame::Integer(1), "{removal}");
            });
        }
    }
}

#[test]
fn writes_after_a_removal_start_together_although_their_keyspace_has_no_room() {
    for (previous, started) in [("ZREM schedule due", 2), ("ZCARD schedule", 1)] {
        run_with(Config { requests_max: 128, ..fake::config() }, async |poller, other, outage| {
            other.run("ZADD schedule 1 due").await;
            poller.run(previous).await;
            let store = outage.service.upgrade().unwrap().store.clone();
            let keyspaces = [KeyspaceId(2)].into_iter().chain([KeyspaceId(1); 64]);
            let _flood = Vec::from_iter(keyspaces.map(|id| (store.try_admit(id, 0), store.claim_share(id))));
            poller.fake.batches.take();
            outage.begin(Onset::LostRequest, 20);
            send(poller, "SADD queues queue\r\nLPUSH queue due\r\n").await;
            sleep(Duration::from_millis(1)).await;
            assert_eq!(poller.fake.batches.take().concat().len(), started, "{previous}");
        });
    }
}

#[test]
fn push_that_comes_into_doubt_late_in_an_outage_still_runs_once() {
    run(async |poller, other, outage| {
        poller.run("LPOP jobs").await;
        outage.begin(Onset::Refusal, 20);
        send(poller, "LPUSH queue a\r\n").await;
        sleep(Duration::from_secs(15)).await;
        outage.begin(Onset::LostReply, 15);
        assert_eq!(poller.read().await, Frame::Integer(1));
        assert_eq!(other.run("LLEN queue").await, Frame::Integer(1));
    });
}

#[test]
fn block_after_a_removal_outwaits_an_outage() {
    let on_two_keys = (["HSET unacked job a", "ZADD index 1 job"], Onset::LostCommitReply);
    let on_one_key = (["SADD taken a", "SCARD taken"], Onset::LostReply);
    for (lines, lost_reply) in [on_two_keys, on_one_key] {
        for onset in [Onset::Refusal, Onset::LostRequest, lost_reply] {
            run(async |client, _, outage| {
                client.run(HANDSHAKE).await;
                client.run("RPOP jobs").await;
                outage.begin(onset, 35);
                assert_eq!(client.exec(lines.map(request)).await, Frame::Array(vec![Frame::Integer(1); 2]));
            });
        }
    }
}

#[test]
fn other_writes_fail_at_the_usual_time() {
    let cases = [
        ("nothing was removed", "LPOP empty", 0, "LPUSH queue a"),
        ("the removal is old", "LPOP jobs", 3, "LPUSH queue a"),
        ("the job was moved", "LMOVE jobs active LEFT LEFT", 0, "LPUSH queue a"),
        ("a resent write would take effect twice", "LPOP jobs", 0, "INCR count"),
        ("a late pop could lose its job", "LPOP jobs", 0, "LPOP jobs"),
    ];
    for (case, removal, pause_s, write) in cases {
        run(async |worker, _, outage| {
            worker.run(removal).await;
            sleep(Duration::from_secs(pause_s)).await;
            outage.begin(Onset::Refusal, 20);
            let sent = Instant::now();
            assert!(is_error(&worker.run(write).await, "NOREPLICAS"), "{case}");
            assert!(sent.elapsed() < Duration::from_secs(5), "{case}");
        });
    }
}

#[test]
fn push_whose_client_has_left_is_not_repeated() {
    run(async |poller, other, outage| {
        poller.run("LPOP jobs").await;
        outage.begin(Onset::Refusal, 20);
        send(poller, "LPUSH queue a\r\n").await;
        sleep(Duration::from_secs(10)).await;
        poller.stream.shutdown().await.unwrap();
        sleep(Duration::from_secs(30)).await;
        assert_eq!(other.run("LLEN queue").await, Frame::Integer(0));
    });
}

/// A command whose last argument is a job of Sidekiq.
fn with_sidekiq_job(line: &str) -> String {
    format!("{line} '{}'\r\n", r#"{"class":"Job","args":[],"jid":"b4a577ed"}"#)
}

#[test]
fn job_that_sidekiq_returns_outwaits_an_outage_of_any_length_even_if_its_client_leaves() {
    for (write, count) in [("ZADD retry 1", "ZCARD retry"), ("RPUSH app:queue:a", "LLEN app:queue:a")] {
        for onset in ONSETS {
            run(async |worker, other, outage| {
                other.run("BRPOP jobs 1").await;
                outage.begin(onset, 400);
                send(worker, &with_sidekiq_job(write)).await;
                sleep(Duration::from_secs(5)).await;
                worker.stream.shutdown().await.unwrap();
                assert_eq!(remaining_output(worker).await, ":1\r\n", "{write}");
                assert_eq!(other.run(count).await, Frame::Integer(1), "{write}");
            });
        }
    }
}

/// The block with which Sidekiq adds a job to its dead set.
fn burial() -> String {
    let addition = with_sidekiq_job("ZADD dead 5");
    format!("MULTI\r\n{addition}ZREMRANGEBYSCORE dead -inf 1\r\nZREMRANGEBYRANK dead 0 -10000\r\nEXEC\r\n")
}

#[test]
fn dead_job_of_sidekiq_outwaits_an_outage_even_if_its_client_leaves() {
    for onset in ONSETS {
        run(async |worker, other, outage| {
            outage.begin(onset, 400);
            send(worker, &burial()).await;
            sleep(Duration::from_secs(5)).await;
            worker.stream.shutdown().await.unwrap();
            assert!(remaining_output(worker).await.ends_with("*3\r\n:1\r\n:0\r\n:0\r\n"));
            assert_eq!(other.run("ZCARD dead").await, Frame::Integer(1));
        });
    }
}

#[test]
fn dead_job_of_sidekiq_outwaits_an_earlier_one_whose_client_has_left() {
    let recovers_at = std::cell::OnceCell::new();
    let fault = move |_: &ExecuteRequest| {
        let is_down = Instant::now() < *recovers_at.get_or_init(|| Instant::now() + Duration::from_secs(100));
        is_down.then_some(Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 }))
    };
    run_with_faults(fault, async |[mut first, mut second, mut other, ..], _| {
        for (worker, id) in [(&mut first, "first"), (&mut second, "second")] {
            send(worker, &burial().replace("b4a577ed", id)).await;
            sleep(Duration::from_secs(5)).await;
            worker.stream.shutdown().await.unwrap();
            sleep(Duration::from_secs(5)).await;
        }
        sleep(Duration::from_secs(100)).await;
        assert_eq!(other.run("ZCARD dead").await, Frame::Integer(2));
    });
}

#[test]
fn dead_job_waits_for_an_abandoned_delete_of_its_set() {
    let fault = |execute: &ExecuteRequest| (execute.key.as_bytes() == "silent").then_some(Fault::LostReply);
    run_with_faults(fault, async |[mut operator, mut worker, mut other, ..], _| {
        send(&mut operator, "DEL silent\r\nPING\r\nMULTI\r\nDEL dead\r\nEXEC\r\n").await;
        operator.stream.shutdown().await.unwrap();
        sleep(Duration::from_millis(100)).await;
        send(&mut worker, &burial()).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(other.run("ZCARD dead").await, Frame::Integer(0));
        sleep(Duration::from_secs(60)).await;
        assert_eq!(other.run("ZCARD dead").await, Frame::Integer(1));
    });
}

#[test]
fn count_of_the_dead_set_outwaits_an_outage_only_on_the_host_of_a_worker() {
    for (previous, count, waits) in [
        ("BRPOP jobs 1", "ZCARD dead", true),
        ("BRPOP jobs 1", "ZCARD other", false),
        ("PING", "ZCARD dead", false),
    ] {
        run(async |client, worker, outage| {
            worker.run(previous).await;
            outage.begin(Onset::Refusal, 1000);
            assert_eq!(client.run(count).await == Frame::Integer(0), waits, "{previous}, {count}");
        });
    }
}

#[test]
fn dead_job_does_not_outlast_its_client_on_a_damaged_key() {
    let fault = |_: &ExecuteRequest| Some(Fault::Refusal(Objection::DamagedKey.into()));
    run_with_faults(fault, async |[mut worker, ..], _| {
        send(&mut worker, &burial()).await;
        sleep(Duration::from_secs(5)).await;
        worker.stream.shutdown().await.unwrap();
        assert!(remaining_output(&mut worker).await.contains("-NOREPLICAS"));
    });
}

#[test]
fn dead_job_of_sidekiq_waits_for_disk_space() {
    let mut refusals = 0..8;
    let fault = move |execute: &ExecuteRequest| {
        (!execute.request.is_move() || refusals.next().is_some()).then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut worker, ..], _| {
        send(&mut worker, &burial()).await;
        sleep(Duration::from_secs(10)).await;
        worker.stream.shutdown().await.unwrap();
        assert!(remaining_output(&mut worker).await.ends_with("*3\r\n:1\r\n:0\r\n:0\r\n"));
    });
}

#[test]
fn dead_job_that_outlasts_its_client_does_not_undo_a_later_delete() {
    let fault = |execute: &ExecuteRequest| {
        execute.request.is_move().then_some(Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 }))
    };
    run_with_faults(fault, async |[mut worker, mut other, ..], _| {
        send(&mut worker, &(burial() + "DEL behind\r\n")).await;
        sleep(Duration::from_secs(5)).await;
        worker.stream.shutdown().await.unwrap();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(other.run("SADD behind a").await, Frame::Integer(1));
        assert!(is_error(&other.run("DEL dead").await, "TRYAGAIN"));
    });
}

#[test]
fn blocking_move_does_not_make_the_producers_of_its_host_wait() {
    run(async |producer, worker, outage| {
        worker.run("BLMOVE jobs active LEFT LEFT 1").await;
        outage.begin(Onset::Refusal, 20);
        send(producer, &with_sidekiq_job("RPUSH queue:a")).await;
        assert!(is_error(&producer.read().await, "NOREPLICAS"));
    });
}

#[test]
fn returned_job_outlasts_its_client_only_while_the_node_has_spare_connections() {
    run_with(Config { connections_max: 2, ..fake::config() }, async |worker, _, outage| {
        outage.begin(Onset::Refusal, 40);
        send(worker, &with_sidekiq_job("ZADD retry 1")).await;
        sleep(Duration::from_secs(5)).await;
        worker.stream.shutdown().await.unwrap();
        assert!(remaining_output(worker).await.starts_with("-NOREPLICAS"));
    });
}

#[test]
fn only_a_due_job_of_sidekiq_outlasts_its_client() {
    let job_of_sidekiq = with_sidekiq_job("LPUSH queue:a");
    for (push, length) in [(job_of_sidekiq.as_str(), 1), ("LPUSH queue:a other\r\n", 0)] {
        run(async |poller, other, outage| {
            other.run("ZADD schedule 1 due").await;
            poller.exec(["ZREM schedule due", "ZREM retry due"].map(request)).await;
            outage.begin(Onset::Refusal, 40);
            send(poller, push).await;
            sleep(Duration::from_secs(5)).await;
            poller.stream.shutdown().await.unwrap();
            sleep(Duration::from_secs(40)).await;
            assert_eq!(other.run("LLEN queue:a").await, Frame::Integer(length), "{push}");
        });
    }
}

#[test]
fn due_job_stays_protected_after_a_long_wait_behind_an_abandoned_push() {
    run(async |poller, producer, _| {
        poller.run("ZADD schedule 1 due").await;
        producer.fake.are_replicas_up.set(true);
        producer.fake.round_time.set(Duration::from_secs(7));
        send(producer, "LPUSH queue:a earlier\r\n").await;
        sleep(Duration::from_secs(3)).await;
        producer.stream.shutdown().await.unwrap();
        producer.fake.round_time.set(Duration::ZERO);
        poller.exec(["ZREM schedule due", "ZREM retry due"].map(request)).await;
        let removed = Instant::now();
        poller.fake.batches.take();
        send(poller, &with_sidekiq_job("LPUSH queue:a")).await;
        assert!(!poller.read().await.is_error());
        assert!(removed.elapsed() > Duration::from_secs(2), "{:?}", removed.elapsed());
        let is_move = |request: &ClientRequest| match request {
            ClientRequest::Execute(execute) => execute.request.is_move(),
            _ => false,
        };
        assert!(poller.fake.batches.take().concat().iter().any(is_move));
    });
}

#[test]
fn job_that_outlasts_its_client_holds_only_its_own_key_and_no_damaged_one() {
    for (failure, is_held) in
        [(Failure::Unavailable { needed: 2, alive: 1 }, true), (Objection::DamagedKey.into(), false)]
    {
        let fault = move |execute: &ExecuteRequest| {
            (execute.key.as_bytes() == "retry").then(|| Fault::Refusal(failure.clone()))
        };
        run_with_faults(fault, async |[mut worker, mut other, ..], _| {
            send(&mut worker, &(with_sidekiq_job("ZADD retry 1") + "RENAME queues behind\r\n")).await;
            sleep(Duration::from_secs(5)).await;
            worker.stream.shutdown().await.unwrap();
            sleep(Duration::from_secs(5)).await;
            assert_eq!(other.run("SADD queues a").await, Frame::Integer(1));
            assert_eq!(is_error(&other.run("DEL retry").await, "TRYAGAIN"), is_held);
        });
    }
}

#[test]
fn producer_of_sidekiq_and_other_programs_fail_at_the_usual_time() {
    let of_sidekiq = ["LPUSH queue:a", "RPUSH queue:a", "ZADD schedule 1"].map(with_sidekiq_job);
    for write in of_sidekiq.iter().map(String::as_str).chain(["ZADD retry 1 a\r\n", "RPUSH queue:a a\r\n"]) {
        run(async |producer, _, outage| {
            outage.begin(Onset::Refusal, 20);
            send(producer, write).await;
            assert!(is_error(&producer.read().await, "NOREPLICAS"), "{write}");
        });
    }
}

#[test]
fn plain_write_of_another_connection_fails_at_the_usual_time() {
    run(async |worker, other, outage| {
        other.run(HANDSHAKE).await;
        worker.run("LPOP jobs").await;
        outage.begin(Onset::LostReply, 20);
        assert!(is_error(&other.run("LPUSH queue a").await, "UNKNOWN"));
    });
}

#[test]
fn write_behind_a_waiting_push_does_not_run_late_if_its_client_may_give_up_in_silence() {
    run(async |poller, other, outage| {
        poller.run("LPOP jobs").await;
        outage.begin(Onset::Refusal, 20);
        send(poller, "LPUSH queue a\r\n").await;
        sleep(Duration::from_secs(1)).await;
        send(poller, "DEL queue\r\n").await;
        assert_eq!(poller.read().await, Frame::Integer(1));
        assert!(poller.read().await.is_error());
        assert_eq!(other.run("LLEN queue").await, Frame::Integer(1));
    });
}

#[test]
fn push_after_a_removal_gets_longer_attempts_from_slow_replicas() {
    for (round_s, delay_s) in [(5, 0), (0, 6)] {
        run(async |poller, _, _| {
            poller.run("LPOP jobs").await;
            poller.fake.are_replicas_up.set(true);
            poller.fake.round_time.set(Duration::from_secs(round_s));
            poller.fake.delay.set(Duration::from_secs(delay_s));
            assert_eq!(poller.run("LPUSH queue a").await, Frame::Integer(1));
        });
    }
}

#[test]
fn sentinel_moves_a_client_only_once_it_has_stored_its_job() {
    for onset in ONSETS {
        run(async |poller, _, outage| {
            poller.run("ROLE").await;
            poller.run("LPOP jobs").await;
            outage.begin(onset, 20);
            outage.service.upgrade().unwrap().sentinel.fail();
            assert_eq!(poller.run("LPUSH queue a").await, Frame::Integer(1));
            assert_eq!(remaining_output(poller).await, "");
        });
    }
}

#[test]
fn only_copy_of_a_job_outwaits_a_full_queue_of_scripts() {
    run(async |_, _, outage| {
        let service = outage.service.upgrade().unwrap();
        let client = service.clients.add(service.store.config().reported_address());
        let session = Session::new(service, client, None);
        for (sequel, waits) in [(Sequel::ReturnedJob, true), (Sequel::Addition, false)] {
            let mut wait = OutageWait::new(&session, WorkerScope::Nothing);
            let start_by = wait.outwait(Cause::Busy, sequel, tokio::time::Instant::now()).await;
            assert_eq!(start_by.is_some(), waits);
        }
    });
}
