//! A block that is too large for a transaction never queues the ID of a job that it has not stored.
//!
//! I-333: a block that runs per key because of its size adds to its lists, sets, sorted sets and streams
//! after its other writes, and to its likely queues last and together. Unless it is pledged, those must all
//! have succeeded. If it may destroy data before it adds to another key, it writes only absent keys outside
//! its final transaction or series, unless it is a bulk load or its stored values exceed a transaction. Also
//! checked by `cut_at_any_request_leaves_every_job_in_one_place`.

mod departures;
mod final_transaction;
mod full_size;
mod pledges;
mod rounds;
mod series;
mod workers;

use super::threads::{Fault, run, run_with_faults};
use super::{Client, Request, Setup, eval, is_error, request};
use anser_model::types::operation::{Command, Rejection};
use anser_proto::client::{ClientRequest, Failure};
use anser_proto::consensus::limits::KEY_BYTES_MAX;
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const QUEUEING: [&str; 4] = ["RPUSH list a", "SADD set a", "ZADD sorted 1 a", "XADD stream * job a"];
const PADDING_KEY_BYTES: usize = 8 << 10;
const COUNT_QUEUES: &str = "EXISTS list set sorted stream";

/// A block that names its queues first, and whose two jobs together exceed a transaction.
fn large_block(last: Request) -> Vec<Request> {
    let payload = "x".repeat(9 << 20);
    let jobs = ["a", "b"].map(|job| request(&format!("SET {job} {payload}")));
    QUEUEING.map(request).into_iter().chain(jobs).chain([last]).collect()
}

/// Deletes of keys that are too long for a lowered final transaction, so that each delete commits alone.
fn padding() -> impl Iterator<Item = Request> {
    (0..=KEY_BYTES_MAX / PADDING_KEY_BYTES)
        .map(|number| request(&format!("DEL {number:0PADDING_KEY_BYTES$}")))
}

/// Pushes that together exceed a transaction, so that every queue of their block commits alone.
fn large_pushes() -> [Request; 2] {
    ["one", "two"].map(|key| request(&format!("RPUSH {key} {}", "x".repeat(9 << 20))))
}

/// Whether a request is the trial of an addition.
fn is_check(execute: &ExecuteRequest) -> bool {
    matches!(execute.request.commands.last(), Some(Command::Restore { .. }))
}

fn is_write(execute: &ExecuteRequest) -> bool {
    !execute.request.commands.iter().all(Command::is_read) && !is_check(execute)
}

/// Whether a request is a write that its block has pledged.
fn is_pledged(execute: &ExecuteRequest) -> bool {
    execute.request.keeping().is_some()
}

/// A large block that deletes `source`, and then pushes its job without a final transaction.
fn moving_block() -> Vec<Request> {
    let block = large_block(request("HSET c state queued"));
    [request("DEL source")].into_iter().chain(block).chain(padding()).collect()
}

/// The keys of the writes since the last call, in the order in which their last writes were sent. Omits
/// the [`padding`].
fn written_keys(client: &Client<'_>) -> Vec<String> {
    let key = |request: &ClientRequest| match request {
        ClientRequest::Execute(execute) if is_write(execute) => Some(execute.key.to_string()),
        _ => None,
    };
    let mut keys: Vec<String> = Vec::new();
    for written in client.fake.batches.take().iter().flatten().filter_map(key) {
        keys.retain(|earlier| *earlier != written);
        keys.push(written);
    }
    keys.retain(|key| key.len() < 16);
    keys
}

#[test]
fn large_block_writes_its_queues_last() {
    Setup::with_small_blocks().run(async |client| {
        let reply = client.exec(large_block(request("HSET c state queued"))).await;
        assert!(matches!(&reply, Frame::Array(all) if !all.iter().any(Frame::is_error)), "{reply:?}");
        assert_eq!(written_keys(client), ["a", "b", "c", "set", "sorted", "stream", "list"]);
    });
}

