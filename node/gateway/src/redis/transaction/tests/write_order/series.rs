//! A block that exceeds one final transaction locks all its keys before it commits any.
//!
//! I-410: every transaction of a series has staged its writes and holds its locks before the first one
//! commits, and none runs again after that. Two keys of a large block that each both push and destroy never
//! run per key.

use super::super::threads::{Fault, block, run, run_with_faults, run_with_final_keys};
use super::super::{Client, Request, eval, is_error, request};
use super::{PADDING_KEY_BYTES, is_write};
use anser_model::types::operation::{Command, PieceCommand, TransactionCommand};
use anser_proto::client::Failure;
use anser_proto::consensus::limits::KeyLimits;
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep, timeout};

/// Pushes that put `first` and `second` into different transactions. Each queue is emptied before.
fn replacements() -> Vec<Request> {
    let item = "x".repeat(9 << 20);
    let replace = |key| [format!("DEL {key}"), format!("RPUSH {key} job {item}")];
    ["first", "second"].into_iter().flat_map(replace).map(|line| request(&line)).collect()
}

fn is_commit(execute: &ExecuteRequest) -> bool {
    matches!(execute.request.transaction(), Some(TransactionCommand::Commit { .. }))
}

fn has_succeeded(reply: &Frame) -> bool {
    matches!(reply, Frame::Array(all) if !all.iter().any(Frame::is_error))
}

async fn lengths(client: &mut Client<'_>) -> [Frame; 2] {
    [client.run("LLEN first").await, client.run("LLEN second").await]
}

#[test]
fn no_queue_erases_what_the_worker_of_another_one_writes() {
    let item = "x".repeat(9 << 20);
    let cases = [
        (["DEL second", "RPUSH second a"], "RPUSH second result", "LLEN second", 2),
        (["LPUSH second a", "LTRIM second 0 0"], "RPUSH second result", "LLEN second", 2),
        (["XADD second MAXLEN 1 * a 1", "PING"], "XADD second * result 1", "XLEN second", 2),
    ];
    for (rewrite, write, count, expected) in cases {
        let contend = |_: &ExecuteRequest| Some(Fault::Contention);
        run_with_faults(contend, async |[mut producer, mut worker, ..], blocked| {
            block(&mut worker, "BLPOP first 0", blocked).await;
            producer.fake.delay.set(Duration::from_millis(10));
            let mut commands = vec![request("DEL first"), request("RPUSH first job")];
            // These would run alone, one after another, between the two queues.
            for key in ["one", "two", "three"] {
                commands.push(request(&format!("DEL {key}")));
                commands.push(request(&format!("RPUSH {key} {item}")));
            }
            commands.extend(rewrite.map(request));
            let work = async {
                worker.read().await;
                worker.run(write).await
            };
            let (reply, written) = tokio::join!(producer.exec(commands), work);
            assert!(has_succeeded(&reply) && !written.is_error(), "{rewrite:?}: {written:?}");
            assert_eq!(worker.run(count).await, Frame::Integer(expected), "{rewrite:?}");
        });
    }
}

#[test]
fn refusal_of_the_last_transaction_discards_the_first() {
    let fault = |execute: &ExecuteRequest| {
        let is_push = execute.key.as_bytes() == "second" && execute.request.adds_data();
        is_push.then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        client.run("RPUSH first old").await;
        assert!(is_error(&client.exec(replacements()).await, "OOM"));
        assert_eq!(lengths(&mut client).await, [1, 0].map(Frame::Integer));
    });
}

#[test]
fn limit_in_the_evaluation_of_the_last_transaction_discards_the_first() {
    let fault = |execute: &ExecuteRequest| {
        let is_read = execute.request.commands == [Command::Piece(PieceCommand::Image)];
        assert!(!is_read, "a series waits without wounding");
        None
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        client.run("RPUSH first old").await;
        let reads = vec![request("LRANGE second 0 -1"); 10];
        assert!(is_error(&client.exec(replacements().into_iter().chain(reads)).await, "EXECABORT"));
        assert_eq!(lengths(&mut client).await, [1, 0].map(Frame::Integer));
    });
}

