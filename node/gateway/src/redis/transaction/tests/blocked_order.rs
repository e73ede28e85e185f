//! The client that has waited longest gets the first element, also if its pop is slower than a later one.
//!
//! I-330: the pop of a blocked client is sent after those of the node's earlier turns have ended, or behind
//! them in one batch, unless one of them has stalled.

use super::streams::delivered;
use super::threads::{Fault, block, popped, run, run_with_faults, run_with_service};
use anser_model::types::operation::Command;
use anser_proto::client::Failure;
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep};

/// The time of a request in the tests that depend on it.
const LATENCY: Duration = Duration::from_millis(10);

/// Refuses the pops from a key while `refusals` is positive, and counts that down.
fn refuse_pops(key: &'static str, refusals: Rc<Cell<u32>>) -> impl FnMut(&ExecuteRequest) -> Option<Fault> {
    move |execute| {
        let is_pop = execute.key.as_bytes() == key && execute.request.commands.iter().any(Command::is_pop);
        refusals.set(refusals.get().checked_sub(1).filter(|_| is_pop)?);
        Some(Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 }))
    }
}

#[test]
fn client_with_a_slower_pop_still_gets_the_first_element() {
    for (line, expected) in
        [("BLPOP urgent jobs 0", popped("jobs", "a")), ("BLMOVE jobs active LEFT LEFT 0", Frame::bulk("a"))]
    {
        run(async |[mut producer, mut first, mut second, mut third], blocked| {
            producer.fake.delay.set(LATENCY);
            block(&mut first, line, blocked).await;
            block(&mut second, "BLPOP jobs 0", blocked).await;
            block(&mut third, "BLPOP jobs 0", blocked).await;
            producer.run("RPUSH jobs a b c").await;
            assert_eq!(first.read().await, expected, "{line}");
            assert_eq!(second.read().await, popped("jobs", "b"), "{line}");
            assert_eq!(third.read().await, popped("jobs", "c"), "{line}");
        });
    }
}

#[test]
fn later_turn_does_not_overtake_a_pop_that_is_being_repeated() {
    let refusals = Rc::new(Cell::new(0));
    run_with_faults(
        refuse_pops("jobs", refusals.clone()),
        async |[mut producer, mut first, mut second, _], blocked| {
            block(&mut first, "BLPOP jobs 0", blocked).await;
            block(&mut second, "BLPOP jobs 0", blocked).await;
            refusals.set(4);
            producer.run("RPUSH jobs a").await;
            while refusals.get() > 0 {
                sleep(Duration::from_millis(1)).await;
            }
            // The first client now pauses for longer than the watch takes to count this element.
            producer.run("RPUSH jobs b").await;
            assert_eq!(first.read().await, popped("jobs", "a"));
            assert_eq!(second.read().await, popped("jobs", "b"));
        },
    );
}

#[test]
fn stuck_client_delays_the_later_ones_only_briefly_and_none_pops_after_it_has_left() {
    let refusals = Rc::new(Cell::new(0));
    run_with_faults(
        refuse_pops("urgent", refusals.clone()),
        async |[mut producer, mut stuck, mut leaving, mut last], blocked| {
            block(&mut stuck, "BLPOP urgent jobs 0", blocked).await;
            block(&mut leaving, "BLPOP jobs 0", blocked).await;
            block(&mut last, "BLPOP jobs 0", blocked).await;
            refusals.set(u32::MAX);
            let pushed = Instant::now();
            producer.run("RPUSH jobs a b c").await;
            sleep(Duration::from_millis(500)).await;
            leaving.stream.shutdown().await.unwrap();
            assert_eq!(last.read().await, popped("jobs", "a"));
            assert_eq!(pushed.elapsed().as_secs(), 1);
            assert_eq!(producer.run("LLEN jobs").await, Frame::Integer(2));
        },
    );
}

#[test]
fn consumer_of_many_streams_still_gets_the_first_entry() {
    run(async |[mut producer, mut first, mut second, _], blocked| {
        for stream in ["a", "b", "c", "d", "s"] {
            producer.run(&format!("XGROUP CREATE {stream} g $ MKSTREAM")).await;
        }
        producer.fake.delay.set(LATENCY);
        block(&mut first, "XREADGROUP GROUP g one COUNT 1 BLOCK 0 STREAMS a b c d s > > > > >", blocked)
            .await;
        block(&mut second, "XREADGROUP GROUP g two COUNT 1 BLOCK 0 STREAMS s >", blocked).await;
        producer.exec(["XADD s 1 f v", "XADD s 2 f v"].map(super::request)).await;
        assert_eq!(first.read().await, delivered("s", "1-0"));
        assert_eq!(second.read().await, delivered("s", "2-0"));
    });
}

#[test]
fn new_consumer_leaves_an_entry_to_the_one_that_waits() {
    run(async |[mut newcomer, mut waiting, ..], blocked| {
        newcomer.run("XGROUP CREATE s g $ MKSTREAM").await;
        block(&mut waiting, "XREADGROUP GROUP g old BLOCK 0 STREAMS s >", blocked).await;
        newcomer.run("XADD s 1 f v").await;
        assert_eq!(newcomer.run("XREADGROUP GROUP g new BLOCK 1 STREAMS s >").await, Frame::Null);
        assert_eq!(waiting.read().await, delivered("s", "1-0"));
        // Its read has created it all the same.
        assert_eq!(newcomer.run("XGROUP CREATECONSUMER s g new").await, Frame::Integer(0));
    });
}

