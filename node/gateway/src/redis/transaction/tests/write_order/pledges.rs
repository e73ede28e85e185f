//! A large block that removes or overwrites data before it adds the copy loses no job.
//!
//! I-360: a block is pledged only after its pushes and scripts have been tried on their keys without effect.
//! No outage, full disk or full queue then ends its additions while the client is known to be connected, nor
//! does its departure alone. No refusal of another key withholds a key that only gains data.

use super::super::threads::{Fault, run, run_with_faults, run_with_service};
use super::super::{Client, Request, Setup, eval, is_error, request};
use super::{is_check, is_pledged, is_write, moving_block, padding, written_keys};
use anser_model::types::operation::{Command, Rejection};
use anser_proto::Version;
use anser_proto::client::Failure;
use anser_proto::consensus::limits::KEYS_MAX;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::objection::Objection;
use anser_resp::Frame;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Makes `list` a large collection, and adds items of this size after its first.
async fn fill_list(client: &mut Client<'_>, items: i64, item_bytes: usize) {
    // These replicas never finish the flush that this push starts. A larger one would hold up kept replies.
    client.run(&format!("RPUSH list {}", "x".repeat(1 << 20))).await;
    for length in 2..=items + 1 {
        let push = format!("RPUSH list {}", "x".repeat(item_bytes));
        assert_eq!(client.run(&push).await, Frame::Integer(length));
    }
}

/// Stores values that nearly fill the reply of a block, and returns the commands that take them.
async fn large_removals(client: &mut Client<'_>) -> Vec<Request> {
    let mut removals = Vec::new();
    for number in 0..6 {
        client.run(&format!("SETRANGE source{number} 9999999 x")).await;
        removals.extend(["GET", "DEL"].map(|name| request(&format!("{name} source{number}"))));
    }
    removals
}

#[test]
fn removal_does_not_run_if_an_addition_meets_a_limit_only_on_its_stored_value() {
    let read_and_push = "local all = {} for i = 1, 5 do all[i] = redis.call('LRANGE', KEYS[1], 0, -1) end \
                         redis.call('RPUSH', KEYS[1], 'a') return all";
    let additions = [
        (2, vec![request("LRANGE list 0 -1"), request("RPUSH list a")]),
        (2, vec![eval(read_and_push, "1 list")]),
        (1, ["LINDEX list 1", "LINDEX list 1", "LINDEX list 1", "RPUSH list a"].map(request).into()),
    ];
    for (case, (items, addition)) in additions.into_iter().enumerate() {
        Setup::with_small_blocks().run(async |client| {
            client.run("RPUSH source a").await;
            fill_list(client, items, 9 << 20).await;
            let block = [request("DEL source")].into_iter().chain(addition).chain(padding());
            let reply = client.exec(block).await;
            assert!(is_error(&reply, "EXECABORT"), "case {case}");
            assert_eq!(client.run("LLEN source").await, Frame::Integer(1), "case {case}");
            assert_eq!(client.run("LLEN list").await, Frame::Integer(items + 1), "case {case}");
        });
    }
}

#[test]
fn removal_does_not_run_if_pushes_to_a_large_collection_exceed_a_transaction() {
    run(async |[mut client, ..], _| {
        client.run("RPUSH source a").await;
        fill_list(&mut client, 0, 0).await;
        let push = format!("RPUSH list {}", "x".repeat(9 << 20));
        let reply = client.exec(["DEL source", &push, &push].map(request)).await;
        assert!(is_error(&reply, "EXECABORT"), "{reply:?}");
        assert_eq!(client.run("LLEN source").await, Frame::Integer(1));
    });
}

