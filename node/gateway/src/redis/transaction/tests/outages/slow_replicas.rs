//! Writes wait for replicas that are slow, as long as their clients do.
//!
//! I-400: a Redis request gets more time only if writes have recently been slow, a majority of its key's
//! replicas is not dead, and its client is known to be connected. One without effect gets none while others
//! wait for admission.

use super::{Config, HANDSHAKE, Onset, fake, is_error, popped, request, run, run_with, send};
use crate::redis::transaction::tests::Client;
use anser_resp::Frame;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

fn slow_down(client: &Client<'_>, round_s: u64) {
    client.fake.are_replicas_up.set(true);
    client.fake.round_time.set(Duration::from_secs(round_s));
}

#[test]
fn writes_outwait_slow_replicas_and_run_once() {
    let cases = [
        ("RPUSH jobs c", Frame::Integer(3), 3),
        ("BLPOP jobs 1", popped("a"), 1),
        ("LMOVE jobs taken LEFT RIGHT", Frame::bulk("a"), 1),
        ("RENAME jobs old", Frame::OK, 0),
    ];
    for (line, expected, length) in cases {
        run(async |worker, other, _| {
            if line.starts_with("RENAME") {
                worker.run(HANDSHAKE).await;
            }
            slow_down(worker, 5);
            assert_eq!(worker.run(line).await, expected, "{line}");
            assert_eq!(other.run("LLEN jobs").await, Frame::Integer(length), "{line}");
        });
    }
}

#[test]
fn increment_fails_before_its_library_would_send_it_again() {
    for line in ["INCR count", "HINCRBY counts field 1", "ZINCRBY scores 1 member", "APPEND log line"] {
        run(async |client, _, _| {
            client.run(HANDSHAKE).await;
            slow_down(client, 5);
            let sent = Instant::now();
            assert!(client.run(line).await.is_error(), "{line}");
            assert!(sent.elapsed() < Duration::from_secs(5), "{line}");
        });
    }
}

#[test]
fn attempts_grow_until_they_suffice() {
    run(async |worker, _, _| {
        slow_down(worker, 20);
        assert_eq!(worker.run("RPUSH jobs c").await, Frame::Integer(3));
    });
}

#[test]
fn blocks_outwait_slow_replicas() {
    for lines in [["RPUSH jobs c", "LLEN jobs"], ["RPUSH jobs c", "SADD queues a b c"]] {
        run(async |worker, _, _| {
            slow_down(worker, 5);
            assert_eq!(worker.exec(lines.map(request)).await, Frame::Array(vec![Frame::Integer(3); 2]));
        });
    }
}

#[test]
fn write_in_doubt_outwaits_slow_replicas_and_runs_once() {
    run(async |worker, other, _| {
        slow_down(worker, 0);
        worker.fake.delay.set(Duration::from_secs(6));
        assert_eq!(worker.run("RPUSH jobs c").await, Frame::Integer(3));
        worker.fake.delay.set(Duration::ZERO);
        assert_eq!(other.run("LLEN jobs").await, Frame::Integer(3));
    });
}

#[test]
fn commands_behind_a_slow_write_still_run() {
    run(async |worker, _, _| {
        worker.run(HANDSHAKE).await;
        slow_down(worker, 3);
        send(worker, "RPUSH jobs c\r\n").await;
        sleep(Duration::from_millis(100)).await;
        send(worker, "RPUSH jobs d\r\n").await;
        assert_eq!(worker.read().await, Frame::Integer(3));
        assert_eq!(worker.read().await, Frame::Integer(4));
    });
}

#[test]
fn write_follows_a_slow_abandoned_one() {
    run(async |worker, other, _| {
        worker.run(HANDSHAKE).await;
        other.run(HANDSHAKE).await;
        slow_down(worker, 6);
        send(worker, "SET key abandoned\r\n").await;
        sleep(Duration::from_secs(3)).await;
        worker.stream.shutdown().await.unwrap();
        sleep(Duration::from_millis(100)).await;
        assert_eq!(other.run("SET key later").await, Frame::OK);
        sleep(Duration::from_secs(20)).await;
        assert_eq!(other.run("GET key").await, Frame::bulk("later"));
    });
}

