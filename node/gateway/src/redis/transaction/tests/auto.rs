//! Which blocks are transactions with `multi = "auto"`, and which run per key.
//!
//! I-170: by default, a `MULTI` block in a linearizable keyspace runs per key only for a listed reason, never
//! because of contention or a fault. If the block first ran as a transaction, that attempt has had no effect.
//! See "Blocks that cannot be transactions" in the manual.

use super::threads::{Fault, run_with_faults};
use super::{Client, Request, Setup, eval, is_error, job_record, request};
use anser_model::types::operation::{COMMANDS_MAX, Command, TransactionCommand};
use anser_proto::Version;
use anser_proto::client::{ClientRequest, Failure};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::objection::Objection;
use anser_resp::Frame;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

/// The steps of transactions since the last call.
fn steps(client: &Client<'_>) -> Vec<TransactionCommand> {
    let step = |request: &ClientRequest| match request {
        ClientRequest::Execute(execute) => execute.request.transaction().cloned(),
        _ => None,
    };
    client.fake.batches.take().concat().iter().filter_map(step).collect()
}

/// Runs a block whose commands must all succeed. Returns whether it has committed as a transaction.
async fn is_transaction(client: &mut Client<'_>, block: impl IntoIterator<Item = Request>) -> bool {
    steps(client);
    let reply = client.exec(block).await;
    assert!(matches!(&reply, Frame::Array(all) if !all.iter().any(Frame::is_error)), "{reply:.300?}");
    steps(client).iter().any(|step| matches!(step, TransactionCommand::Commit { .. }))
}

fn increments(keys: usize) -> impl Iterator<Item = Request> {
    (0..keys).map(|key| request(&format!("INCR {key}")))
}

#[test]
fn block_on_several_keys_is_a_transaction_by_default() {
    Setup::real(true).run(async |client| {
        for (lines, expected) in [
            (&["HSET job state queued", "PUBLISH news job", "RPUSH queue job"][..], true),
            (&["MSET a 1 b 2"], true),
            (&["GET a", "SET b 3"], true),
            (&["INCR a", "EXPIRE a 100", "PUBLISH news a"], false),
            (&["PING"], false),
        ] {
            let block = lines.iter().copied().map(request);
            assert_eq!(is_transaction(client, block).await, expected, "{lines:?}");
        }
        assert_eq!(client.fake.published.take(), ["job", "a"]);
    });
    for setup in [Setup::real(false), Setup::per_key(true)] {
        setup.run(async |client| assert!(!is_transaction(client, increments(2)).await));
    }
}

#[test]
fn full_disks_refuse_only_the_calls_that_do_more_than_move_data() {
    let is_full = Rc::new(Cell::new(false));
    let lacks_room = is_full.clone();
    let fault = move |execute: &ExecuteRequest| {
        (lacks_room.get() && execute.request.adds_data()).then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        client.run("RPUSH waiting a b").await;
        is_full.set(true);
        assert_eq!(client.run("RENAME waiting jobs").await, Frame::OK);
        let take = ["RPOPLPUSH jobs active", "HSET job started now"].map(request);
        assert_eq!(client.exec(take).await, Frame::Array(vec![Frame::bulk("b"), Frame::Integer(1)]));
        let add = ["HSET new state queued", "LPUSH jobs new"].map(request);
        assert!(is_error(&client.exec(add).await, "OOM"));
        assert_eq!(client.run("LLEN jobs").await, Frame::Integer(1));
    });
}

#[test]
fn full_disks_accept_one_push_for_each_due_job_that_a_call_has_taken() {
    let is_full = Rc::new(Cell::new(false));
    let lacks_room = is_full.clone();
    let fault = move |execute: &ExecuteRequest| {
        (lacks_room.get() && execute.request.adds_data()).then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut poller, mut producer, ..], _| {
        producer.run("ZADD schedule 1 a 2 b").await;
        is_full.set(true);
        for (job, length) in [("a", 1), ("b", 2)] {
            let take = ["schedule", "retry"].map(|key| request(&format!("ZREM {key} {job}")));
            assert_eq!(poller.exec(take).await, Frame::Array(vec![Frame::Integer(1), Frame::Integer(0)]));
            assert!(is_error(&producer.run("LPUSH jobs new").await, "OOM"));
            assert!(is_error(&poller.run("SET other value").await, "OOM"));
            assert!(!poller.run("SADD queues jobs").await.is_error());
            assert_eq!(poller.run(&format!("LPUSH jobs {job}")).await, Frame::Integer(length));
            assert!(is_error(&poller.run("LPUSH jobs new").await, "OOM"));
        }
    });
}

