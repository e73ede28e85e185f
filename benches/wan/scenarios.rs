//! The scenarios. Each prints its figures next to their targets, and ends by checking every replica.
//!
//! A missed target does not fail the run. A failed request or a replica that differs does.

use crate::cluster::{Cluster, NODES, SITES};
use crate::ledger::Ledger;
use crate::load::Load;
use anser_benches::link::MBIT_DEFAULT;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The target for WAN bytes per user byte.
const RATIO_TARGET: f64 = 1.5;
/// The link counts as idle while it carries less than this in a second. Gossip takes a part of it.
const IDLE_BYTES: u64 = 50_000;
const SECOND: Duration = Duration::from_secs(1);

/// The durations and amounts of a run.
pub struct Sizes {
    pub partitions: u16,
    /// The number of 1 kB values that a catch-up or a join transfers.
    pub stored_keys: u32,
    /// The duration of writes at a fixed rate.
    pub write_seconds: u32,
    /// The duration of the network partition in `outage`.
    pub cut: Duration,
    /// A pause that outlasts connection timeouts and the interval of anti-entropy.
    pub settle: Duration,
    pub request_timeout: Duration,
    /// How often the replicas may be checked until they have converged.
    pub audits_max: u32,
    /// Whether `catch_up` verifies that the check notices missing keys. That disturbs the measurement.
    pub tests_the_audit: bool,
}

/// One scenario on a running cluster.
pub struct ScenarioRun<'a> {
    pub name: &'a str,
    pub cluster: &'a Cluster,
    pub sizes: &'a Sizes,
}

/// The time and the counters at the start of a measurement.
struct Start {
    at: Instant,
    carried_bytes: u64,
    records: Vec<f64>,
}