/// The second transaction of a series has lost its locks when it commits.
fn lose_second_commit() -> impl FnMut(&ExecuteRequest) -> Option<Fault> {
    let mut commits = 0;
    move |execute| {
        commits += usize::from(is_commit(execute));
        (is_commit(execute) && commits == 2).then_some(Fault::LostLock)
    }
}

/// Stores two strings, and returns their overwrites. The first commit of a series has only the first one.
async fn overwrites(client: &mut Client<'_>) -> impl Iterator<Item = Request> + use<> {
    client.run("MSET one moved two old").await;
    ["one", "two"].into_iter().map(|key| request(&format!("SET {key} {}", "x".repeat(9 << 20))))
}

#[test]
fn transaction_that_fails_after_the_first_commit_removes_nothing_and_the_pushes_follow() {
    run_with_faults(lose_second_commit(), async |[mut client, ..], _| {
        client.run("RPUSH second old").await;
        client.run("SET source job").await;
        let commands = replacements().into_iter().chain(["DEL source", "RPUSH list job"].map(request));
        let Frame::Array(replies) = client.exec(commands).await else { panic!("it has no single replies") };
        let errors = Vec::from_iter(replies.iter().map(Frame::is_error));
        assert_eq!(errors, [false, false, true, false, true, false]);
        assert_eq!(lengths(&mut client).await, [2, 3].map(Frame::Integer));
        assert_eq!(client.run("LINDEX second 0").await, Frame::bulk("old"));
        assert_eq!(client.run("EXISTS source list").await, Frame::Integer(2));
    });
}

#[test]
fn job_that_the_first_commit_has_removed_reaches_a_queue_that_the_block_also_trims() {
    let cases = [
        ("RPUSH target old", ["LPUSH target moved", "LTRIM target 0 0"], "LLEN target", [false, true]),
        ("ZADD target 1 old", ["ZREM target old", "ZADD target 2 moved"], "ZCARD target", [true, false]),
        ("XADD target * a 1", ["XADD target MAXLEN 1 * a 2", "XLEN target"], "XLEN target", [false, true]),
    ];
    for (fill, rewrite, count, errors) in cases {
        run_with_faults(lose_second_commit(), async |[mut client, ..], _| {
            client.run(fill).await;
            let overwrites = overwrites(&mut client).await;
            let reply = client.exec(overwrites.chain(replacements()).chain(rewrite.map(request))).await;
            let Frame::Array(replies) = reply else { panic!("it has no single replies") };
            assert_eq!(Vec::from_iter(replies.iter().skip(6).map(Frame::is_error)), errors, "{rewrite:?}");
            assert_eq!(client.run("STRLEN one").await, Frame::Integer(9 << 20));
            assert_eq!(client.run(count).await, Frame::Integer(2), "{rewrite:?}");
        });
    }
}

#[test]
fn push_after_a_withheld_removal_does_not_expire_with_the_old_queue() {
    let cases = [
        (["DEL target", "RPUSH target new"], false),
        (["LTRIM target 1 0", "RPUSH target new"], false),
        (["RPUSH target new", "LTRIM target -1 -1"], true),
    ];
    for (rewrite, expires) in cases {
        run_with_faults(lose_second_commit(), async |[mut client, ..], _| {
            client.run("RPUSH target old").await;
            client.run("EXPIRE target 1000").await;
            client.exec(replacements().into_iter().chain(rewrite.map(request))).await;
            assert_eq!(client.run("LLEN target").await, Frame::Integer(2), "{rewrite:?}");
            assert_eq!(client.run("TTL target").await != Frame::Integer(-1), expires, "{rewrite:?}");
        });
    }
}

