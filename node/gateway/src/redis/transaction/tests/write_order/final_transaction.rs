//! A large block commits its removals and its pushes together, if they fit a transaction.

use super::super::threads::{Fault, block, run, run_with_faults, run_with_service};
use super::super::{Client, Request, is_error, request};
use super::{is_check, is_write, large_block, large_pushes, padding};
use anser_model::types::operation::{Rejection, TransactionCommand};
use anser_proto::client::Failure;
use anser_proto::consensus::limits::KEYS_MAX;
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const FAILURES: [Failure; 2] = [Failure::Unavailable { needed: 2, alive: 1 }, Failure::DiskFull];

/// Schedules a job, and returns a large block that moves it to `list`. It also sets the job's state. If it
/// `is_pledged`, it overwrites that state and deletes other keys before its final transaction.
async fn scheduler_block(client: &mut Client<'_>, is_pledged: bool) -> Vec<Request> {
    client.run("ZADD scheduled 1 a").await;
    if is_pledged {
        client.run("HSET job state scheduled").await;
    }
    let mut block = large_block(request("HSET job state queued"));
    block.push(request("ZREM scheduled a"));
    block.extend(padding().filter(|_| is_pledged));
    block
}

/// The numbers of scheduled and of queued jobs.
async fn copies(client: &mut Client<'_>) -> [Frame; 2] {
    [client.run("ZCARD scheduled").await, client.run("LLEN list").await]
}

/// Fails the writes of `list` for a time, from the first one on. Its trial passes.
fn fail_queue(failure: Failure, seconds: u64) -> impl FnMut(&ExecuteRequest) -> Option<Fault> {
    let mut began = None;
    move |execute| {
        let is_down = execute.key.as_bytes() == "list"
            && is_write(execute)
            && began.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(seconds);
        is_down.then(|| Fault::Refusal(failure.clone()))
    }
}

#[test]
fn no_removal_erases_what_a_worker_writes_for_its_job() {
    let cases = [
        ["DEL lease", "SET lease worker", "EXISTS lease"],
        ["ZREM scheduled a", "ZADD scheduled 2 a", "ZCARD scheduled"],
        ["EXPIRE result 0", "SET result done", "EXISTS result"],
    ];
    for [removal, write, count] in cases {
        for has_transaction in [true, false] {
            run(async |[mut producer, mut worker, ..], blocked| {
                producer.run(write).await;
                block(&mut worker, "BLPOP list 0", blocked).await;
                producer.fake.delay.set(Duration::from_millis(10));
                // Each of these runs alone, so a removal behind them would be late.
                let slow = (0..40).flat_map(|key| vec![request(&format!("LPOP absent{key}")); 300]);
                let last = slow
                    .chain(large_pushes().into_iter().filter(|_| !has_transaction))
                    .chain([request(removal)]);
                let work = async {
                    worker.read().await;
                    worker.run(write).await
                };
                let commands = large_block(request("PING")).into_iter().chain(last);
                let (reply, written) = tokio::join!(producer.exec(commands), work);
                assert!(!reply.is_error() && !written.is_error(), "{removal}");
                assert_eq!(worker.run(count).await, Frame::Integer(1), "{removal}, {has_transaction}");
            });
        }
    }
}

#[test]
fn replies_of_the_final_transaction_keep_the_order_of_the_block() {
    run(async |[mut client, ..], _| {
        client.run("RPUSH source first second").await;
        let last = ["LPOP source", "RPUSH list b", "GET absent", "LLEN source", "LRANGE list 0 -1"];
        let reply = client.exec(large_block(request("PING")).into_iter().chain(last.map(request))).await;
        let Frame::Array(replies) = reply else { panic!("it has no single replies") };
        let list = Frame::Array(vec![Frame::bulk("a"), Frame::bulk("b")]);
        let expected = [Frame::bulk("first"), Frame::Integer(2), Frame::Null, Frame::Integer(1), list];
        assert_eq!(replies[7..], expected);
    });
}

#[test]
fn failed_final_transaction_leaves_the_job_at_its_source() {
    for failure in FAILURES {
        run_with_faults(fail_queue(failure, 20), async |[mut client, ..], _| {
            let block = scheduler_block(&mut client, false).await;
            assert!(is_error(&client.exec(block).await, "UNKNOWN only some keys were written"));
            sleep(Duration::from_secs(30)).await;
            assert_eq!(copies(&mut client).await, [1, 0].map(Frame::Integer));
        });
    }
}

#[test]
fn final_transaction_after_an_overwrite_outwaits_a_fault_and_stays_atomic() {
    for failure in FAILURES {
        run_with_faults(fail_queue(failure, 20), async |[mut client, mut other, ..], _| {
            let block = scheduler_block(&mut client, true).await;
            let during_fault = async {
                sleep(Duration::from_secs(10)).await;
                other.run("ZCARD scheduled").await
            };
            let (reply, scheduled) = tokio::join!(client.exec(block), during_fault);
            assert!(matches!(&reply, Frame::Array(all) if !all.iter().any(Frame::is_error)), "{reply:?}");
            assert_ne!(scheduled, Frame::Integer(0));
            assert_eq!(copies(&mut client).await, [0, 1].map(Frame::Integer));
        });
    }
}

