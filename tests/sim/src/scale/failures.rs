//! The experiments on gossip: its cost, its false verdicts, and the time that it takes to detect failures.

use super::cluster::{Blackout, ScaleCluster};
use super::layout::ZONES;
use super::statistics::{ThreadTime, percentile, poisson_upper_bound};
use anser_proto::quorum::gossip::PeerState;

/// Longer than it takes the rumours of one event to die down.
const QUIET_MS: u64 = 2000;
/// The longest wait for a suspicion or a verdict.
const DETECTION_MS_MAX: u64 = 60_000;
/// One member in this many crashes in each trial.
const MEMBERS_PER_VICTIM: usize = 100;
/// The risk of each of the two bounds whose product bounds the false deaths.
const RISK: f64 = 0.025;

/// A period in which no node fails.
#[derive(Debug)]
pub struct Steady {
    pub node_days: f64,
    /// Per node, without keep-alives.
    pub bytes_per_s: f64,
    /// Per node, including the simulator's own work. `None` if the system does not report it.
    pub cpu_us_per_s: Option<f64>,
    pub false_suspicions: usize,
    pub false_deaths: usize,
}

pub fn steady(cluster: &mut ScaleCluster, seconds: u64) -> Steady {
    let node_seconds = (cluster.running().len() as u64 * seconds) as f64;
    cluster.network.sent_bytes.fill(0);
    cluster.views.false_suspicions.clear();
    cluster.views.false_deaths.clear();
    let started = ThreadTime::now();
    cluster.run_ms(seconds * 1000);
    Steady {
        node_days: node_seconds / 86_400.0,
        bytes_per_s: cluster.network.sent_bytes.iter().sum::<u64>() as f64 / node_seconds,
        cpu_us_per_s: started.elapsed_us().map(|us| us / node_seconds),
        false_suspicions: cluster.views.false_suspicions.len(),
        false_deaths: cluster.views.false_deaths.len(),
    }
}

/// False suspicions that were provoked, and the false deaths that resulted.
#[derive(Debug)]
pub struct Provoked {
    pub suspicions: usize,
    pub deaths: usize,
}

/// Provokes false suspicions one at a time, each in a quiet cluster.
pub fn provoke(cluster: &mut ScaleCluster, suspicions: usize) -> Provoked {
    let running = cluster.running();
    let mut deaths = 0;
    for _ in 0..suspicions {
        cluster.views.false_suspicions.clear();
        cluster.views.false_deaths.clear();
        cluster.blackout = Blackout::NextProbeOf(running[cluster.rng.index(running.len())]);
        let is_suspected = |cluster: &ScaleCluster| !cluster.views.false_suspicions.is_empty();
        assert!(cluster.run_until(DETECTION_MS_MAX, is_suspected), "an unanswered probe had no effect");
        cluster.blackout = Blackout::Off;
        cluster.run_ms(QUIET_MS);
        cluster.settle();
        deaths += usize::from(!cluster.views.false_deaths.is_empty());
    }
    Provoked { suspicions, deaths }
}

/// The upper bound of the false suspicions per node and day. The periods may come from clusters of different
/// sizes: in all of them a node probes equally often, and a probe fails only if the same packets are lost.
pub fn suspicion_bound(periods: &[&Steady]) -> f64 {
    let suspicions: usize = periods.iter().map(|period| period.false_suspicions).sum();
    let node_days: f64 = periods.iter().map(|period| period.node_days).sum();
    poisson_upper_bound(suspicions, RISK) / node_days
}

/// The upper 95 % confidence bound of the false deaths per node and day.
///
/// Showing a rate below 0.01 directly would take 300 node-days. But every death follows a suspicion, so the
/// rate is that of false suspicions times the share of them that end in a death, and both are measured.
pub fn false_death_bound(suspicion_bound: f64, steady: &Steady, provoked: &Provoked) -> f64 {
    let trials = provoked.suspicions + steady.false_suspicions;
    let share = poisson_upper_bound(provoked.deaths + steady.false_deaths, RISK) / trials as f64;
    suspicion_bound * share.min(1.0)
}

/// The seconds from each crash until the first, and until the last, running member counts the node as dead.
#[derive(Debug, Default)]
pub struct Detection {
    pub first_s: Vec<f64>,
    pub last_s: Vec<f64>,
}

impl Detection {
    pub fn first_p99_s(&self) -> f64 {
        percentile(&self.first_s, 99)
    }

    pub fn last_p99_s(&self) -> f64 {
        percentile(&self.last_s, 99)
    }

    /// Crashes the victims together, and runs until every running member counts them as dead.
    fn measure(&mut self, cluster: &mut ScaleCluster, victims: &[usize]) {
        victims.iter().for_each(|victim| cluster.crash(*victim));
        let crashed_us = cluster.now_us();
        let observers = cluster.running().len();
        let mut unnoticed = victims.to_vec();
        let mut incomplete = victims.to_vec();
        let is_detected = cluster.run_until(DETECTION_MS_MAX, |cluster| {
            let seconds = (cluster.now_us() - crashed_us) as f64 / 1e6;
            let verdicts = |victim: &mut usize| cluster.views.count(*victim, PeerState::Dead);
            self.first_s.extend(unnoticed.extract_if(.., |one| verdicts(one) > 0).map(|_| seconds));
            self.last_s.extend(incomplete.extract_if(.., |one| verdicts(one) == observers).map(|_| seconds));
            incomplete.is_empty()
        });
        assert!(is_detected, "{} crashes were not detected by all members", incomplete.len());
    }
}

/// Crashes random members, one per cent of the cluster at a time, and restarts them after each trial.
pub fn crash_members(cluster: &mut ScaleCluster, crashes: usize) -> Detection {
    let mut members = cluster.running();
    let mut detection = Detection::default();
    while detection.last_s.len() < crashes {
        cluster.rng.shuffle(&mut members);
        let victims = &members[..members.len().div_ceil(MEMBERS_PER_VICTIM)];
        detection.measure(cluster, victims);
        victims.iter().for_each(|victim| cluster.boot(*victim));
        cluster.settle();
        let pause_ms = QUIET_MS + cluster.rng.below(1000);
        cluster.run_ms(pause_ms);
    }
    detection
}

/// Permanently crashes all members of one zone. Returns the seconds until every other member has marked them
/// all as dead.
pub fn crash_zone(cluster: &mut ScaleCluster) -> f64 {
    let victims: Vec<usize> = cluster.running().into_iter().filter(|node| node % ZONES == 0).collect();
    let mut detection = Detection::default();
    detection.measure(cluster, &victims);
    percentile(&detection.last_s, 100)
}