#[test]
fn removal_does_not_run_if_its_additions_need_more_room_than_every_replica_grants() {
    for version in [Version::SIX, Version::SEVEN] {
        Setup::with_small_blocks().run(async |client| {
            client.fake.cluster_version.set(version);
            client.run("RPUSH source a").await;
            let member = "x".repeat(30 << 10);
            let additions = (0..400).map(|number| request(&format!("ZADD sorted 1 {number}{member}")));
            let block = [request("DEL source")].into_iter().chain(additions).chain(padding());
            assert!(is_error(&client.exec(block).await, "EXECABORT"), "{version}");
            assert_eq!(client.run("LLEN source").await, Frame::Integer(1), "{version}");
        });
    }
}

#[test]
fn removal_does_not_run_if_only_the_replica_refuses_an_addition() {
    let fault = |execute: &ExecuteRequest| {
        let is_refused = execute.key.as_bytes() == "list" && execute.request.adds_data();
        is_refused.then(|| Fault::Refusal(Objection::TooManyPages { mib: 64 }.into()))
    };
    // The pushes of the second case exceed one request.
    for pushes in [1, 300] {
        run_with_faults(fault, async |[mut client, ..], _| {
            client.run("RPUSH source a").await;
            let pushes = (0..pushes).map(|_| request("RPUSH list a"));
            let reply = client.exec([request("DEL source")].into_iter().chain(pushes).chain(padding())).await;
            assert!(is_error(&reply, "EXECABORT"), "{reply:?}");
            assert_eq!(client.run("LLEN source").await, Frame::Integer(1));
        });
    }
}

/// The commands that store a job in `slot`, overwrite it, and read it.
const OVERWRITES: [[&str; 3]; 4] = [
    ["SET slot job", "SET slot moved", "GET slot"],
    ["HSET slot field job", "HSET slot field moved", "HGET slot field"],
    ["RPUSH slot job", "LSET slot 0 moved", "LINDEX slot 0"],
    ["XADD slot 1 field job", "XADD slot MAXLEN 0 * field moved", "XLEN slot"],
];

#[test]
fn overwrite_does_not_run_if_an_addition_would_be_refused() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "list").then_some(Fault::Limit(Rejection::TooManyElements))
    };
    for [store, overwrite, read] in OVERWRITES {
        run_with_faults(fault, async |[mut client, ..], _| {
            client.run(store).await;
            let stored = client.run(read).await;
            let reply =
                client.exec([overwrite, "RPUSH list job"].map(request).into_iter().chain(padding())).await;
            assert!(is_error(&reply, "EXECABORT"), "{overwrite}");
            assert_eq!(client.run(read).await, stored, "{overwrite}");
        });
    }
}

#[test]
fn overwrite_and_its_addition_outwait_an_outage() {
    let unavailable = || Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 });
    let faults: [fn() -> Fault; 2] = [unavailable, || Fault::LostReply];
    for (addition, count) in [("RPUSH copy job", "LLEN copy"), ("HSET hash field job", "HEXISTS hash field")]
    {
        for fault in faults {
            let mut began = None;
            let for_a_while = move |execute: &ExecuteRequest| {
                let is_down = is_pledged(execute)
                    && began.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(12);
                is_down.then(fault)
            };
            run_with_faults(for_a_while, async |[mut client, ..], _| {
                client.run("SET slot job").await;
                client.run("HSET hash other job").await;
                let block =
                    ["SET slot moved", addition, "SADD index job"].map(request).into_iter().chain(padding());
                assert!(!client.exec(block).await.is_error(), "{addition}");
                assert_eq!(client.run(count).await, Frame::Integer(1), "{addition}");
            });
        }
    }
}

#[test]
fn reads_that_fill_the_reply_withhold_the_overwrites() {
    run(async |[mut client, ..], _| {
        client.run("SET slot job").await;
        let mut block = Vec::new();
        for number in 0..9 {
            client.run(&format!("SETRANGE large{number} 9999999 x")).await;
            block.push(request(&format!("GET large{number}")));
        }
        block.extend(["SET slot moved", "RPUSH list job"].map(request));
        assert!(is_error(&client.exec(block.into_iter().chain(padding())).await, "EXECABORT"));
        assert_eq!(client.run("GET slot").await, Frame::bulk("job"));
    });
}