/// Runs a block beside a worker, which takes an ID from `ids` and at once counts the members of its job.
fn expect_job_at_arrival(
    mut fault: impl FnMut(&ExecuteRequest) -> Option<Fault> + 'static,
    commands: Vec<Request>,
) {
    let mut is_job_written = false;
    let fault = move |execute: &ExecuteRequest| {
        // The worker may be too slow to notice an ID that is only just ahead of its job.
        if execute.request.adds_data() && is_write(execute) {
            is_job_written |= execute.key.as_bytes() == "job";
            let is_plain_push = execute.key.as_bytes() == "ids" && execute.request.transaction().is_none();
            assert!(is_job_written || !is_plain_push, "the ID precedes its job");
        }
        fault(execute).or(Some(Fault::Contention))
    };
    run_with_faults(fault, async |[mut producer, mut worker, ..], blocked| {
        block(&mut worker, "BLPOP ids 0", blocked).await;
        producer.fake.delay.set(Duration::from_millis(10));
        let work = async {
            worker.read().await;
            worker.run("SCARD job").await
        };
        let produce = async {
            let reply = producer.exec(commands).await;
            assert!(!reply.is_error(), "{reply:?}");
        };
        let ((), members) = tokio::join!(produce, work);
        assert_eq!(members, Frame::Integer(1));
    });
}

#[test]
fn job_precedes_its_id_after_lost_locks_whichever_of_them_is_partial() {
    for lines in [
        ["DEL job", "SADD job a", "LPUSH ids job", "PING"],
        ["SADD job a", "PING", "LPUSH ids job", "LTRIM ids 0 9"],
        ["DEL job", "SADD job a", "LPUSH ids job", "LTRIM ids 0 9"],
    ] {
        let commands = replacements().into_iter().chain(lines.map(request)).collect();
        expect_job_at_arrival(lose_second_commit(), commands);
    }
}

#[test]
fn replaced_hash_is_still_written_after_lost_locks() {
    run_with_faults(lose_second_commit(), async |[mut client, ..], _| {
        client.run("HSET hash old 1").await;
        let commands = overwrites(&mut client).await.chain(["DEL hash", "HSET hash new 1"].map(request));
        client.exec(commands.chain(replacements())).await;
        assert_eq!(client.run("HEXISTS hash new").await, Frame::Integer(1));
    });
}

#[test]
fn id_in_the_only_trimmed_queue_does_not_precede_a_job_that_is_a_collection() {
    let item = "x".repeat(9 << 20);
    let large = ["one", "two", "three"].map(|key| request(&format!("RPUSH {key} {item}")));
    let lines = ["SADD job a", "LPUSH ids job", "LTRIM ids 0 9"].map(request);
    let commands = Vec::from_iter(large.into_iter().chain(lines));
    expect_job_at_arrival(|_| None, commands.clone());
    expect_job_at_arrival(lose_second_commit(), commands);
}

#[test]
fn id_in_one_of_many_queues_does_not_precede_one_of_many_jobs() {
    let others = |range: std::ops::Range<usize>, command: &'static str| {
        range.map(move |number| request(&format!("{command} {command}{number} a b")))
    };
    // The job is no likely queue, and the ID comes far before it.
    let commands =
        (others(0..150, "RPUSH").chain([request("RPUSH ids job")]).chain(others(150..250, "RPUSH")))
            .chain(others(0..600, "SADD").chain([request("SADD job a")]).chain(others(600..700, "SADD")));
    let strings = ["a", "b"].map(|key| request(&format!("SET {key} {}", "x".repeat(9 << 20))));
    expect_job_at_arrival(|_| None, commands.chain(strings).collect());
}

#[test]
fn series_continues_after_a_commit_in_doubt_although_its_client_has_left() {
    // The client leaves while the series takes its locks, or during that commit.
    for patience_ms in [15, 5_000] {
        let mut first_commit = None;
        let fault = move |execute: &ExecuteRequest| {
            let mut is_early =
                || first_commit.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(20);
            (is_commit(execute) && is_early()).then_some(Fault::LostReply)
        };
        run_with_faults(fault, async |[mut client, mut other, ..], _| {
            client.fake.delay.set(Duration::from_millis(10));
            assert!(timeout(Duration::from_millis(patience_ms), client.exec(replacements())).await.is_err());
            client.stream.shutdown().await.unwrap();
            sleep(Duration::from_secs(60)).await;
            assert_eq!(lengths(&mut other).await, [2, 2].map(Frame::Integer), "{patience_ms}");
        });
    }
}

