//! A consumer gets all the entries that it has asked for, or else an error.
//!
//! I-332: a read of pending entries without `COUNT` returns all of them, or fails.

use super::streams::delivered;
use super::threads::{Fault, run_with_faults};
use super::{Client, Setup, eval, is_error, request};
use anser_proto::client::Failure;
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::cell::Cell;
use std::rc::Rc;

/// Runs a test with the streams a and b, each of which has the group g and one new entry. The test can make
/// the writes of b fail.
fn run_with_two_streams(
    fault: fn(&ExecuteRequest) -> Fault,
    test: impl AsyncFnOnce(&mut Client<'_>, &Cell<bool>),
) {
    let is_failing = Rc::new(Cell::new(false));
    let shared = is_failing.clone();
    let strike = move |execute: &ExecuteRequest| {
        (shared.get() && execute.key.as_bytes() == "b" && !execute.request.is_read()).then(|| fault(execute))
    };
    run_with_faults(strike, async |[mut client, ..], _| {
        for stream in ["a", "b"] {
            client.run(&format!("XADD {stream} 1 f v")).await;
            client.run(&format!("XGROUP CREATE {stream} g 0")).await;
        }
        test(&mut client, &is_failing).await;
    });
}

/// The reply is lost, and the key has forgotten it by the time of the next attempt.
fn forgotten(execute: &ExecuteRequest) -> Fault {
    if execute.request.retry { Fault::Refusal(Failure::TooOld) } else { Fault::LostReply }
}

fn unavailable(_: &ExecuteRequest) -> Fault {
    Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 })
}

/// Makes entries with a value of this size pending for the consumer c of the group g.
async fn add_pending(client: &mut Client<'_>, stream: &str, count: usize, value_bytes: usize) {
    client.run(&format!("XGROUP CREATE {stream} g 0 MKSTREAM")).await;
    let add = request(&format!("XADD {stream} * f {}", "v".repeat(value_bytes)));
    for _ in 0..count {
        assert!(!client.call(add.clone()).await.is_error());
    }
    while client.run(&format!("XREADGROUP GROUP g c STREAMS {stream} >")).await != Frame::Null {}
}

fn elements(frame: &Frame) -> &[Frame] {
    let Frame::Array(elements) = frame else { panic!("{frame:?}") };
    elements
}

/// The number of entries of each stream in a reply.
fn entry_counts(reply: &Frame) -> Vec<usize> {
    elements(reply).iter().map(|stream| elements(&elements(stream)[1]).len()).collect()
}

/// I-331: a consumer gets every entry that its read has made pending, or else `UNKNOWN` or a closed
/// connection.
#[test]
fn read_of_several_streams_reports_an_unknown_delivery() {
    run_with_two_streams(forgotten, async |client, is_failing| {
        is_failing.set(true);
        let reply = client.run("XREADGROUP GROUP g c STREAMS a b > >").await;
        assert!(is_error(&reply, "UNKNOWN"), "{reply:?}");
        is_failing.set(false);
        assert_eq!(entry_counts(&client.run("XREADGROUP GROUP g c STREAMS a b 0 0").await), [1, 1]);
    });
}

#[test]
fn failure_of_one_stream_replaces_no_entries_if_that_would_recover_nothing() {
    let forgotten: fn(&ExecuteRequest) -> Fault = forgotten;
    for (fault, line) in [
        (forgotten, "XREADGROUP GROUP g c NOACK STREAMS a b > >"),
        (unavailable, "XREADGROUP GROUP g c STREAMS a b > >"),
    ] {
        run_with_two_streams(fault, async |client, is_failing| {
            is_failing.set(true);
            assert_eq!(client.run(line).await, delivered("a", "1-0"), "{line}");
        });
    }
}

#[test]
fn unacknowledged_delivery_is_returned_without_the_incomplete_pending_entries() {
    run_with_two_streams(unavailable, async |client, is_failing| {
        add_pending(client, "c", 1, 1).await;
        is_failing.set(true);
        let reply = client.run("XREADGROUP GROUP g c NOACK STREAMS a c b > 0 0").await;
        assert_eq!(reply, delivered("a", "1-0"));
    });
}

#[test]
fn read_of_pending_entries_omits_no_failed_stream() {
    run_with_two_streams(unavailable, async |client, is_failing| {
        client.run("XREADGROUP GROUP g c STREAMS a b > >").await;
        is_failing.set(true);
        let reply = client.run("XREADGROUP GROUP g c STREAMS a b 0 0").await;
        assert!(is_error(&reply, "UNKNOWN"), "{reply:?}");
    });
}

#[test]
fn read_of_pending_entries_continues_beyond_one_page() {
    Setup::real(true).run(async |client| {
        // A page has three of these entries.
        add_pending(client, "s", 5, 1 << 20).await;
        let read = "XREADGROUP GROUP g c STREAMS s 0";
        assert_eq!(entry_counts(&client.run(read).await), [5]);
        assert_eq!(entry_counts(&client.run("XREADGROUP GROUP g c COUNT 4 STREAMS s 0").await), [4]);
        let block = client.exec([read, "XLEN s"].map(request)).await;
        assert_eq!(entry_counts(&elements(&block)[0]), [5]);
        assert_eq!(elements(&block)[1], Frame::Integer(5));
        let script = "return #redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', KEYS[1], 0)[1][2]";
        assert_eq!(client.call(eval(script, "1 s")).await, Frame::Integer(5));
    });
}

#[test]
fn read_of_too_many_pending_entries_fails_unless_it_has_a_count() {
    Setup::real(true).run(async |client| {
        // A larger entry could be delivered only after a flush, which these replicas omit.
        for stream in ["a", "b", "c", "d", "e", "f"] {
            add_pending(client, stream, 1, 7 << 20).await;
        }
        let reply = client.run("XREADGROUP GROUP g c STREAMS a b c d e f 0 0 0 0 0 0").await;
        assert!(is_error(&reply, "ERR the consumer's pending entries exceed 32 MiB"), "{reply:.300?}");
        let reply = client.run("XREADGROUP GROUP g c COUNT 9 STREAMS a b c d e f 0 0 0 0 0 0").await;
        assert_eq!(entry_counts(&reply), [1; 5]);
    });
}
