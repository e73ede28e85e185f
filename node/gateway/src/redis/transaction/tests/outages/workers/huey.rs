//! The pops of Huey in an outage that spares its queue.
//!
//! I-646: they are refused only while the key that has failed is unavailable.

use super::super::super::threads::{Fault, run_with_faults};
use super::super::{HANDSHAKE, Onset, request, run, send};
use anser_proto::client::Failure;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::objection::Objection;
use anser_resp::Frame;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

const OUTAGE: Failure = Failure::Unavailable { needed: 2, alive: 1 };

#[test]
fn worker_takes_no_task_while_its_results_are_unavailable() {
    for (failed_key, failure, is_held) in [
        ("huey.results.app", OUTAGE, true),
        ("huey.r.app.r:7d3a", OUTAGE, true),
        ("huey.results.other", OUTAGE, false),
        ("huey.schedule.app", OUTAGE, false),
        ("huey.results.app", Objection::DamagedKey.into(), false),
    ] {
        let is_down = Rc::new(Cell::new(true));
        let is_failing = Rc::clone(&is_down);
        let fault = move |execute: &ExecuteRequest| {
            let fails = is_failing.get() && execute.key.as_bytes() == failed_key;
            fails.then(|| Fault::Refusal(failure.clone()))
        };
        run_with_faults(fault, async |[mut worker, mut other, ..], _| {
            worker.run("LPUSH huey.redis.app a a a").await;
            assert!(worker.run(&format!("EXISTS {failed_key}")).await.is_error());
            sleep(Duration::from_secs(200)).await;
            for pop in ["RPOP huey.redis.app", "BRPOP huey.redis.app 1"] {
                // The connection of a blocking pop would close, unless a further command follows.
                other.send(request(pop)).await;
                other.send(request("INCR count")).await;
                assert_eq!(other.read().await.is_error(), is_held, "{failed_key}: {pop}");
                other.read().await;
            }
            is_down.set(false);
            sleep(Duration::from_secs(5)).await;
            assert_eq!(worker.run("RPOP huey.redis.app").await, Frame::bulk("a"), "{failed_key}");
        });
    }
}

#[test]
fn write_in_doubt_stops_the_pops_before_its_worker_gives_up() {
    run(async |worker, other, outage| {
        worker.run(HANDSHAKE).await;
        worker.run("RPOP huey.redis.app").await;
        outage.begin(Onset::LostReply, 100);
        send(worker, "HDEL huey.results.app r:7d3a\n").await;
        sleep(Duration::from_millis(4500)).await;
        let reply = other.run("RPOP huey.redis.app").await;
        assert!(format!("{reply:?}").contains("queue of Huey"), "{reply:?}");
    });
}
