//! A command whose client has left never undoes a later write through the same node.
//!
//! I-334: a gateway's write starts only after the writes to its key have ended whose clients it has seen
//! leave, unless those are large and it commutes with them. An abandoned script fails if a later write has
//! started on one of its undeclared keys. Also checked by
//! `only_a_write_that_commutes_with_the_block_goes_ahead_of_it`.

use super::threads::{Fault, run, run_with_faults};
use super::{Client, is_error, job_record, request};
use crate::store::{Scope, Write};
use anser_model::types::operation::Condition;
use anser_model::{Key, VersionBody};
use anser_proto::client::Failure;
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep};

const BLOCK: &str = "MULTI\nINCR count\nSET order paid\nEXEC\n";
const DECLARING_SCRIPT: &str = "EVAL \"redis.call('SET', KEYS[1], 'paid')\" 1 order\n";
/// It writes a key that it does not declare.
const OPEN_SCRIPT: &str = "EVAL \"redis.call('INCR', KEYS[1]) redis.call('SET', 'order', 'paid')\" 1 count\n";
/// It deletes a key that it does not declare.
const OPEN_DELETE: &str = "EVAL \"return redis.call('DEL', 'order')\" 0\n";

/// Makes the replicas refuse the requests of one client, which its gateway repeats.
#[derive(Clone, Default)]
struct Stall {
    /// The number of requests that it has refused.
    refusals: Rc<Cell<usize>>,
    is_over: Rc<Cell<bool>>,
}

impl Stall {
    /// Refuses the requests that name `count`, or that write `paid`. Peeks pass, since they are not repeated.
    fn strike(&self, execute: &ExecuteRequest) -> Option<Fault> {
        let commands = &execute.request.commands;
        let is_affected = execute.key.as_bytes() == "count" || format!("{commands:?}").contains("paid");
        if self.is_over.get() || !is_affected || commands.iter().any(|command| command.is_peek()) {
            return None;
        }
        self.refusals.update(|refusals| refusals + 1);
        Some(Fault::Refusal(Failure::Overloaded))
    }

    /// Sends commands, and ends the input once they have stalled.
    async fn abandon(&self, client: &mut Client<'_>, input: &str) {
        client.stream.write_all(input.as_bytes()).await.unwrap();
        while self.refusals.get() == 0 {
            sleep(Duration::from_millis(1)).await;
        }
        client.stream.shutdown().await.unwrap();
    }

    /// Ends the stall after two further refusals, in whose time a write that does not wait would finish.
    async fn end_soon(&self) {
        let last = self.refusals.get() + 2;
        while self.refusals.get() < last {
            sleep(Duration::from_millis(1)).await;
        }
        self.is_over.set(true);
    }
}