#[test]
fn refused_removal_delays_no_push() {
    for destruction in ["DEL old", "SET old moved"] {
        run(async |[mut client, ..], _| {
            fill_list(&mut client, 2, 9 << 20).await;
            client.run("SET old job").await;
            let sent = Instant::now();
            let reads = ["LRANGE list 0 -1"; 5];
            let block = [destruction].into_iter().chain(reads).chain(["DEL list", "RPUSH moved a"]);
            client.exec(block.map(request).chain(padding())).await;
            for key in ["list", "moved"] {
                assert_eq!(client.run(&format!("EXISTS {key}")).await, Frame::Integer(1), "{key}");
            }
            assert!(sent.elapsed() < Duration::from_secs(1), "{:?}", sent.elapsed());
        });
    }
}

#[test]
fn check_outwaits_a_short_outage_and_adds_nothing() {
    let mut began = None;
    let is_down = move |execute: &ExecuteRequest| {
        let is_down = execute.key.as_bytes() == "stream"
            && began.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(3);
        is_down.then_some(Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 }))
    };
    run_with_faults(is_down, async |[mut client, ..], _| {
        client.exec(moving_block()).await;
        assert_eq!(client.run("XLEN stream").await, Frame::Integer(1));
    });
}

#[test]
fn push_after_a_removal_outwaits_a_queue_that_others_have_filled() {
    let mut began = None;
    let is_full = move |execute: &ExecuteRequest| {
        let is_push = execute.key.as_bytes() == "list" && is_write(execute);
        (is_push && began.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(12))
            .then_some(Fault::Limit(Rejection::PagedTooLarge))
    };
    run_with_faults(is_full, async |[mut client, ..], _| {
        client.run("RPUSH source a").await;
        client.exec(moving_block()).await;
        assert_eq!(client.run("LLEN list").await, Frame::Integer(1));
    });
}

#[test]
fn write_to_a_full_hash_gets_its_error_without_a_wait() {
    let fault = |execute: &ExecuteRequest| {
        let is_full = execute.key.as_bytes() == "hash" && is_pledged(execute);
        is_full.then_some(Fault::Limit(Rejection::PagedTooLarge))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        client.run("SET slot job").await;
        client.run("HSET hash other job").await;
        let block = ["SET slot moved", "HSET hash field job"].map(request);
        let reply = client.exec(block.into_iter().chain(padding())).await;
        assert!(matches!(&reply, Frame::Array(all) if all[0] == Frame::OK && all[1].is_error()));
    });
}

#[test]
fn scripts_that_only_delete_large_collections_run_on_full_disks() {
    let fault = |execute: &ExecuteRequest| is_check(execute).then_some(Fault::Refusal(Failure::DiskFull));
    run_with_faults(fault, async |[mut client, ..], _| {
        // Virtual time would jump to the next timeout whenever a script runs on its thread.
        tokio::time::resume();
        client.run("SET first job").await;
        fill_list(&mut client, 0, 0).await;
        let scripts = ["1 first", "1 list"].map(|keys| eval("return redis.call('DEL', KEYS[1])", keys));
        // With fewer keys, a script on a large collection would need a transaction.
        let deletes = (0..KEYS_MAX).map(|number| request(&format!("DEL {number}")));
        client.exec(scripts.into_iter().chain(deletes)).await;
        assert_eq!(client.run("EXISTS first list").await, Frame::Integer(0));
    });
}

#[test]
fn replies_of_removals_leave_room_for_those_of_the_additions() {
    run(async |[mut client, ..], _| {
        let removals = large_removals(&mut client).await;
        fill_list(&mut client, 1, 9 << 20).await;
        let addition = ["LINDEX list 1", "RPUSH list a"].map(request);
        client.exec(removals.into_iter().chain(addition).chain(padding())).await;
        assert_eq!(client.run("EXISTS source0").await, Frame::Integer(0));
        assert_eq!(client.run("LLEN list").await, Frame::Integer(3));
    });
}