/// I-403: if a client may give up without closing its connection, slow replicas give more time only to its
/// reads, and to commands that add or consume elements.
#[test]
fn write_that_may_have_been_given_up_in_silence_does_not_undo_a_later_one() {
    let inputs = [
        "SET key abandoned\r\n",
        "RENAME jobs key\r\n",
        "RPUSH jobs c\r\nMULTI\r\nSET key abandoned\r\nEXEC\r\n",
    ];
    for input in inputs {
        run(async |worker, other, _| {
            slow_down(worker, 12);
            send(worker, input).await;
            sleep(Duration::from_secs(6)).await;
            slow_down(worker, 0);
            assert_eq!(other.run("SET key later").await, Frame::OK, "{input}");
            sleep(Duration::from_secs(40)).await;
            assert_eq!(other.run("GET key").await, Frame::bulk("later"), "{input}");
        });
    }
}

#[test]
fn only_an_addition_of_a_client_that_may_give_up_in_silence_outwaits_a_slow_abandoned_write() {
    for (line, succeeds) in [("RPUSH jobs d", true), ("DEL jobs", false)] {
        run(async |worker, other, _| {
            slow_down(worker, 7);
            send(worker, "RPUSH jobs c\r\n").await;
            sleep(Duration::from_secs(3)).await;
            worker.stream.shutdown().await.unwrap();
            sleep(Duration::from_millis(100)).await;
            slow_down(worker, 0);
            assert_eq!(other.run(line).await.is_error(), !succeeds, "{line}");
        });
    }
}

#[test]
fn shared_acknowledgement_outwaits_replicas_that_it_is_the_first_to_find_slow() {
    run(async |worker, _, _| {
        worker.run("XADD events 1-1 field value").await;
        worker.run("XGROUP CREATE events group 0").await;
        worker.run("XREADGROUP GROUP group consumer STREAMS events >").await;
        slow_down(worker, 5);
        assert_eq!(worker.run("XACK events group 1-1").await, Frame::Integer(1));
    });
}

#[test]
fn write_whose_client_has_left_is_not_repeated() {
    for line in ["RPUSH jobs c\r\n", "RENAME jobs old\r\n"] {
        run(async |worker, other, _| {
            worker.run(HANDSHAKE).await;
            slow_down(worker, 12);
            send(worker, line).await;
            sleep(Duration::from_secs(6)).await;
            worker.stream.shutdown().await.unwrap();
            sleep(Duration::from_secs(50)).await;
            assert_eq!(other.run("LLEN jobs").await, Frame::Integer(2), "{line}");
        });
    }
}

#[test]
fn absent_majority_fails_a_write_at_the_usual_time_although_writes_were_slow() {
    for line in ["RPUSH jobs c", "RENAME jobs old"] {
        run(async |worker, _, _| {
            worker.run(HANDSHAKE).await;
            slow_down(worker, 3);
            assert_eq!(worker.run("SET slow write").await, Frame::OK);
            slow_down(worker, 5);
            worker.fake.are_replicas_up.set(false);
            let sent = Instant::now();
            assert!(is_error(&worker.run(line).await, "TRYAGAIN"), "{line}");
            assert!(sent.elapsed() < Duration::from_secs(5), "{line}");
        });
    }
}

#[test]
fn slow_write_is_shed_while_others_wait_for_admission() {
    for has_rival in [false, true] {
        run(async |worker, other, _| {
            worker.run(HANDSHAKE).await;
            slow_down(worker, 5);
            let rival = async {
                sleep(Duration::from_millis(100)).await;
                if has_rival {
                    send(other, "INCR count\r\n").await;
                }
            };
            // It takes the whole admission.
            let write = format!("SET large {}", "x".repeat(600_000));
            let (reply, ()) = tokio::join!(worker.run(&write), rival);
            assert_eq!(is_error(&reply, "TRYAGAIN"), has_rival, "{reply:?}");
        });
    }
}

#[test]
fn write_outwaits_an_outage_only_within_a_raised_max_wait() {
    for (wait_max_s, succeeds) in [(2, false), (10, false), (30, true)] {
        let config = Config { wait_max: Duration::from_secs(wait_max_s), ..fake::config() };
        run_with(config, async |worker, _, outage| {
            outage.begin(Onset::Refusal, 20);
            assert_eq!(worker.run("RPUSH jobs c").await == Frame::Integer(3), succeeds);
            outage.begin(Onset::Refusal, 20);
            assert_eq!(worker.exec([request("RPUSH jobs d")]).await.is_error(), !succeeds);
        });
    }
}