#[test]
fn outage_without_the_client_withholds_the_removals_but_not_the_pushes() {
    let [outage, _] = FAILURES;
    run_with_faults(fail_queue(outage, 40), async |[mut client, mut other, ..], _| {
        let block = scheduler_block(&mut client, true).await;
        assert!(timeout(Duration::from_secs(5), client.exec(block)).await.is_err());
        drop(client);
        sleep(Duration::from_secs(60)).await;
        assert_eq!(copies(&mut other).await, [1, 1].map(Frame::Integer));
    });
}

#[test]
fn commit_in_doubt_pushes_once() {
    for (is_pledged, outage_seconds, patience_seconds) in [(false, 20, 100), (true, 20, 100), (true, 90, 5)] {
        let mut began: Option<Instant> = None;
        let fault = move |execute: &ExecuteRequest| {
            let is_commit = matches!(execute.request.transaction(), Some(TransactionCommand::Commit { .. }));
            if is_commit {
                began.get_or_insert_with(Instant::now);
            }
            let is_lost = began.is_some_and(|began| began.elapsed() < Duration::from_secs(outage_seconds));
            is_lost.then_some(Fault::LostReply)
        };
        run_with_faults(fault, async |[mut client, mut other, ..], _| {
            let block = scheduler_block(&mut client, is_pledged).await;
            let end = Instant::now() + Duration::from_secs(100);
            let reply = timeout(Duration::from_secs(patience_seconds), client.exec(block)).await;
            assert_eq!(matches!(reply, Ok(Frame::Array(_))), patience_seconds > outage_seconds, "{reply:?}");
            drop(client);
            sleep_until(end).await;
            assert_eq!(copies(&mut other).await, [0, 1].map(Frame::Integer));
        });
    }
}

#[test]
fn commit_that_stays_in_doubt_without_its_client_is_not_followed_by_single_pushes() {
    let single_pushes = Rc::new(Cell::new(0));
    let counted = single_pushes.clone();
    let mut is_down = false;
    let fault = move |execute: &ExecuteRequest| {
        let transaction = execute.request.transaction();
        let is_push = execute.key.as_bytes() == "list" && execute.request.adds_data() && !is_check(execute);
        counted.update(|pushes| pushes + usize::from(is_push && transaction.is_none()));
        if is_down {
            let [outage, _] = FAILURES;
            return Some(Fault::Refusal(outage));
        }
        is_down = matches!(transaction, Some(TransactionCommand::Commit { .. }));
        is_down.then_some(Fault::LostReply)
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        let block = scheduler_block(&mut client, true).await;
        assert!(timeout(Duration::from_secs(2), client.exec(block)).await.is_err());
        drop(client);
        sleep(Duration::from_secs(110)).await;
        assert_eq!(single_pushes.get(), 0);
    });
}

#[test]
fn connection_that_is_closing_ends_the_repetitions_but_not_the_pushes() {
    let [outage, _] = FAILURES;
    run_with_service(fail_queue(outage, 10), async |[mut client, ..], service| {
        let block = scheduler_block(&mut client, true).await;
        let stop = async {
            sleep(Duration::from_secs(5)).await;
            service.clients.stop();
        };
        let began = Instant::now();
        let (reply, ()) = tokio::join!(client.exec(block), stop);
        assert!(began.elapsed() < Duration::from_secs(15));
        let Frame::Array(replies) = reply else { panic!("it has no single replies") };
        assert!(replies[0] == Frame::Integer(1) && replies[7].is_error(), "{replies:?}");
    });
}

#[test]
fn queue_that_has_filled_since_its_trial_withholds_the_removals() {
    for why in [Rejection::PagedTooLarge, Rejection::CollectionTooLarge] {
        let mut is_full = false;
        let fault = move |execute: &ExecuteRequest| {
            let is_queue = execute.key.as_bytes() == "list";
            is_full |= is_queue && is_write(execute);
            (is_full && is_queue && execute.request.adds_data()).then_some(Fault::Limit(why))
        };
        run_with_faults(fault, async |[mut client, mut other, ..], _| {
            let block = scheduler_block(&mut client, true).await;
            let reply = timeout(Duration::from_secs(20), client.exec(block)).await;
            // Consumers may shorten the queue, so the block waits for that.
            assert_eq!(reply.is_err(), why == Rejection::PagedTooLarge, "{reply:?}");
            drop(client);
            sleep(Duration::from_secs(60)).await;
            assert_eq!(copies(&mut other).await, [1, 0].map(Frame::Integer), "{why}");
        });
    }
}

#[test]
fn failure_of_the_final_transaction_is_the_error_of_its_commands() {
    let [_, full] = FAILURES;
    run_with_faults(fail_queue(full, 20), async |[mut client, ..], _| {
        let mut block = scheduler_block(&mut client, false).await;
        // The client needs the single replies for this one.
        block.push(request("SET new value GET"));
        let Frame::Array(replies) = client.exec(block).await else { panic!("it has no single replies") };
        assert!(is_error(&replies[0], "OOM") && is_error(&replies[7], "OOM"), "{replies:?}");
    });
}

