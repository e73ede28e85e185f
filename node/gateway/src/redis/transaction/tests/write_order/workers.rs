//! A write waits for a large block whose client has left only if their order matters.

use super::super::threads::{Fault, run_with_faults};
use super::super::{Client, Request, request};
use super::{is_pledged, is_write, padding};
use anser_proto::client::Failure;
use anser_proto::consensus::limits::KEYS_MAX;
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep, timeout};

const STALL: Duration = Duration::from_secs(40);

/// Runs a test in which a block's write of the key `slow` stalls.
fn run_stalled(test: impl AsyncFnOnce([Client<'_>; 4])) {
    let mut began: Option<Instant> = None;
    let fault = move |execute: &ExecuteRequest| {
        let is_stalled = execute.key.as_bytes() == "slow"
            && is_pledged(execute)
            && began.get_or_insert_with(Instant::now).elapsed() < STALL;
        is_stalled.then_some(Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 }))
    };
    run_with_faults(fault, async |clients, _| test(clients).await);
}

/// Stores jobs, and returns a block that writes them again, as after a library's resend.
async fn resent_block(client: &mut Client<'_>) -> Vec<Request> {
    let keys = (0..KEYS_MAX).map(|job| job.to_string()).chain(["slow".to_owned()]);
    let jobs = Vec::from_iter(keys.map(|key| request(&format!("SET {key} queued"))));
    client.exec(jobs.clone()).await;
    jobs.into_iter().chain([request("RPUSH list a")]).collect()
}

/// Sends a block and further input, and leaves after a time.
async fn abandon(mut client: Client<'_>, block: Vec<Request>, further: &str, patience: Duration) {
    assert!(timeout(patience, client.exec(block)).await.is_err());
    client.stream.write_all(further.as_bytes()).await.unwrap();
    drop(client);
    sleep(Duration::from_millis(1)).await;
}

/// Runs commands, as a block if there are several. Returns whether they have waited for the stall.
async fn has_waited(client: &mut Client<'_>, lines: &str) -> bool {
    let started = Instant::now();
    let reply = match lines.contains(';') {
        true => client.exec(lines.split(';').map(request)).await,
        false => client.run(lines).await,
    };
    assert!(!reply.is_error(), "{lines}: {reply:?}");
    started.elapsed() > STALL / 2
}

#[test]
fn written_key_is_released_before_its_block_ends() {
    // The client leaves before the key is written, or after that.
    for (latency_ms, patience_ms) in [(100, 8000), (0, 5000)] {
        run_stalled(async |[mut producer, mut worker, ..]| {
            let block = resent_block(&mut producer).await;
            producer.fake.delay.set(Duration::from_millis(latency_ms));
            abandon(producer, block, "", Duration::from_millis(patience_ms)).await;
            let job = KEYS_MAX - 1;
            assert!(!has_waited(&mut worker, &format!("SET {job} started")).await);
            assert!(has_waited(&mut worker, "SET slow started").await);
            for key in [&job.to_string(), "slow"] {
                assert_eq!(worker.run(&format!("GET {key}")).await, Frame::bulk("started"));
            }
        });
    }
}

#[test]
fn key_stays_held_for_a_command_behind_the_block() {
    for (latency_ms, patience_ms) in [(100, 8000), (0, 5000)] {
        run_stalled(async |[mut producer, mut worker, ..]| {
            let job = KEYS_MAX - 1;
            let block = resent_block(&mut producer).await;
            producer.fake.delay.set(Duration::from_millis(latency_ms));
            let further = format!("SET {job} cancelled\r\n");
            abandon(producer, block, &further, Duration::from_millis(patience_ms)).await;
            assert!(has_waited(&mut worker, &format!("SET {job} started")).await);
            assert_eq!(worker.run(&format!("GET {job}")).await, Frame::bulk("started"));
        });
    }
}