/// Runs a test whose first two clients belong to different threads. Its time is real if it has scripts, since
/// virtual time would jump to the next timeout while they run.
fn run_stalled(has_scripts: bool, test: impl AsyncFnOnce([Client<'_>; 4], &Stall)) {
    let stall = Stall::default();
    let shared = stall.clone();
    run_with_faults(
        move |execute| shared.strike(execute),
        async |clients, _| {
            if has_scripts {
                tokio::time::resume();
            }
            test(clients, &stall).await;
        },
    );
}

/// Sends commands, and returns all their replies.
async fn converse(client: &mut Client<'_>, input: &str) -> Vec<Frame> {
    client.stream.write_all(input.as_bytes()).await.unwrap();
    let mut replies = Vec::new();
    for _ in input.lines() {
        replies.push(client.read().await);
    }
    replies
}

async fn remaining_output(client: &mut Client<'_>) -> String {
    let mut output = String::new();
    client.stream.read_to_string(&mut output).await.unwrap();
    output
}

/// Checks that both writes are served, and that the later one wins.
fn check_order(abandoned: &str, later: &str) {
    let has_scripts = abandoned.contains("EVAL") || later.contains("EVAL");
    run_stalled(has_scripts, async |[mut leaving, mut client, ..], stall| {
        stall.abandon(&mut leaving, abandoned).await;
        let (replies, ()) = tokio::join!(converse(&mut client, later), stall.end_soon());
        assert!(!replies.iter().any(Frame::is_error), "{abandoned}{later}{replies:?}");
        let output = remaining_output(&mut leaving).await;
        assert!(!output.lines().any(|line| line.starts_with('-')), "{abandoned}{later}{output}");
        assert_eq!(client.run("GET order").await, Frame::bulk("cancelled"), "{abandoned}{later}");
    });
}

#[test]
fn deferred_replies_that_a_proxy_accepts_do_not_end_the_wait_for_an_abandoned_block() {
    run_stalled(false, async |[mut proxy, mut client, ..], stall| {
        let block = format!("MULTI\n{}SET order paid\nEXEC\n", "INCR count\n".repeat(5000));
        stall.abandon(&mut proxy, &block).await;
        // Three of them are due in this time.
        sleep(Duration::from_millis(1700)).await;
        let (reply, ()) = tokio::join!(client.run("SET order cancelled"), stall.end_soon());
        assert_eq!(reply, Frame::OK);
        remaining_output(&mut proxy).await;
        assert_eq!(client.run("GET order").await, Frame::bulk("cancelled"));
    });
}

#[test]
fn abandoned_command_of_any_kind_does_not_undo_a_later_write() {
    for abandoned in [
        BLOCK,
        "SET order paid\n",
        "MSET other 1 order paid\n",
        "MULTI\nSET order paid\nEXPIRE order 99\nEXEC\n",
        "WATCH other\nMULTI\nINCR count\nSET order paid\nEXEC\n",
        "SET source paid\nRENAME source order\n",
        // The write is still in the input, behind a barrier that waits.
        "INCR count\nPING\nPING\nSET order paid\n",
        "INCR count\nMULTI\nSET order paid\nEXEC\n",
        DECLARING_SCRIPT,
        OPEN_SCRIPT,
    ] {
        check_order(abandoned, "SET order cancelled\n");
    }
}

#[test]
fn script_waits_for_an_abandoned_block_although_its_delete_finds_nothing_yet() {
    run_stalled(true, async |[mut leaving, mut client, ..], stall| {
        stall.abandon(&mut leaving, BLOCK).await;
        let (replies, ()) = tokio::join!(converse(&mut client, OPEN_DELETE), stall.end_soon());
        assert_eq!(replies, [Frame::Integer(1)]);
        assert_eq!(client.run("GET order").await, Frame::Null);
    });
}

#[test]
fn later_write_of_any_kind_waits_for_an_abandoned_block() {
    for later in [
        "MSET other 1 order cancelled\n",
        "MULTI\nSET order cancelled\nEXEC\n",
        "SET source cancelled\nRENAME source order\n",
        "EVAL \"redis.call('SET', KEYS[1], 'cancelled')\" 1 order\n",
        "EVAL \"redis.call('SET', 'order', 'cancelled')\" 0\n",
    ] {
        check_order(BLOCK, later);
    }
}

#[test]
fn write_waits_for_an_abandoned_block_whose_thread_has_not_seen_its_client_leave_yet() {
    run_stalled(false, async |[mut leaving, mut client, ..], stall| {
        leaving.stream.write_all(BLOCK.as_bytes()).await.unwrap();
        sleep(Duration::from_millis(200)).await;
        // Both arrive before any connection runs, and that of the write runs first.
        client.stream.write_all(b"SET order cancelled\n").await.unwrap();
        leaving.stream.shutdown().await.unwrap();
        stall.end_soon().await;
        assert_eq!(client.read().await, Frame::OK);
        assert!(remaining_output(&mut leaving).await.ends_with(":1\r\n+OK\r\n"));
        assert_eq!(client.run("GET order").await, Frame::bulk("cancelled"));
    });
}

#[test]
fn abandoned_delete_does_not_destroy_the_item_of_a_later_blocking_move() {
    run_stalled(false, async |[mut leaving, mut worker, ..], stall| {
        worker.run("RPUSH jobs a").await;
        stall.abandon(&mut leaving, "INCR count\nPING\nDEL active\n").await;
        let (moved, ()) = tokio::join!(worker.run("BLMOVE jobs active LEFT LEFT 0"), stall.end_soon());
        assert_eq!(moved, Frame::bulk("a"));
        remaining_output(&mut leaving).await;
        assert_eq!(worker.run("LLEN active").await, Frame::Integer(1));
    });
}

#[test]
fn abandoned_delete_does_not_destroy_the_item_of_a_move_that_was_blocked_already() {
    run_stalled(false, async |[mut leaving, mut worker, mut producer, _], stall| {
        worker.stream.write_all(b"BLMOVE jobs active LEFT LEFT 0\n").await.unwrap();
        sleep(Duration::from_millis(10)).await;
        stall.abandon(&mut leaving, "INCR count\nPING\nDEL active\n").await;
        producer.run("RPUSH jobs a").await;
        // The watch needs some time to wake the worker.
        sleep(Duration::from_millis(500)).await;
        stall.is_over.set(true);
        assert_eq!(worker.read().await, Frame::bulk("a"));
        remaining_output(&mut leaving).await;
        assert_eq!(worker.run("LLEN active").await, Frame::Integer(1));
    });
}

#[test]
fn blocking_pop_of_a_client_that_has_closed_its_sending_side_is_served_after_an_abandoned_push() {
    run_stalled(false, async |[mut leaving, mut worker, ..], stall| {
        stall.abandon(&mut leaving, "MULTI\nINCR count\nRPUSH jobs a\nEXEC\n").await;
        worker.stream.write_all(b"BLPOP jobs 0\n").await.unwrap();
        worker.stream.shutdown().await.unwrap();
        let (output, ()) = tokio::join!(remaining_output(&mut worker), stall.end_soon());
        assert_eq!(output, "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
    });
}

#[test]
fn abandoned_script_that_has_not_named_a_key_yet_yields_to_its_later_write() {
    run_stalled(true, async |[mut leaving, mut client, ..], stall| {
        stall.abandon(&mut leaving, &format!("INCR count\n{OPEN_SCRIPT}")).await;
        assert_eq!(client.run("SET order cancelled").await, Frame::OK);
        stall.is_over.set(true);
        let output = remaining_output(&mut leaving).await;
        assert!(output.starts_with(":1\r\n-TRYAGAIN another client may have written"), "{output}");
        assert_eq!(client.run("GET order").await, Frame::bulk("cancelled"));
    });
}

#[test]
fn only_writes_to_its_keys_wait_for_an_abandoned_block() {
    run_stalled(false, async |[mut leaving, mut client, ..], stall| {
        stall.abandon(&mut leaving, BLOCK).await;
        let started = Instant::now();
        assert_eq!(converse(&mut client, "SET other 1\nGET order\n").await, [Frame::OK, Frame::Null]);
        assert_eq!(started.elapsed(), Duration::ZERO);
        // A plain write has its usual time limit. A block waits as for locks.
        assert!(is_error(&client.run("SET order cancelled").await, "TRYAGAIN"));
        assert_eq!(client.exec([request("SET order cancelled")]).await, Frame::Array(vec![Frame::OK]));
    });
}

#[test]
fn long_pipeline_of_a_client_that_still_reads_makes_no_other_write_fail() {
    run(async |[mut loader, mut client, ..], _| {
        loader.fake.delay.set(Duration::from_millis(100));
        loader.stream.write_all("INCR count\nPING\n".repeat(50).as_bytes()).await.unwrap();
        loader.stream.shutdown().await.unwrap();
        assert_eq!(loader.read().await, Frame::Integer(1));
        assert!(!client.run("INCR count").await.is_error());
        assert!(remaining_output(&mut loader).await.ends_with(":51\r\n+PONG\r\n"));
    });
}

#[test]
fn long_pipeline_of_a_client_that_has_closed_stays_ahead_of_a_later_write() {
    run(async |[mut leaving, mut client, ..], _| {
        leaving.fake.delay.set(Duration::from_millis(100));
        leaving.stream.write_all("INCR count\nPING\n".repeat(15).as_bytes()).await.unwrap();
        assert_eq!(leaving.read().await, Frame::Integer(1));
        drop(leaving);
        assert_eq!(client.run("INCR count").await, Frame::Integer(16));
    });
}

#[test]
fn writes_of_the_http_api_and_of_redis_clients_wait_for_each_other() {
    run_stalled(false, async |[mut leaving, mut client, ..], stall| {
        let store = client.fake.second_store();
        let caller = store.authenticate(Some(b"default"), b"").await.unwrap();
        let scope = Scope::new(&store, &caller, &store.keyspace(0).unwrap());
        let key = Key::new("order").unwrap();
        let body = VersionBody::Value("cancelled".into());
        let write = Write { key, body, expires_at_ms: None, idempotency_key: None };
        stall.abandon(&mut leaving, BLOCK).await;
        assert_eq!(client.run("PING").await, Frame::status("PONG"));
        let (written, ()) = tokio::join!(scope.put_if(&write, Condition::None), stall.end_soon());
        written.unwrap();
        remaining_output(&mut leaving).await;
        assert_eq!(client.run("GET order").await, Frame::bulk("cancelled"));

        // The request is dropped while its attempt is in flight.
        let latency = Duration::from_millis(500);
        client.fake.delay.set(latency);
        let started = Instant::now();
        tokio::time::timeout(latency / 5, scope.put_if(&write, Condition::None)).await.unwrap_err();
        assert_eq!(client.run("SET order shipped").await, Frame::OK);
        assert!(started.elapsed() >= 2 * latency, "{:?}", started.elapsed());
    });
}

#[test]
fn record_of_a_job_outlasts_a_long_stall_behind_an_abandoned_block() {
    run_stalled(false, async |[mut leaving, mut recorder, observer, _], stall| {
        recorder.run("CLIENT SETINFO LIB-NAME redis-py").await;
        stall.abandon(&mut leaving, "MULTI\nINCR count\nHDEL unacked old\nEXEC\n").await;
        let faults = async {
            sleep(Duration::from_millis(100)).await;
            observer.fake.stall(Duration::from_secs(60));
            stall.is_over.set(true);
        };
        let (recorded, ()) = tokio::join!(recorder.exec(job_record()), faults);
        assert_eq!(recorded, Frame::Array(vec![Frame::Integer(1); 2]));
    });
}