#[test]
fn final_transaction_that_exceeds_a_limit_of_transactions_runs_per_key() {
    for is_pledged in [false, true] {
        let fault = |execute: &ExecuteRequest| {
            execute.request.transaction().map(|_| Fault::Refusal(Failure::ValueTooLarge { limit: 1 }))
        };
        run_with_faults(fault, async |[mut client, ..], _| {
            let block = scheduler_block(&mut client, is_pledged).await;
            client.exec(block).await;
            assert_eq!(copies(&mut client).await, [0, 1].map(Frame::Integer), "{is_pledged}");
        });
    }
}

#[test]
fn final_transaction_that_never_gets_its_locks_leaves_the_job_at_its_source() {
    let fault = |execute: &ExecuteRequest| {
        execute.request.transaction().is_some().then_some(Fault::Refusal(Failure::Overloaded))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        let block = scheduler_block(&mut client, false).await;
        assert!(client.exec(block).await.is_error());
        assert_eq!(copies(&mut client).await, [1, 0].map(Frame::Integer));
    });
}

#[test]
fn block_is_not_reported_as_aborted_if_only_its_final_transaction_has_written() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "0").then_some(Fault::Refusal(Failure::ValueTooLarge { limit: 1 }))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        let reads = (0..KEYS_MAX).map(|key| request(&format!("GET {key}")));
        let reply = client.exec(reads.chain(["DEL source", "RPUSH list a"].map(request))).await;
        let Frame::Array(replies) = reply else { panic!("{reply:?}") };
        assert!(replies[0].is_error() && replies[KEYS_MAX + 1] == Frame::Integer(1));
    });
}

#[test]
fn repeated_final_transaction_keeps_its_priority() {
    let [outage, _] = FAILURES;
    let mut fail_queue = fail_queue(outage, 10);
    let priorities = Rc::new(RefCell::new(Vec::new()));
    let seen = priorities.clone();
    let fault = move |execute: &ExecuteRequest| {
        if let Some(TransactionCommand::Stage { claim, .. }) = execute.request.transaction() {
            seen.borrow_mut().push(claim.age.began);
        }
        fail_queue(execute)
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        let block = scheduler_block(&mut client, true).await;
        client.exec(block).await;
        // Those of the first attempt, and of all further ones.
        priorities.borrow_mut().dedup();
        assert_eq!(priorities.borrow().len(), 2);
    });
}

#[test]
fn outage_that_resembles_contention_does_not_divide_the_final_transaction() {
    let mut began: Option<Instant> = None;
    let fault = move |execute: &ExecuteRequest| {
        let is_queue = execute.key.as_bytes() == "list";
        if is_queue && is_write(execute) {
            began.get_or_insert_with(Instant::now);
        }
        let is_down = is_queue && began.is_some_and(|began| began.elapsed() < Duration::from_secs(100));
        is_down.then_some(Fault::Refusal(Failure::Overloaded))
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        let block = scheduler_block(&mut client, true).await;
        client.exec(block).await;
        assert_eq!(copies(&mut client).await, [0, 1].map(Frame::Integer));
    });
}

#[test]
fn final_transaction_without_its_client_gives_up_soon_although_its_block_is_long() {
    run_with_faults(fail_queue(Failure::Overloaded, 12), async |[mut client, mut other, ..], _| {
        client.run("SET lease old").await;
        let jobs = (0..8 * KEYS_MAX).map(|job| request(&format!("SET {job} job")));
        let block = jobs.chain(["DEL lease", "RPUSH list a"].map(request));
        assert!(timeout(Duration::from_secs(2), client.exec(block)).await.is_err());
        drop(client);
        sleep(Duration::from_secs(60)).await;
        assert_eq!(other.run("GET lease").await, Frame::bulk("old"));
    });
}

#[test]
fn deletes_of_absent_keys_are_not_locked() {
    let fault = |execute: &ExecuteRequest| {
        assert!(!execute.key.as_bytes().starts_with(b"old") || !is_write(execute));
        None
    };
    run_with_faults(fault, async |[mut client, ..], _| {
        let mut block = scheduler_block(&mut client, false).await;
        block.extend((0..1000).map(|key| request(&format!("DEL old{key}"))));
        client.exec(block).await;
        assert_eq!(copies(&mut client).await, [0, 1].map(Frame::Integer));
    });
}

#[test]
fn final_transaction_needs_no_trials() {
    let fault = |execute: &ExecuteRequest| is_check(execute).then_some(Fault::Refusal(Failure::NotAllowed));
    run_with_faults(fault, async |[mut client, ..], _| {
        let block = scheduler_block(&mut client, false).await;
        client.exec(block).await;
        assert_eq!(copies(&mut client).await, [0, 1].map(Frame::Integer));
    });
}