#[test]
fn removals_without_a_final_transaction_precede_the_pushes() {
    Setup::with_small_blocks().run(async |client| {
        let mut block = large_block(eval("return redis.call('RPUSH', KEYS[1], 'a')", "1 scripted"));
        block.splice(..0, ["LTRIM started 1 -1", "DEL result"].map(request));
        block.extend(["DEL lease", "ZREM scheduled a", "EXPIRE job 60"].map(request));
        client.exec(block.into_iter().chain(large_pushes()).chain(padding())).await;
        let removals = ["result", "lease", "job", "started", "scheduled"];
        let queues = ["scripted", "one", "two", "set", "sorted", "list", "stream"];
        assert_eq!(written_keys(client), [&["a", "b"][..], &removals, &queues].concat());
    });
}

#[test]
fn large_block_outwaits_only_a_brief_overload_of_a_key() {
    // The request itself is sent again only within its timeout of 2 s.
    for (seconds, succeeds) in [(3, true), (100, false)] {
        let ends_at = std::cell::OnceCell::new();
        let fault = move |execute: &ExecuteRequest| {
            let is_overloaded =
                || Instant::now() < *ends_at.get_or_init(|| Instant::now() + Duration::from_secs(seconds));
            (execute.key.as_bytes() == "c" && is_overloaded()).then_some(Fault::Refusal(Failure::Overloaded))
        };
        run_with_faults(fault, async |[mut client, mut other, ..], _| {
            let reply = client.exec(large_block(request("HSET c state queued"))).await;
            assert_eq!(reply.is_error(), !succeeds, "{reply:?}");
            assert_eq!(other.run(COUNT_QUEUES).await, Frame::Integer(if succeeds { 4 } else { 0 }));
        });
    }
}

#[test]
fn refused_write_withholds_the_queues_of_a_large_block() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "refused").then_some(Fault::Limit(Rejection::CollectionTooLarge))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        client.fake.delay.set(Duration::from_millis(10));
        let Frame::Array(replies) = client.exec(large_block(request("SET refused x"))).await else {
            panic!("the block has no single replies")
        };
        assert!(replies[..4].iter().all(|reply| is_error(reply, "ERR not run")), "{replies:?}");
        assert_eq!(replies[4..6], [Frame::OK; 2]);
        assert_eq!(client.run(COUNT_QUEUES).await, Frame::Integer(0));
    });
}

#[test]
fn unknown_write_withholds_the_queues_of_a_large_block() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "c" && is_write(execute)).then_some(Fault::LostReply)
    };
    run_with_faults(fault, async |[mut client, mut other, ..], _| {
        let reply = client.exec(large_block(request("HSET c state queued"))).await;
        assert!(is_error(&reply, "UNKNOWN"), "{reply:?}");
        sleep(Duration::from_secs(60)).await;
        assert_eq!(other.run("EXISTS a b c").await, Frame::Integer(3));
        assert_eq!(other.run(COUNT_QUEUES).await, Frame::Integer(0));
    });
}

#[test]
fn large_block_returns_a_replaced_value_although_another_key_fails() {
    let fault = |execute: &ExecuteRequest| (execute.key.as_bytes() == "old").then_some(Fault::LostReply);
    run_with_faults(fault, async |[mut client, ..], _| {
        client.run("SET c element").await;
        let block = large_block(request("SET c new GET")).into_iter().skip(QUEUEING.len());
        let block = block.chain([request("DEL old")]);
        let Frame::Array(replies) = client.exec(block).await else { panic!("it has no single replies") };
        assert_eq!(replies[2], Frame::bulk("element"));
        assert!(is_error(&replies[3], "UNKNOWN"), "{:?}", replies[3]);
    });
}

