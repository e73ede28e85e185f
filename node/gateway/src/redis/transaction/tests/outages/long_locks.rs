//! Commands wait for the lock of a large transaction, as long as their clients do.
//!
//! I-362: a Redis command that a long lock has made fail runs again only if it had no effect, and its client
//! is known to wait. It waits with reads.

use super::super::eval;
use super::{HANDSHAKE, Onset, is_error, popped, request, run, run_with, send};
use crate::config::Config;
use anser_model::types::operation::{Command, KeyCommand};
use anser_proto::client::ClientRequest;
use anser_proto::consensus::limits::KeyLimits;
use anser_resp::Frame;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

#[test]
fn commands_outwait_a_long_lock_and_run_once() {
    let cases = [
        ("LLEN jobs", Frame::Integer(2), 2),
        ("RPUSH jobs c", Frame::Integer(3), 3),
        ("LPOP jobs", Frame::bulk("a"), 1),
        ("BLPOP jobs 1", popped("a"), 1),
        ("LMOVE jobs taken LEFT RIGHT", Frame::bulk("a"), 1),
        ("BLMOVE jobs taken LEFT RIGHT 1", Frame::bulk("a"), 1),
        ("RENAME jobs old", Frame::OK, 0),
        ("WATCH jobs", Frame::OK, 2),
        ("XREAD STREAMS events 0", Frame::Null, 2),
    ];
    for (line, expected, length) in cases {
        run(async |worker, other, outage| {
            worker.run(HANDSHAKE).await;
            outage.hold_long_lock(40);
            assert_eq!(worker.run(line).await, expected, "{line}");
            assert_eq!(other.run("LLEN jobs").await, Frame::Integer(length), "{line}");
        });
    }
}

#[test]
fn write_in_doubt_outwaits_a_long_lock_and_runs_once() {
    for onset in [Onset::LostRequest, Onset::LostReply] {
        run(async |worker, other, outage| {
            worker.run(HANDSHAKE).await;
            outage.hold_long_lock_with(onset, 21);
            assert_eq!(worker.run("RPUSH jobs c").await, Frame::Integer(3));
            assert_eq!(other.run("LLEN jobs").await, Frame::Integer(3));
        });
    }
}

#[test]
fn blocks_outwait_a_long_lock() {
    for lines in [["RPUSH jobs c", "LLEN jobs"], ["RPUSH jobs c", "INCRBY count 3"]] {
        run(async |worker, _, outage| {
            worker.run(HANDSHAKE).await;
            outage.hold_long_lock(45);
            assert_eq!(worker.exec(lines.map(request)).await, Frame::Array(vec![Frame::Integer(3); 2]));
        });
    }
}

#[test]
fn script_outwaits_a_long_lock_on_an_undeclared_key() {
    run(async |worker, _, outage| {
        // Virtual time would jump to the next timeout whenever a script runs on its thread.
        tokio::time::resume();
        worker.run(HANDSHAKE).await;
        outage.hold_long_lock(5);
        assert_eq!(worker.call(eval("return redis.call('LLEN', 'jobs')", "0")).await, Frame::Integer(2));
    });
}

/// I-412: a transaction of a series waits for a key only with a request for its lock, so an older series
/// wounds a younger one. The request for a primary wounds nobody, so two series that each hold the next
/// primary of the other wait until one fails without effect. A refusal of its commands is known before the
/// first commit. Also checked by `limit_in_the_evaluation_of_the_last_transaction_discards_the_first`.
#[test]
fn series_outwaits_a_long_lock_without_reads() {
    const KEY_BYTES: usize = 8000;
    run(async |worker, _, outage| {
        worker.run(HANDSHAKE).await;
        outage.hold_long_lock(40);
        let keys = (0..=KeyLimits::SCRIPT.bytes_max / KEY_BYTES).map(|key| format!("{key:0KEY_BYTES$}"));
        let lines = keys.flat_map(|key| [format!("DEL {key}"), format!("RPUSH {key} a")]);
        let reply = worker.exec(lines.map(|line| request(&line))).await;
        assert!(matches!(&reply, Frame::Array(all) if !all.iter().any(Frame::is_error)), "{reply:?}");
        let is_read = |request: &ClientRequest| {
            let ClientRequest::Execute(execute) = request else { return false };
            execute.request.commands == [Command::Key(KeyCommand::Observe)]
        };
        assert!(!worker.fake.batches.borrow().iter().flatten().any(is_read));
    });
}

