//! With the real limits, a block that moves thousands of jobs has one final transaction.

use super::super::threads::{Fault, run_with_final_keys};
use super::super::{Client, Request, eval, is_error, request};
use super::{is_check, is_write, large_block};
use anser_model::types::operation::{Rejection, TransactionCommand};
use anser_proto::client::Failure;
use anser_proto::consensus::limits::{KEYS_MAX, KeyLimits};
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Too many for an ordinary transaction.
const JOBS: usize = KEYS_MAX + 1;
const DESTRUCTIONS: [&str; 3] = ["DEL #", "SET # moved", "EXPIRE # 0"];

fn run(
    fault: impl FnMut(&ExecuteRequest) -> Option<Fault> + 'static,
    test: impl AsyncFnOnce([Client<'_>; 4]),
) {
    run_with_final_keys(KeyLimits::USED, fault, async |clients, _| test(clients).await);
}

/// Stores jobs, and returns a block that destroys each with a command such as `DEL #`, and pushes its copy.
async fn prepare_move(client: &mut Client<'_>, destruction: &str) -> Vec<Request> {
    client.exec((0..JOBS).map(|job| request(&format!("SET {job} job")))).await;
    let moves =
        (0..JOBS).map(|job| [destruction.replace('#', &job.to_string()), format!("RPUSH list {job}")]);
    moves.flatten().map(|line| request(&line)).collect()
}

/// The numbers of jobs at their source, and in the queue.
async fn copies(client: &mut Client<'_>) -> [usize; 2] {
    let reads = (0..JOBS).map(|job| request(&format!("GET {job}")));
    let Frame::Array(values) = client.exec(reads).await else { panic!("the reads have failed") };
    let Frame::Integer(queued) = client.run("LLEN list").await else { panic!("the queue is unreadable") };
    [values.iter().filter(|value| **value == Frame::bulk("job")).count(), queued as usize]
}

/// Sends a block whose requests each take this long, and leaves after two seconds.
async fn abandon(mut client: Client<'_>, block: Vec<Request>, latency_ms: u64) {
    client.fake.delay.set(Duration::from_millis(latency_ms));
    assert!(timeout(Duration::from_secs(2), client.exec(block)).await.is_err());
    drop(client);
    sleep(Duration::from_millis(1)).await;
}

#[test]
fn cut_at_any_request_leaves_every_job_in_one_place() {
    for destruction in DESTRUCTIONS {
        // No request after the cut has an effect, as if the node had been killed.
        for (writes, expected) in [(100, [JOBS, 0]), (JOBS - 100, [JOBS, 0]), (3 * JOBS, [0, JOBS])] {
            let left = Rc::new(Cell::new(usize::MAX));
            let counted = left.clone();
            let fault = move |execute: &ExecuteRequest| {
                // The other nodes would release the locks.
                let is_release =
                    matches!(execute.request.transaction(), Some(TransactionCommand::Release { .. }));
                if !is_write(execute) || is_release {
                    return None;
                }
                let is_cut = counted.replace(counted.get().saturating_sub(1)) == 0;
                is_cut.then_some(Fault::Refusal(Failure::NotAllowed))
            };
            run(fault, async |[mut client, ..]| {
                let block = prepare_move(&mut client, destruction).await;
                left.set(writes);
                client.exec(block).await;
                assert_eq!(copies(&mut client).await, expected, "{destruction}, {writes}");
            });
        }
    }
}

#[test]
fn refused_push_leaves_the_stored_keys_alone_without_a_trial() {
    let fault = |execute: &ExecuteRequest| {
        assert!(!is_check(execute));
        let is_push = execute.key.as_bytes() == "list" && execute.request.adds_data();
        is_push.then_some(Fault::Limit(Rejection::CollectionTooLarge))
    };
    run(fault, async |[mut client, ..]| {
        let block = prepare_move(&mut client, "SET # moved").await;
        assert!(is_error(&client.exec(block).await, "EXECABORT"));
        assert_eq!(copies(&mut client).await, [JOBS, 0]);
    });
}

#[test]
fn jobs_in_collections_precede_their_queue() {
    let forms = [("SADD", "RPUSH queue"), ("RPUSH", "RPUSH queue"), ("RPUSH", "ZADD queue 1")];
    for ((store, push), is_push_first) in forms.into_iter().flat_map(|form| [(form, false), (form, true)]) {
        // A worker can see a key from its plain write, or from the commit of its transaction.
        let mut stored = BTreeSet::new();
        let fault = move |execute: &ExecuteRequest| {
            let step = execute.request.transaction();
            let is_plain_push = step.is_none() && is_write(execute) && execute.key.as_bytes() == "queue";
            if is_write(execute) && execute.key.as_bytes() != "queue" {
                stored.insert(execute.key.clone());
            }
            if is_plain_push || matches!(step, Some(TransactionCommand::Commit { .. })) {
                assert_eq!(stored.len(), JOBS, "{store}, {push}");
            }
            None
        };
        run(fault, async |[mut client, ..]| {
            let mut block = Vec::from_iter(
                (0..JOBS).flat_map(|job| [format!("{store} {job} step"), format!("{push} {job}")]),
            );
            if is_push_first {
                block.reverse();
            }
            let reply = client.exec(block.iter().map(|line| request(line))).await;
            assert!(matches!(&reply, Frame::Array(all) if !all.iter().any(Frame::is_error)));
        });
    }
}

#[test]
fn keys_that_each_push_and_remove_commit_together() {
    let commits = Rc::new(Cell::new(0));
    let counted = commits.clone();
    let fault = move |execute: &ExecuteRequest| {
        let step = execute.request.transaction();
        if is_write(execute) && ["first", "second"].iter().any(|key| execute.key.as_bytes() == key) {
            assert!(!matches!(step, None | Some(TransactionCommand::Apply { .. })), "a key runs alone");
        }
        counted.update(|all| all + usize::from(matches!(step, Some(TransactionCommand::Commit { .. }))));
        None
    };
    run(fault, async |[mut client, ..]| {
        // Virtual time would jump to the next timeout whenever a script runs on its thread.
        tokio::time::resume();
        let source = "redis.call('DEL', KEYS[1]) return redis.call('RPUSH', KEYS[1], 'a')";
        let scripts = ["1 first", "1 second"].map(|keys| eval(source, keys));
        client.exec(large_block(request("PING")).into_iter().chain(scripts)).await;
        assert_eq!(client.run("EXISTS first second list").await, Frame::Integer(3));
        assert_eq!(commits.get(), 1);
    });
}

#[test]
fn small_remainder_of_a_bulk_load_commits_after_its_new_keys_or_not_at_all() {
    let fault = |execute: &ExecuteRequest| {
        let is_locking = execute.key.as_bytes() == "hash" && execute.request.transaction().is_some();
        (is_locking && execute.request.adds_data()).then_some(Fault::Refusal(Failure::DiskFull))
    };
    run(fault, async |[mut client, ..]| {
        client.run("SET slot job").await;
        client.run("HSET hash other job").await;
        let new = (0..JOBS).map(|job| request(&format!("SET {job} job")));
        assert!(
            client
                .exec(["SET slot moved", "HSET hash field job"].map(request).into_iter().chain(new))
                .await
                .is_error()
        );
        assert_eq!(client.run("GET slot").await, Frame::bulk("job"));
    });
}

#[test]
fn slow_transaction_commits_without_its_client_and_despite_its_resend() {
    run(
        |_| None,
        async |[mut producer, mut resender, mut other, _]| {
            let block = prepare_move(&mut producer, "SET # moved").await;
            // It takes far longer than a call usually has.
            abandon(producer, block.clone(), 100).await;
            assert!(timeout(Duration::from_secs(5), resender.exec(block)).await.is_err());
            drop(resender);
            sleep(Duration::from_secs(60)).await;
            other.fake.delay.set(Duration::ZERO);
            assert_eq!(copies(&mut other).await, [0, JOBS]);
        },
    );
}

/// I-361: a large call whose client has left gives way to a small write that has waited for a second, unless
/// it is pledged, has sent its commit, or is a clean-up other than a final transaction. It never gives way to
/// a large write. Also checked by `slow_transaction_commits_without_its_client_and_despite_its_resend`.
#[test]
fn abandoned_block_that_has_destroyed_nothing_gives_way_to_a_worker() {
    // The worker arrives during the search for absent keys, or in one of the steps of the transaction.
    let overwrites = [(1500, 0), (100, 0), (100, 8000), (100, 13_000)].map(|times| ("SET # moved", times));
    // Its deletes make the last one a clean-up.
    for (destruction, (latency_ms, pause_ms)) in overwrites.into_iter().chain([("DEL #", (100, 11_500))]) {
        run(
            |_| None,
            async |[mut producer, mut worker, ..]| {
                let block = prepare_move(&mut producer, destruction).await;
                abandon(producer, block, latency_ms).await;
                sleep(Duration::from_millis(pause_ms)).await;
                let began = Instant::now();
                assert_eq!(worker.run("RPUSH list later").await, Frame::Integer(1), "{pause_ms}");
                let waited = began.elapsed() - Duration::from_millis(latency_ms);
                assert!(waited < Duration::from_millis(4500), "{latency_ms}, {pause_ms}: {waited:?}");
                worker.fake.delay.set(Duration::ZERO);
                sleep(Duration::from_secs(30)).await;
                assert_eq!(copies(&mut worker).await, [JOBS, 1]);
            },
        );
    }
}

#[test]
fn abandoned_bulk_load_first_writes_the_key_for_which_a_worker_waits() {
    run(
        |_| None,
        async |[mut producer, mut worker, ..]| {
            let moves = prepare_move(&mut producer, "SET # moved").await;
            abandon(producer, moves.into_iter().step_by(2).collect(), 200).await;
            sleep(Duration::from_secs(1)).await;
            let last = JOBS - 1;
            let began = Instant::now();
            assert_eq!(worker.run(&format!("SET {last} worker GET")).await, Frame::bulk("moved"));
            assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
            sleep(Duration::from_secs(30)).await;
            worker.fake.delay.set(Duration::ZERO);
            assert_eq!(copies(&mut worker).await, [0, 0]);
            assert_eq!(worker.run(&format!("GET {last}")).await, Frame::bulk("worker"));
        },
    );
}
