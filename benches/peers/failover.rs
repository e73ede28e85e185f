//! Measures the longest gap in writes after a server is killed with SIGKILL.
//!
//! Each writer repeats its put until it is acknowledged, so the gap is the duration of the slowest put. That
//! is stricter than the time without any acknowledgement: a store cannot hide stalled keys behind others.
//!
//! There are 64 writers, which overwrite 1,000 keys. The server is killed after 1 s, in a new cluster each
//! time. etcd's client then turns to another member and repeats a put after 100 ms, so that it measures the
//! election and not etcd's request timeout.

use crate::etcd::Etcd;
use crate::linearizable::Linearizable;
use crate::network::Network;
use crate::store::Store;
use crate::{LINEARIZABLE_OUTSTANDING as OUTSTANDING, REPLY_TIMEOUT};
use anser_benches::load;
use anser_benches::servers::NODES;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// The number of keys that the writers overwrite.
const KEYS: u64 = 1_000;
/// The pause before a failed put is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The duration of the load on each cluster.
#[derive(Clone, Copy)]
pub struct Schedule {
    /// The clusters per store, of which each loses another Anser node.
    pub kills: u16,
    pub before_kill: Duration,
    pub after_kill: Duration,
}

impl Schedule {
    /// Kills every Anser node once, and lasts until the other nodes have declared it dead.
    pub const FULL: Schedule =
        Schedule { kills: NODES, before_kill: Duration::from_secs(1), after_kill: Duration::from_secs(8) };
    pub const TEST: Schedule =
        Schedule { kills: 1, before_kill: Duration::ZERO, after_kill: Duration::from_millis(100) };
}

/// Kills Anser's nodes and etcd's leader, each in a new cluster, and prints the gaps.
pub async fn compare(schedule: Schedule) {
    println!(
        "longest gap in the writes of any of {OUTSTANDING} writers after SIGKILL (Anser's target: 300 ms)"
    );
    for node in 0..schedule.kills {
        let store = Store::Linearizable(Linearizable::start().await);
        measure(&format!("Anser, node {}", node + 1), store, node, schedule).await;
        if let Some(program) = Etcd::program() {
            measure(
                "etcd, leader",
                Store::Etcd(Etcd::start(&program, &Network::Loopback).await),
                node,
                schedule,
            )
            .await;
        }
    }
}

async fn measure(name: &str, store: Store, node: u16, schedule: Schedule) {
    let store = Rc::new(store);
    let is_over = Rc::new(Cell::new(false));
    let repeated = Rc::new(Cell::new(0));
    let put = {
        let store = store.clone();
        let repeated = repeated.clone();
        async move |n: u64| {
            while store.put(n % KEYS).await.is_err() {
                repeated.set(repeated.get() + 1);
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Ok::<(), String>(())
        }
    };
    let more = {
        let is_over = is_over.clone();
        move |_: u64| !is_over.get()
    };
    let kill = async {
        tokio::time::sleep(schedule.before_kill).await;
        store.kill(node).await;
        tokio::time::sleep(schedule.after_kill).await;
        is_over.set(true);
    };
    let writes = async {
        load::run(OUTSTANDING, |n| n < KEYS, put.clone()).await;
        tokio::join!(load::run(OUTSTANDING, more, put), kill).0
    };
    let run = tokio::time::timeout(REPLY_TIMEOUT, writes).await;
    let run = run.unwrap_or_else(|_| panic!("{name}: writes did not resume"));
    println!(
        "  {name:<20}{:>7.0} ms; {} puts, {} failed attempts",
        run.latency_us.max() as f64 / 1e3,
        run.latency_us.len(),
        repeated.get()
    );
}