#[test]
fn commands_behind_a_waiting_one_still_run() {
    run(async |worker, _, outage| {
        worker.run(HANDSHAKE).await;
        outage.hold_long_lock(20);
        send(worker, "RPUSH jobs c\r\nRENAME jobs old\r\nLLEN old\r\n").await;
        for expected in [Frame::Integer(3), Frame::OK, Frame::Integer(3)] {
            assert_eq!(worker.read().await, expected);
        }
    });
}

#[test]
fn recent_long_lock_explains_the_failure_of_a_key_that_is_free_again() {
    for (pause_s, succeeds) in [(0, true), (10, false)] {
        run(async |worker, _, outage| {
            worker.run(HANDSHAKE).await;
            outage.hold_long_lock(20);
            assert_eq!(worker.run("LLEN jobs").await, Frame::Integer(2));
            sleep(Duration::from_secs(pause_s)).await;
            outage.overload(3);
            let reply = worker.run("LLEN jobs").await;
            assert!(
                if succeeds { reply == Frame::Integer(2) } else { is_error(&reply, "TRYAGAIN") },
                "{reply:?}"
            );
        });
    }
}

#[test]
fn recent_long_lock_does_not_explain_a_lasting_overload() {
    run(async |worker, _, outage| {
        worker.run(HANDSHAKE).await;
        outage.hold_long_lock(20);
        worker.run("LLEN jobs").await;
        outage.overload(100);
        let reply = timeout(Duration::from_secs(10), worker.run("LLEN jobs")).await.unwrap();
        assert!(is_error(&reply, "TRYAGAIN"), "{reply:?}");
    });
}

#[test]
fn read_of_many_keys_continues_after_slow_successes_if_its_client_is_known_to_wait() {
    for is_known_waiting in [true, false] {
        run_with(Config::default(), async |reader, _, _| {
            if is_known_waiting {
                reader.run(HANDSHAKE).await;
            }
            reader.fake.delay.set(Duration::from_millis(1500));
            let keys = Vec::from_iter((0..3000).map(|key| format!("key{key}")));
            let reply = reader.run(&format!("MGET {}", keys.join(" "))).await;
            assert_eq!(reply.is_error(), !is_known_waiting, "{reply:?}");
        });
    }
}

#[test]
fn blocked_worker_stays_blocked_during_a_long_lock() {
    run(async |worker, other, outage| {
        worker.run(HANDSHAKE).await;
        other.run(HANDSHAKE).await;
        send(worker, "BLPOP empty 0\r\n").await;
        sleep(Duration::from_secs(1)).await;
        outage.hold_long_lock(30);
        other.run("RPUSH empty a").await;
        assert_eq!(worker.read().await, Frame::Array(vec![Frame::bulk("empty"), Frame::bulk("a")]));
    });
}

#[test]
fn pop_whose_client_leaves_during_a_long_lock_takes_nothing() {
    for line in ["LPOP jobs\r\n", "BLPOP jobs 1\r\n"] {
        run(async |worker, other, outage| {
            worker.run(HANDSHAKE).await;
            outage.hold_long_lock(10);
            send(worker, line).await;
            sleep(Duration::from_millis(9900)).await;
            worker.stream.shutdown().await.unwrap();
            sleep(Duration::from_secs(10)).await;
            assert_eq!(other.run("LLEN jobs").await, Frame::Integer(2), "{line}");
        });
    }
}

#[test]
fn outage_after_a_long_lock_ends_the_wait() {
    run(async |worker, _, outage| {
        worker.run(HANDSHAKE).await;
        outage.hold_long_lock(40);
        send(worker, "LLEN jobs\r\n").await;
        sleep(Duration::from_secs(10)).await;
        outage.begin(Onset::Refusal, 40);
        let reply = timeout(Duration::from_secs(8), worker.read()).await.unwrap();
        assert!(is_error(&reply, "TRYAGAIN") || is_error(&reply, "NOREPLICAS"), "{reply:?}");
    });
}

#[test]
fn write_of_a_library_that_gives_up_silently_does_not_outwait_a_long_lock() {
    for onset in [Onset::UnseenContention, Onset::LostRequest] {
        run(async |worker, other, outage| {
            outage.hold_long_lock_with(onset, 20);
            assert!(worker.run("RPUSH jobs c").await.is_error());
            sleep(Duration::from_secs(25)).await;
            assert_eq!(other.run("LLEN jobs").await, Frame::Integer(2));
        });
    }
}