#[test]
fn only_a_write_that_commutes_with_the_block_goes_ahead_of_it() {
    let cases = [
        ("RPUSH list a", "LPOP list", false),
        ("LPUSH list a", "BRPOP list 1", false),
        ("RPUSH list a", "BLMOVE list active LEFT RIGHT 1", false),
        ("SADD set a", "SADD set b;RPUSH other b", false),
        ("XADD stream * job a", "XREADGROUP GROUP group worker BLOCK 1 STREAMS stream >", false),
        ("XADD stream * job a", "XACK stream group 1-0;XDEL stream 1-0", false),
        ("RPUSH list a", "RPOP list", true),
        ("RPUSH list a", "RPUSH list b", true),
        ("RPUSH list a", "LREM list 0 a", true),
        ("RPUSH list a", "LPOP list;DEL list", true),
        ("RPUSH list a", "LMOVE list list LEFT RIGHT", true),
        ("RPUSHX list a", "LPOP list", true),
        ("RPUSH list a;LTRIM list 0 0", "LPOP list", true),
        ("RPUSH list a;EVAL return 0", "LPOP list", true),
        ("SADD set a", "SREM set a", true),
        ("ZADD sorted 1 a", "ZPOPMIN sorted", true),
        ("XADD stream 2-0 job a", "XDEL stream 2-0", true),
        ("XADD stream * job a", "XTRIM stream MAXLEN 0", true),
    ];
    for (abandoned, later, must_wait) in cases {
        run_stalled(async |[producer, mut worker, ..]| {
            for line in ["RPUSH list old", "XADD stream 1-0 job old", "XGROUP CREATE stream group 0"] {
                worker.run(line).await;
            }
            // A script would stop the virtual time, so it follows the block.
            let (last, script) = abandoned.split_once(";EVAL").unwrap_or((abandoned, ""));
            let further = if script.is_empty() { String::new() } else { format!("EVAL{script}\r\n") };
            worker.run("SET slow queued").await;
            let jobs = ["slow", "job"].map(|key| request(&format!("SET {key} {}", "x".repeat(9 << 20))));
            let block = jobs.into_iter().chain(last.split(';').map(request)).chain(padding()).collect();
            abandon(producer, block, &further, Duration::from_secs(2)).await;
            assert_eq!(has_waited(&mut worker, later).await, must_wait, "{abandoned}, {later}");
        });
    }
}

#[test]
fn block_that_only_its_stored_values_make_too_large_counts_as_large() {
    // The client leaves before the block knows that, or afterwards.
    for (latency_ms, patience_ms) in [(100, 50), (0, 2000)] {
        run_stalled(async |[producer, mut worker, mut other, _]| {
            worker.run("SET slow queued").await;
            let mut block = vec![request("SET slow moved"), request("RPUSH list a")];
            for key in 0..7 {
                worker.run(&format!("SETRANGE {key} 9999999 x")).await;
                block.push(request(&format!("APPEND {key} x")));
            }
            producer.fake.delay.set(Duration::from_millis(latency_ms));
            abandon(producer, block, "", Duration::from_millis(patience_ms)).await;
            let waits = tokio::join!(
                has_waited(&mut worker, "LPOP list"),
                has_waited(&mut other, "SET slow started")
            );
            assert_eq!(waits, (false, true));
        });
    }
}

#[test]
fn key_whose_removal_is_withheld_is_released_while_the_push_waits() {
    let mut began: Option<Instant> = None;
    let fault = move |execute: &ExecuteRequest| {
        let is_full = execute.key.as_bytes() == "list"
            && is_write(execute)
            && began.get_or_insert_with(Instant::now).elapsed() < STALL;
        is_full.then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut producer, mut worker, ..], _| {
        let mut block = resent_block(&mut producer).await;
        block.push(request("ZREM scheduled a"));
        abandon(producer, block, "", Duration::from_secs(2)).await;
        assert!(!has_waited(&mut worker, "ZPOPMIN scheduled").await);
        assert!(has_waited(&mut worker, "DEL list").await);
    });
}

#[test]
fn woken_move_whose_client_leaves_does_not_hold_up_the_producers_of_its_source() {
    run_stalled(async |[mut producer, mut worker, mut other, _]| {
        worker.stream.write_all(b"BLMOVE jobs list LEFT RIGHT 0\r\n").await.unwrap();
        let block = resent_block(&mut producer).await;
        abandon(producer, block, "", Duration::from_secs(2)).await;
        other.run("RPUSH jobs a").await;
        // The watch needs some time to wake the worker.
        sleep(Duration::from_millis(500)).await;
        drop(worker);
        sleep(Duration::from_millis(10)).await;
        assert_eq!(other.run("RPUSH jobs b").await, Frame::Integer(2));
    });
}