impl ScenarioRun<'_> {
    /// The second site joins a first one that holds data.
    pub fn join(&self) {
        let ledger = self.load(0).write("stored", self.sizes.stored_keys, 1_000, None);
        self.cluster.start(SITES[1].clone());
        let start = self.start();
        self.cluster.join(SITES[1].clone());
        self.report(format!("{:.1} s until rebalancing has finished (target 45)", start.seconds()));
        self.cluster.wait_healthy(NODES);
        self.report_traffic(&start, &ledger);
        self.audit(&ledger);
    }

    /// Steady writes that take about a tenth of the link.
    pub fn writes(&self, value_bytes: usize, per_second: u32) {
        let start = self.start();
        let ledger = self.watch_lag(|| self.write_steadily(value_bytes, per_second));
        self.wait_for_arrival(&start, &ledger);
        self.report_traffic(&start, &ledger);
        self.audit(&ledger);
    }

    /// The second site catches up on the writes that it missed during a network partition.
    pub fn catch_up(&self) {
        self.cluster.link.set_cut(true);
        SITES.into_iter().for_each(|site| self.cluster.wait_healthy(site));
        let ledger = self.load(0).write("missed", self.sizes.stored_keys, 1_000, None);
        if self.sizes.tests_the_audit {
            assert!(ledger.audit(self.cluster).is_err(), "dc2 cannot have these keys yet");
        }
        sleep(self.sizes.settle);
        let start = self.start();
        self.cluster.link.set_cut(false);
        self.watch_lag(|| self.wait_for_arrival(&start, &ledger));
        self.report(format!("{:.1} s until dc2 has every key (target 20)", start.seconds()));
        self.report_traffic(&start, &ledger);
        self.audit(&ledger);
    }

    /// Local writes at twice the link's bandwidth, followed by requests that need the other site.
    pub fn overload(&self, mbit: u64) {
        const PER_SECOND: u32 = 500;
        self.cluster.link.set_mbit(mbit);
        let value_bytes = 2 * mbit * 125_000 / u64::from(PER_SECOND);
        let start = self.start();
        let ledger = self.watch_lag(|| {
            let ledger = self.write_steadily(value_bytes as usize, PER_SECOND);
            let offered_mbit = ledger.user_bytes() as f64 / 125e3 / start.seconds();
            let ended = Instant::now();
            let blocked = self.load(0).time_until_quorum_serves().as_secs_f64();
            self.report(format!(
                "{blocked:.1} s until quorum serves, after {offered_mbit:.1} Mbit/s (target 3)"
            ));
            self.wait_for_arrival(&start, &ledger);
            self.report(format!("{:.1} s until dc2 has every key", ended.elapsed().as_secs_f64()));
            ledger
        });
        self.report(format!("{} MiB peak memory of a node", self.cluster.peak_memory_mib()));
        self.report_traffic(&start, &ledger);
        self.cluster.link.set_mbit(MBIT_DEFAULT);
        self.audit(&ledger);
    }

    /// Both sites serve a mixed load through a network partition. While they catch up, the second site is
    /// killed, and later restarted.
    pub fn outage(&self) {
        let cluster = self.cluster;
        let cut = self.sizes.cut;
        let settle = self.sizes.settle;
        let mut ledger = Ledger::default();
        let mut requests = 0;
        let mut collect = |(writes, count): (Ledger, u64)| {
            ledger.merge(writes);
            requests += count;
        };
        let (near, far_after) = self.under_load(0, "near", || {
            let (far, ()) = self.under_load(1, "far", || {
                sleep(settle / 3);
                cluster.link.set_cut(true);
                self.watch_lag(|| sleep(cut));
                cluster.link.set_cut(false);
                cluster.wait_healthy(NODES);
            });
            cluster.kill(SITES[1].clone());
            collect(far);
            cluster.wait_healthy(SITES[0].clone());
            sleep(settle);
            cluster.start(SITES[1].clone());
            cluster.wait_healthy(NODES);
            self.under_load(1, "restarted", || sleep(settle)).0
        });
        [near, far_after].into_iter().for_each(collect);
        self.report(format!(
            "{requests} requests at local_quorum, none failed; the link was cut for {cut:?}"
        ));
        self.report(format!("{:.1} s until the last repair", self.wait_until_stable().as_secs_f64()));
        self.audit(&ledger);
    }

    /// Runs `events` while a site serves the mixed workload.
    fn under_load<T>(&self, site: usize, prefix: &str, events: impl FnOnce() -> T) -> ((Ledger, u64), T) {
        std::thread::scope(|scope| {
            let (running, receiver) = mpsc::channel();
            let load = scope.spawn(move || self.load(site).mix(prefix, receiver));
            let result = events();
            drop(running);
            (load.join().unwrap(), result)
        })
    }

    /// Runs `events`, and reports the highest lag that the second site shows meanwhile.
    fn watch_lag<T>(&self, events: impl FnOnce() -> T) -> T {
        std::thread::scope(|scope| {
            let (running, receiver) = mpsc::channel::<()>();
            scope.spawn(move || {
                let mut lags = Vec::new();
                while receiver.recv_timeout(SECOND) == Err(RecvTimeoutError::Timeout) {
                    let lag = |node| self.cluster.metric(node, "anser_wan_lag_seconds");
                    lags.extend(SITES[1].clone().filter_map(lag));
                }
                // Release 0.2.0 lacks the metric.
                if let Some(peak) = lags.into_iter().reduce(f64::max) {
                    self.report(format!("{peak:.1} s peak lag reported in dc2"));
                }
            });
            let result = events();
            drop(running);
            result
        })
    }

    fn load(&self, site: usize) -> Load<'_> {
        Load { cluster: self.cluster, site, timeout: self.sizes.request_timeout }
    }

    fn write_steadily(&self, value_bytes: usize, per_second: u32) -> Ledger {
        self.load(0).write(self.name, per_second * self.sizes.write_seconds, value_bytes, Some(per_second))
    }

    fn start(&self) -> Start {
        let records = self.records();
        Start { at: Instant::now(), carried_bytes: self.cluster.link.carried_bytes(), records }
    }

    /// The number of records that each node has logged. It shows arrivals without a read, which could repair.
    fn records(&self) -> Vec<f64> {
        NODES.map(|node| self.cluster.metric(node, "anser_commit_batch_sum").unwrap_or(0.0)).collect()
    }

    /// Waits until every node of the second site has logged a record for each key.
    fn wait_for_arrival(&self, start: &Start, ledger: &Ledger) {
        self.cluster.wait_until("dc2 has every key", || {
            let records = self.records();
            SITES[1].clone().all(|node| records[node] - start.records[node] >= ledger.keys() as f64)
        });
    }

    /// Waits until no node has logged a record for a while. Returns the time until the last one.
    fn wait_until_stable(&self) -> Duration {
        let started = Instant::now();
        let mut last = self.records();
        let mut changed = started;
        self.cluster.wait_until("the replicas stop changing", || {
            let records = self.records();
            if records != last {
                last = records;
                changed = Instant::now();
            }
            changed.elapsed() >= self.sizes.settle
        });
        changed - started
    }

    /// Reports the bytes carried until the link is idle, so that late duplicates count too.
    fn report_traffic(&self, start: &Start, ledger: &Ledger) {
        let link = &self.cluster.link;
        self.cluster.wait_until("the link is idle", || {
            let before = link.carried_bytes();
            sleep(SECOND);
            link.carried_bytes() - before < IDLE_BYTES
        });
        let [wan, user] =
            [link.carried_bytes() - start.carried_bytes, ledger.user_bytes()].map(|n| n as f64 / 1e6);
        let ratio = wan / user;
        self.report(format!(
            "{ratio:.2} WAN bytes per user byte, {wan:.1} MB for {user:.1} MB (target {RATIO_TARGET})"
        ));
    }

    fn audit(&self, ledger: &Ledger) {
        let mut result = ledger.audit(self.cluster);
        for _ in 1..self.sizes.audits_max {
            if result.is_err() {
                self.wait_until_stable();
                result = ledger.audit(self.cluster);
            }
        }
        result.unwrap_or_else(|difference| panic!("{}: {difference}", self.name));
        self.cluster.wait_healthy(NODES);
        self.report(format!("all {} replicas of {} keys are correct", NODES.len(), ledger.keys()));
    }

    fn report(&self, figure: String) {
        println!("{}: {figure}", self.name);
    }
}

impl Start {
    fn seconds(&self) -> f64 {
        self.at.elapsed().as_secs_f64()
    }
}