#[test]
fn key_with_a_script_and_a_push_gets_only_the_push_after_lost_locks() {
    run_with_faults(lose_second_commit(), async |[mut client, ..], _| {
        // Virtual time would jump to the next timeout whenever a script runs on its thread.
        tokio::time::resume();
        client.run("RPUSH target old").await;
        let rewrite = [eval("return redis.call('DEL', KEYS[1])", "1 target"), request("RPUSH target new")];
        client.exec(replacements().into_iter().chain(rewrite)).await;
        assert_eq!(client.run("LLEN target").await, Frame::Integer(2));
    });
}

#[test]
fn transaction_that_has_lost_its_locks_takes_them_again_before_any_commit() {
    let mut locks = 0;
    let mut has_failed = false;
    let fault = move |execute: &ExecuteRequest| {
        assert!(!is_commit(execute) || locks == 2, "a commit precedes the restart");
        let Some(TransactionCommand::Stage { is_first, .. }) = execute.request.transaction() else {
            return None;
        };
        if execute.key.as_bytes() != "second" {
            return None;
        }
        let is_check = !is_first && !execute.request.adds_data();
        locks += usize::from(*is_first);
        (is_check && !std::mem::replace(&mut has_failed, true)).then_some(Fault::LostLock)
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        assert!(has_succeeded(&client.exec(replacements()).await));
        assert_eq!(lengths(&mut client).await, [2, 2].map(Frame::Integer));
    });
}

#[test]
fn transactions_of_a_series_have_one_priority() {
    let mut priority = None;
    let fault = move |execute: &ExecuteRequest| {
        if let Some(TransactionCommand::Stage { claim, .. }) = execute.request.transaction() {
            assert_eq!(*priority.get_or_insert(claim.age.began), claim.age.began);
        }
        None
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        client.fake.delay.set(Duration::from_millis(10));
        assert!(has_succeeded(&client.exec(replacements()).await));
    });
}

#[test]
fn stored_values_divide_a_series() {
    run(async |[mut client, ..], _| {
        // Virtual time would jump to the next timeout whenever a script runs on its thread.
        tokio::time::resume();
        let mut commands = Vec::new();
        for key in 0..7 {
            client.run(&format!("SETRANGE {key} 9999999 x")).await;
            commands.push(request(&format!("DEL {key}")));
        }
        let source = "return redis.call('RPUSH', KEYS[1], 'a')";
        commands.extend(["1 first", "1 second"].map(|keys| eval(source, keys)));
        commands.extend(super::padding());
        assert!(has_succeeded(&client.exec(commands).await));
        assert_eq!(client.run("EXISTS 0 6 first second").await, Frame::Integer(2));
    });
}

#[test]
fn move_of_more_keys_than_a_transaction_has_loses_no_job_if_it_is_cut() {
    let jobs = KeyLimits::SCRIPT.bytes_max / PADDING_KEY_BYTES + 1;
    let is_cut = Rc::new(Cell::new(false));
    let seen = is_cut.clone();
    let fault = move |execute: &ExecuteRequest| {
        // The other nodes would release the locks.
        let is_release = matches!(execute.request.transaction(), Some(TransactionCommand::Release { .. }));
        let is_refused = seen.get() && is_write(execute) && !is_release;
        seen.update(|is_cut| is_cut || is_commit(execute));
        is_refused.then_some(Fault::Refusal(Failure::NotAllowed))
    };
    run_with_final_keys(KeyLimits::USED, fault, async |[mut client, ..], _| {
        let keys = Vec::from_iter((0..jobs).map(|job| format!("{job:0PADDING_KEY_BYTES$}")));
        client.run(&format!("MSET {} job", keys.join(" job "))).await;
        client
            .exec(
                [format!("DEL {}", keys.join(" ")), "RPUSH list jobs".to_owned()].map(|line| request(&line)),
            )
            .await;
        sleep(Duration::from_secs(10)).await;
        assert!(is_cut.get());
        assert_eq!(client.run("LLEN list").await, Frame::Integer(1));
    });
}