/// I-422: a move that lacks disk space waits without locks and without effect, as long as its client is
/// connected. Also checked by `move_outwaits_the_contention_that_the_refusal_of_another_has_caused`.
#[test]
fn moves_wait_for_room_without_locks_and_others_fail() {
    let is_full = Rc::new(Cell::new(false));
    let lacks_room = is_full.clone();
    let fault = move |execute: &ExecuteRequest| {
        let stores_data = execute.request.commands.iter().any(Command::stores_data);
        (lacks_room.get() && stores_data).then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut mover, mut worker, mut other, _], _| {
        other.run("RPUSH jobs a b c").await;
        is_full.set(true);
        let operator = async {
            sleep(Duration::from_secs(3)).await;
            assert_eq!(other.run("LPOP jobs").await, Frame::bulk("a"));
            assert!(is_error(
                &other.exec(["HSET new state queued", "LPUSH jobs new"].map(request)).await,
                "OOM"
            ));
            is_full.set(false);
        };
        let finish = ["LPOP jobs", "SET result done"].map(request);
        let (moved, finished, ()) =
            tokio::join!(mover.run("RPOPLPUSH jobs active"), worker.exec(finish), operator);
        assert_eq!(moved, Frame::bulk("c"));
        assert_eq!(finished, Frame::Array(vec![Frame::bulk("b"), Frame::OK]));
    });
}

#[test]
fn only_the_block_with_which_a_worker_records_its_job_outwaits_full_disks() {
    let is_full = Rc::new(Cell::new(false));
    let lacks_room = is_full.clone();
    let fault = move |execute: &ExecuteRequest| {
        (lacks_room.get() && execute.request.adds_data()).then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut recorder, mut stranger, ..], _| {
        // Its pop has reached another node.
        recorder.run("CLIENT SETINFO LIB-NAME redis-py").await;
        is_full.set(true);
        assert!(is_error(&stranger.exec(job_record()).await, "OOM"));
        let index = ["ZADD index 1 tag", "HSET articles tag text"].map(request);
        assert!(is_error(&recorder.exec(index).await, "OOM"));
        let schedule = ["ZADD scheduled 1 new", "HSET job:new state scheduled"].map(request);
        assert!(is_error(&recorder.exec(schedule).await, "OOM"));
        let operator = async {
            sleep(Duration::from_secs(200)).await;
            assert_eq!(stranger.run("EXISTS unacked").await, Frame::Integer(1), "the job is stored at once");
            is_full.set(false);
        };
        let recording = async { (recorder.exec(job_record()).await, is_full.get()) };
        let ((recorded, was_full), ()) = tokio::join!(recording, operator);
        assert_eq!(recorded, Frame::Array(vec![Frame::Integer(1); 2]));
        assert!(!was_full, "the reply waits for space");
    });
}

#[test]
fn record_of_a_job_outlasts_a_stall_and_the_failures_after_it() {
    let later_failures: [fn() -> Failure; 2] =
        [|| Failure::Overloaded, || Failure::Unavailable { needed: 2, alive: 1 }];
    for later_failure in later_failures {
        let failure = Rc::new(Cell::new(None::<fn() -> Failure>));
        let current = failure.clone();
        let fault = move |execute: &ExecuteRequest| {
            current.get().filter(|_| execute.request.adds_data()).map(|failure| Fault::Refusal(failure()))
        };
        run_with_faults(fault, async |[mut worker, mut recorder, ..], _| {
            for client in [&mut worker, &mut recorder] {
                client.run("CLIENT SETINFO LIB-NAME redis-py").await;
            }
            worker.run("RPUSH jobs a").await;
            worker.run("BRPOP jobs 1").await;
            failure.set(Some(|| Failure::DiskFull));
            let faults = async {
                sleep(Duration::from_secs(60)).await;
                worker.fake.stall(Duration::from_secs(120));
                sleep(Duration::from_secs(60)).await;
                failure.set(Some(later_failure));
                sleep(Duration::from_secs(20)).await;
                failure.set(None);
            };
            let (recorded, ()) = tokio::join!(recorder.exec(job_record()), faults);
            assert_eq!(recorded, Frame::Array(vec![Frame::Integer(1); 2]));
        });
    }
}

#[test]
fn move_outwaits_the_contention_that_the_refusal_of_another_has_caused() {
    let failure = Rc::new(Cell::new(None::<fn() -> Failure>));
    let current = failure.clone();
    let fault = move |execute: &ExecuteRequest| {
        let stores_data = execute.request.commands.iter().any(Command::stores_data);
        current.get().filter(|_| stores_data).map(|failure| Fault::Refusal(failure()))
    };
    run_with_faults(fault, async |[mut first, mut second, ..], _| {
        first.run("RPUSH jobs a").await;
        first.run("RPUSH mails b").await;
        failure.set(Some(|| Failure::DiskFull));
        let later = async {
            sleep(Duration::from_secs(1)).await;
            failure.set(Some(|| Failure::Overloaded));
            second.run("RPOPLPUSH mails sending").await
        };
        let recovery = async {
            sleep(Duration::from_secs(15)).await;
            failure.set(None);
        };
        let (job, mail, ()) = tokio::join!(first.run("RPOPLPUSH jobs active"), later, recovery);
        assert_eq!([job, mail], [Frame::bulk("a"), Frame::bulk("b")]);
    });
}