#[test]
fn command_that_has_yielded_to_a_stuck_client_does_not_time_out_beside_an_element() {
    let cases = [
        ["BLPOP urgent jobs 0", "RPUSH jobs a", "BLPOP jobs 0.1"],
        ["BLPOP urgent jobs 0", "RPUSH jobs a", "BLMOVE jobs active LEFT LEFT 0.1"],
        [
            "XREADGROUP GROUP g one BLOCK 0 STREAMS urgent b c d s > > > > >",
            "XADD s 1 f v",
            "XREADGROUP GROUP g two BLOCK 100 STREAMS s >",
        ],
    ];
    let elements = [popped("jobs", "a"), Frame::bulk("a"), delivered("s", "1-0")];
    for ([earlier, push, later], element) in cases.into_iter().zip(elements) {
        let is_stuck = Rc::new(Cell::new(false));
        let shared = is_stuck.clone();
        let fault = move |execute: &ExecuteRequest| {
            (shared.get() && execute.key.as_bytes() == "urgent")
                .then_some(Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 }))
        };
        run_with_faults(fault, async |[mut newcomer, mut stuck, ..], blocked| {
            for stream in ["urgent", "b", "c", "d", "s"].into_iter().filter(|_| push.starts_with("XADD")) {
                newcomer.run(&format!("XGROUP CREATE {stream} g $ MKSTREAM")).await;
            }
            block(&mut stuck, earlier, blocked).await;
            is_stuck.set(true);
            newcomer.run(push).await;
            let started = Instant::now();
            assert_eq!(newcomer.run(later).await, element, "{later}");
            assert!(started.elapsed() < Duration::from_millis(400), "{later}");
        });
    }
}

#[test]
fn command_that_has_timed_out_still_yields_to_a_client_that_is_only_slow() {
    let refusals = Rc::new(Cell::new(0));
    run_with_faults(
        refuse_pops("urgent", refusals.clone()),
        async |[mut newcomer, mut slow, ..], blocked| {
            block(&mut slow, "BLPOP urgent jobs 0", blocked).await;
            refusals.set(1);
            newcomer.run("RPUSH jobs a").await;
            assert_eq!(newcomer.run("BLPOP jobs 0.001").await, Frame::Null);
            assert_eq!(slow.read().await, popped("jobs", "a"));
        },
    );
}

#[test]
fn command_that_has_yielded_takes_nothing_and_claims_no_empty_key_once_its_input_has_ended() {
    // The input ends during the wait, or during the last recheck.
    for (latency_ms, open_ms) in [(0, 50), (400, 1200)] {
        let refusals = Rc::new(Cell::new(0));
        run_with_faults(
            refuse_pops("urgent", refusals.clone()),
            async |[mut producer, mut stuck, mut leaving, _], blocked| {
                block(&mut stuck, "BLPOP urgent jobs 0", blocked).await;
                refusals.set(u32::MAX);
                producer.run("RPUSH jobs a").await;
                producer.fake.delay.set(Duration::from_millis(latency_ms));
                leaving.stream.write_all(b"BLPOP jobs 1\r\n").await.unwrap();
                sleep(Duration::from_millis(open_ms)).await;
                leaving.stream.shutdown().await.unwrap();
                let mut output = String::new();
                leaving.stream.read_to_string(&mut output).await.unwrap();
                assert!(output.is_empty() || output.starts_with('-'), "{output}");
                assert_eq!(producer.run("LLEN jobs").await, Frame::Integer(1));
            },
        );
    }
}

#[test]
fn command_that_has_yielded_gets_its_element_when_the_node_stops() {
    let refusals = Rc::new(Cell::new(0));
    run_with_service(
        refuse_pops("urgent", refusals.clone()),
        async |[mut producer, mut stuck, mut later, _], service| {
            block(&mut stuck, "BLPOP urgent jobs 0", &service.blocked).await;
            refusals.set(u32::MAX);
            producer.run("RPUSH jobs a").await;
            block(&mut later, "BLPOP jobs 0", &service.blocked).await;
            service.clients.stop();
            assert_eq!(later.read().await, popped("jobs", "a"));
        },
    );
}

#[test]
fn recheck_omits_the_keys_that_were_empty() {
    let cases = [
        ["BLPOP urgent jobs 0", "RPUSH jobs a", "BLPOP other jobs 0.2"],
        [
            "XREADGROUP GROUP g one BLOCK 0 STREAMS urgent b c d s > > > > >",
            "XADD s 1 f v",
            "XREADGROUP GROUP g two BLOCK 200 STREAMS other s > >",
        ],
    ];
    for ([earlier, push, line], element) in
        cases.into_iter().zip([popped("jobs", "a"), delivered("s", "1-0")])
    {
        let unavailable = Rc::new(Cell::new([""; 2]));
        let shared = unavailable.clone();
        let fault = move |execute: &ExecuteRequest| {
            let is_down = shared.get().iter().any(|key| execute.key.as_bytes() == key);
            is_down.then_some(Fault::Refusal(Failure::Unavailable { needed: 2, alive: 1 }))
        };
        run_with_faults(fault, async |[mut producer, mut stuck, mut later, _], blocked| {
            for stream in ["urgent", "other", "b", "c", "d", "s"].iter().filter(|_| push.starts_with("XADD"))
            {
                producer.run(&format!("XGROUP CREATE {stream} g $ MKSTREAM")).await;
            }
            block(&mut stuck, earlier, blocked).await;
            unavailable.set(["urgent", ""]);
            producer.run(push).await;
            block(&mut later, line, blocked).await;
            unavailable.set(["urgent", "other"]);
            let started = Instant::now();
            assert_eq!(later.read().await, element, "{line}");
            assert!(started.elapsed() < Duration::from_secs(1), "{line}");
        });
    }
}