#[test]
fn large_block_that_moves_jobs_removes_none_after_a_refused_push() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "list").then_some(Fault::Refusal(Failure::DiskFull))
    };
    for removal in ["DEL source", "LTRIM source 1 -1", "LPOP source", "EXPIRE source 0"] {
        let script = eval("return redis.call('RPUSH', KEYS[1], 'a')", "1 scripted");
        for last in [request("PING"), script] {
            run_with_faults(fault, async |[mut client, ..], _| {
                tokio::time::resume();
                client.run("RPUSH source a").await;
                client.exec(large_block(request(removal)).into_iter().chain([last])).await;
                assert_eq!(client.run("LLEN source").await, Frame::Integer(1), "{removal}");
            });
        }
    }
}

#[test]
fn large_block_removes_nothing_after_a_refused_addition() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "c").then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        client.run("HSET source job payload").await;
        let mut block = large_block(request("HSET c job payload"));
        block.insert(0, request("HDEL source job"));
        client.exec(block).await;
        assert_eq!(client.run("HGET source job").await, Frame::bulk("payload"));
    });
}

#[test]
fn expiry_time_is_not_set_if_a_push_would_fail() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "list").then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        client.run("SET source job").await;
        let block = ["RPUSH list job", "EXPIRE source 0"].map(request);
        client.exec(block.into_iter().chain(large_pushes())).await;
        assert_eq!(client.run("GET source").await, Frame::bulk("job"));
    });
}

#[test]
fn pushes_follow_an_expiry_time_although_another_removal_is_refused() {
    run_with_faults(refuse_late, async |[mut client, ..], _| {
        client.run("SET source job").await;
        let block = ["RPUSH list job", "EXPIRE source 0", "DEL refused"].map(request);
        client.exec(block.into_iter().chain(padding())).await;
        assert_eq!(client.run("EXISTS source").await, Frame::Integer(0));
        assert_eq!(client.run("LLEN list").await, Frame::Integer(1));
    });
}

#[test]
fn pushes_follow_an_overwrite_although_a_queue_that_loses_and_gains_data_is_refused() {
    run_with_faults(refuse_late, async |[mut client, ..], _| {
        client.run("SET slot job").await;
        let block = ["SET slot moved", "RPUSH list job", "DEL refused", "SADD refused a"].map(request);
        client.exec(block.into_iter().chain(large_pushes()).chain(padding())).await;
        assert_eq!(client.run("LLEN list").await, Frame::Integer(1));
    });
}

#[test]
fn removal_does_not_run_if_a_push_would_fail() {
    for failure in [Failure::DiskFull, Failure::Unavailable { needed: 2, alive: 1 }] {
        let fault = move |execute: &ExecuteRequest| {
            (execute.key.as_bytes() == "list" && execute.request.adds_data())
                .then(|| Fault::Refusal(failure.clone()))
        };
        run_with_faults(fault, async |[mut client, ..], _| {
            client.run("RPUSH source a").await;
            assert!(client.exec(moving_block()).await.is_error());
            assert_eq!(client.run("LLEN source").await, Frame::Integer(1));
            assert_eq!(client.run(COUNT_QUEUES).await, Frame::Integer(0));
        });
    }
}

#[test]
fn removal_does_not_run_if_the_pushes_of_a_key_exceed_a_limit() {
    run(async |[mut client, ..], _| {
        client.run("RPUSH source a").await;
        let push = format!("RPUSH list {}", "x".repeat(9 << 20));
        let reply = client.exec(["DEL source", &push, &push].map(request)).await;
        assert!(is_error(&reply, "EXECABORT"), "{reply:?}");
        assert_eq!(client.run("LLEN source").await, Frame::Integer(1));
    });
}

#[test]
fn push_after_a_removal_outwaits_a_fault() {
    let unavailable = || Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 });
    let faults: [fn() -> Fault; 3] = [|| Fault::Refusal(Failure::DiskFull), unavailable, || Fault::LostReply];
    for (case, fault) in faults.into_iter().enumerate() {
        let mut began = None;
        let for_a_while = move |execute: &ExecuteRequest| {
            let is_push = execute.key.as_bytes() == "list" && is_write(execute);
            (is_push && began.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(12))
                .then(fault)
        };
        run_with_faults(for_a_while, async |[mut client, ..], _| {
            client.run("RPUSH source a").await;
            let reply = client.exec(moving_block()).await;
            let has_succeeded = matches!(&reply, Frame::Array(all) if !all.iter().any(Frame::is_error));
            assert!(has_succeeded, "case {case}: {reply:?}");
            assert_eq!(client.run("LLEN list").await, Frame::Integer(1), "case {case}");
            assert_eq!(client.run("EXISTS source").await, Frame::Integer(0), "case {case}");
        });
    }
}