#[test]
fn full_reply_stops_no_push_after_a_removal() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "list0" && is_write(execute))
            .then_some(Fault::Limit(Rejection::ReplyTooLarge))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        let removals = large_removals(&mut client).await;
        // The last of them start after the refusal of the first has shown that the reply is full.
        let pushes = (0..KEYS_MAX).map(|number| request(&format!("RPUSH list{number} a")));
        let Frame::Array(replies) = client.exec(removals.into_iter().chain(pushes)).await else {
            panic!("the block has no single replies")
        };
        assert!(replies[1] == Frame::Integer(1) && replies[12].is_error());
        assert!(replies[13..].iter().all(|reply| *reply == Frame::Integer(1)));
    });
}

#[test]
fn failure_of_a_key_that_is_only_read_withholds_the_overwrites() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "unreadable").then_some(Fault::Refusal(Failure::NotAllowed))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        client.run("SET slot job").await;
        let block = ["SET slot moved", "RPUSH list job", "GET unreadable"].map(request);
        assert!(client.exec(block.into_iter().chain(padding())).await.is_error());
        assert_eq!(client.run("GET slot").await, Frame::bulk("job"));
    });
}

#[test]
fn failed_write_of_a_new_key_withholds_the_overwrites() {
    let faults: [fn() -> Fault; 3] = [
        || Fault::Limit(Rejection::CollectionTooLarge),
        || Fault::Refusal(Failure::DiskFull),
        || Fault::LostReply,
    ];
    for (case, fault) in faults.into_iter().enumerate() {
        let of_copy = move |execute: &ExecuteRequest| (execute.key.as_bytes() == "copy").then(fault);
        run_with_faults(of_copy, async |[mut client, ..], _| {
            client.run("SET slot job").await;
            let block = ["SET slot moved", "HSET copy field job", "RPUSH list copy"].map(request);
            client.exec(block.into_iter().chain(padding())).await;
            assert_eq!(client.run("GET slot").await, Frame::bulk("job"), "case {case}");
            assert_eq!(client.run("LLEN list").await, Frame::Integer(0), "case {case}");
        });
    }
}

#[test]
fn pop_without_a_pledge_learns_its_result_after_an_outage() {
    let mut began = None;
    let fault = move |execute: &ExecuteRequest| {
        let is_pop = execute.request.commands.iter().any(Command::hands_over_data);
        (is_pop && began.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(20))
            .then_some(Fault::LostReply)
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        client.run("RPUSH source a b").await;
        let reply = client.exec([request("LPOP source")].into_iter().chain(padding())).await;
        assert!(matches!(&reply, Frame::Array(all) if all[0] == Frame::bulk("a")));
    });
}

#[test]
fn stopping_node_begins_no_overwrite_and_no_removal() {
    for stops_at_check in [true, false] {
        let is_due = Rc::new(Notify::new());
        let signal = is_due.clone();
        let fault = move |execute: &ExecuteRequest| {
            let has_begun = if stops_at_check { is_check } else { is_pledged };
            if has_begun(execute) {
                signal.notify_one();
            }
            None
        };
        run_with_service(fault, async |[mut client, ..], service| {
            client.run("SET slot job").await;
            client.fake.delay.set(Duration::from_millis(10));
            let block = ["DEL source", "SET slot moved", "RPUSH list job"].map(request);
            let stop = async {
                is_due.notified().await;
                service.clients.stop();
            };
            let (reply, ()) = tokio::join!(client.exec(block.into_iter().chain(padding())), stop);
            assert_eq!(reply.is_error(), stops_at_check, "{reply:?}");
            // The first write of `slot` only finds that the key exists.
            let expected = if stops_at_check { &["slot"][..] } else { &["slot", "list"] };
            assert_eq!(written_keys(&client), expected);
        });
    }
}