/// I-423: a gateway has the reply to a large addition kept, so that one in doubt gets a definite answer.
#[test]
fn large_push_in_doubt_learns_that_full_disks_have_refused_it() {
    let fault = |execute: &ExecuteRequest| {
        let request = &execute.request;
        let failure = match (request.retry, request.keeping()) {
            (false, _) => Failure::Unknown { acked: 0, needed: 2 },
            (true, None) => Failure::DiskFull,
            (true, Some(_)) => Objection::NoRoomForAnyAttempt.into(),
        };
        request.adds_data().then_some(Fault::Refusal(failure))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        let jobs = format!(" {}", "x".repeat(10_000)).repeat(110);
        let reply = client.run(&format!("RPUSH jobs{jobs}")).await;
        assert!(is_error(&reply, "OOM"), "{reply:?}");
    });
}

#[test]
fn block_with_too_many_keys_for_a_transaction_runs_per_key() {
    Setup::real(true).run(async |client| {
        assert!(is_transaction(client, increments(4096)).await);
        assert!(!is_transaction(client, increments(4097)).await);
        assert_eq!(client.run("GET 0").await, Frame::bulk("2"));
    });
}

#[test]
fn block_that_only_reads_takes_no_lock() {
    Setup::real(true).run(async |client| {
        client.run("MSET a 1 b 2").await;
        let reply = client.exec(["GET a", "GET b", "GET absent"].map(request)).await;
        assert_eq!(reply, Frame::Array(vec![Frame::bulk("1"), Frame::bulk("2"), Frame::Null]));
        assert!(steps(client).is_empty());
    });
}

#[test]
fn block_of_60_mib_is_a_transaction_once_all_members_can_renew_leases() {
    for (version, expected) in [(Version::SEVEN, true), (Version::SIX, false)] {
        Setup::real(true).run(async |client| {
            client.fake.cluster_version.set(version);
            let value = "x".repeat(15 << 20);
            let block = ["a", "b", "c", "d"].map(|key| request(&format!("SET {key} {value}")));
            assert_eq!(is_transaction(client, block).await, expected);
        });
    }
}

#[test]
fn block_with_scripts_is_a_transaction_beyond_the_keys_of_a_plain_one() {
    Setup::real(true).run(async |client| {
        let script = eval("return redis.call('INCR', KEYS[1])", "1 scripted");
        assert!(is_transaction(client, increments(4097).chain([script])).await);
    });
}

#[test]
fn block_beyond_the_read_limit_restarts_per_key_and_takes_effect_once() {
    Setup::real(true).run(async |client| {
        for key in 0..5 {
            client.run(&format!("SETRANGE large{key} 15000000 x")).await;
        }
        let lengths = (0..5).map(|key| request(&format!("STRLEN large{key}")));
        let others = ["INCR count", "PUBLISH news once"].map(request);
        assert!(!is_transaction(client, lengths.chain(others)).await);
        assert_eq!(client.run("GET count").await, Frame::bulk("1"));
        assert_eq!(client.fake.published.take(), ["once"]);
    });
}

#[test]
fn full_request_on_a_value_beyond_max_value_still_runs() {
    Setup { value_bytes_max: 20_000, unpaged_bytes: 1 << 20, ..Setup::real(true) }.run(async |client| {
        let item = "x".repeat(15_000);
        for _ in 0..2 {
            client.run(&format!("RPUSH list {item}")).await;
        }
        let pushes = std::iter::repeat_n(request("RPUSH list x"), COMMANDS_MAX);
        is_transaction(client, pushes.chain(increments(1))).await;
        assert_eq!(client.run("LLEN list").await, Frame::Integer(2 + COMMANDS_MAX as i64));
    });
}

#[test]
fn limit_of_one_key_aborts_the_whole_block() {
    Setup::real(true).run(async |client| {
        let reply = client.exec(["INCR count", "SETRANGE text 20000000 x"].map(request)).await;
        assert!(is_error(&reply, "EXECABORT"), "{reply:?}");
        assert_eq!(client.run("EXISTS count text").await, Frame::Integer(0));
    });
}

#[test]
fn block_after_watch_never_runs_per_key() {
    Setup::real(true).run(async |client| {
        client.run("WATCH 0").await;
        assert!(is_error(&client.exec(increments(4097)).await, "EXECABORT"));
        assert_eq!(client.run("EXISTS 0 1").await, Frame::Integer(0));
    });
}