#[test]
fn pushes_follow_a_removal_although_another_one_is_refused() {
    run(async |[mut client, ..], _| {
        client.run("RPUSH source a").await;
        client.run("SETRANGE large 9999999 x").await;
        let mut block = moving_block();
        block.splice(..0, ["GET large", "GET large", "GET large", "DEL large"].map(request));
        let Frame::Array(replies) = client.exec(block).await else { panic!("it has no single replies") };
        assert!(replies[3].is_error() && replies[4] == Frame::Integer(1), "{:?}", &replies[3..]);
        assert_eq!(client.run("LLEN list").await, Frame::Integer(1));
        assert_eq!(client.run("EXISTS large").await, Frame::Integer(1));
    });
}

#[test]
fn push_outwaits_a_lack_of_room_for_a_minute_once_its_client_has_left() {
    let faults: [fn() -> Fault; 2] =
        [|| Fault::Refusal(Failure::DiskFull), || Fault::Limit(Rejection::PagedTooLarge)];
    for (lack_of_room, (seconds, pushed)) in
        faults.into_iter().flat_map(|fault| [(fault, (60, 1)), (fault, (70, 0))])
    {
        let mut began: Option<Instant> = None;
        let fault = move |execute: &ExecuteRequest| {
            let is_full = execute.key.as_bytes() == "list"
                && is_write(execute)
                && began.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(seconds);
            is_full.then(lack_of_room)
        };
        run_with_faults(fault, async |[mut client, mut other, ..], _| {
            assert!(timeout(Duration::from_secs(5), client.exec(moving_block())).await.is_err());
            drop(client);
            sleep(Duration::from_secs(80)).await;
            assert_eq!(other.run("LLEN list").await, Frame::Integer(pushed), "{seconds}");
        });
    }
}

/// The ends of blocks that remove a job from the key `source`, although they may also add to that key.
fn rewrites_of_source() -> [(&'static str, Vec<Request>, &'static str); 3] {
    let lines = |lines: [&str; 2]| lines.map(request).to_vec();
    [
        ("HSET source a 1", lines(["HDEL source a", "HINCRBY source moved 1"]), "HEXISTS source a"),
        ("SADD source a", lines(["SREM source a", "SADD source next"]), "SISMEMBER source a"),
        ("SET source a", vec![eval("return redis.call('DEL', KEYS[1])", "1 source")], "EXISTS source"),
    ]
}

#[test]
fn source_that_may_also_gain_data_keeps_its_job_if_a_push_is_refused() {
    let zadd = format!("ZADD sorted 1 {}", "x".repeat(7 << 20));
    for (is_allowed, last) in [(false, "HSET c state queued"), (true, &zadd)] {
        for (store, rewrite, has_job) in rewrites_of_source() {
            let fault = move |execute: &ExecuteRequest| {
                // A move would outwait a full disk.
                let is_push = execute.request.commands.iter().any(Command::stores_data);
                let is_refused = !is_allowed && execute.key.as_bytes() == "list" && is_push;
                is_refused.then_some(Fault::Refusal(Failure::NotAllowed))
            };
            run_with_faults(fault, async |[mut client, ..], _| {
                // Virtual time would jump to the next timeout whenever a script runs on its thread.
                tokio::time::resume();
                client.run(store).await;
                client.exec(large_block(request(last)).into_iter().chain(rewrite)).await;
                assert_eq!(client.run(has_job).await, Frame::Integer(1), "{store}, {is_allowed}");
            });
        }
    }
}

#[test]
fn block_never_removes_a_job_without_its_push_in_an_outage() {
    // The script cannot run in virtual time.
    let [hash, set, _] = rewrites_of_source();
    for (store, rewrite, has_job) in [hash, set] {
        let mut began = None;
        let fault = move |execute: &ExecuteRequest| {
            let is_push = execute.key.as_bytes() == "list" && is_write(execute);
            let is_down =
                is_push && began.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(12);
            is_down.then_some(Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 }))
        };
        run_with_faults(fault, async |[mut client, ..], _| {
            client.run(store).await;
            let block = large_block(request("HSET c state queued")).into_iter().chain(rewrite);
            client.exec(block.chain(large_pushes()).chain(padding())).await;
            let copies = [client.run(has_job).await, client.run("LLEN list").await];
            assert!(copies.contains(&Frame::Integer(1)), "{store}");
        });
    }
}

#[test]
fn key_that_loses_and_gains_data_follows_the_other_jobs_and_precedes_the_other_queues() {
    Setup::with_small_blocks().run(async |client| {
        client.run("HSET hash job payload").await;
        let mut block = large_block(request("SET c queued"));
        block.splice(..0, ["HSET hash moved 1", "RPUSH rotated next"].map(request));
        block.extend(["HDEL hash job", "LTRIM rotated 1 -1"].map(request));
        client.exec(block.into_iter().chain(large_pushes()).chain(padding())).await;
        assert_eq!(
            written_keys(client),
            ["a", "b", "c", "hash", "rotated", "one", "two", "set", "sorted", "list", "stream"]
        );
    });
}

#[test]
fn large_block_of_scripts_that_only_delete_runs_on_full_disks() {
    let fault = |execute: &ExecuteRequest| is_check(execute).then_some(Fault::Refusal(Failure::DiskFull));
    run_with_faults(fault, async |[mut client, ..], _| {
        tokio::time::resume();
        client.run("MSET first job second job").await;
        let scripts = ["1 first", "1 second"].map(|keys| eval("return redis.call('DEL', KEYS[1])", keys));
        client.exec(scripts.into_iter().chain(padding())).await;
        assert_eq!(client.run("EXISTS first second").await, Frame::Integer(0));
    });
}

/// Refuses the writes of the key `refused`, as if it had changed since the block's check.
fn refuse_late(execute: &ExecuteRequest) -> Option<Fault> {
    let is_refused = execute.key.as_bytes() == "refused" && is_pledged(execute);
    is_refused.then_some(Fault::Limit(Rejection::CollectionTooLarge))
}

#[test]
fn pushes_follow_a_removal_although_another_key_that_loses_and_gains_data_is_refused() {
    run_with_faults(refuse_late, async |[mut client, ..], _| {
        client.run("HSET source job payload").await;
        client.run("RPUSH later job").await;
        client.run("SET refused x").await;
        let moving = ["HDEL source job", "HINCRBY source moved 1"];
        let refused = ["DEL refused", "SET refused y"];
        let mut block = large_block(request("LPOP later"));
        block.splice(..0, moving.into_iter().chain(refused).map(request));
        block.extend(padding());
        let Frame::Array(replies) = client.exec(block).await else { panic!("it has no single replies") };
        assert!(replies[0] == Frame::Integer(1) && replies[3].is_error(), "{:?}", &replies[..4]);
        assert_eq!(client.run("LLEN list").await, Frame::Integer(1));
        assert_eq!(client.run("LLEN later").await, Frame::Integer(1));
    });
}

#[test]
fn large_block_notices_that_its_watched_key_was_deleted() {
    Setup::with_small_blocks().run(async |client| {
        for line in ["SET key old", "WATCH key", "DEL key"] {
            client.run(line).await;
        }
        let set = request(&format!("SET key {}", "x".repeat(9 << 20)));
        assert_eq!(client.exec([set.clone(), set, eval("return 1", "0")]).await, Frame::Null);
    });
}
