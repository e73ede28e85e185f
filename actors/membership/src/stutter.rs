//! Detects that this node stutters: it is paused most of the time, but too briefly for peers to suspect it.
//!
//! A late timer starts a measurement, so a healthy node sets no additional timer. A node that stutters tells
//! all peers, and every coordinator then ranks it like a suspect. The node reports itself, and is not judged
//! by its peers, since they would decide at different times, and split its keys between two executors.
//!
//! Invariant: a report expires unless it is renewed, so no crash or lost message leaves a node avoided.

use crate::context::{Context, Timer, earliest};
use crate::swim::{PeerTable, is_up};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use anser_machine::Fact;
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::quorum::gossip::Gossip;

/// A timer that fires this late shows a pause. Shorter delays are usual on a busy machine.
const PAUSE_US_MIN: u64 = 40_000;
/// The interval of the timer during a measurement.
const SAMPLE_INTERVAL_MS: u64 = 20;
/// A measurement is evaluated in windows of at least this length.
const WINDOW_US: u64 = 1_000_000;
/// A node stutters once it has been paused for [`ONSET_PERCENT`] of this many windows in a row.
const ONSET_WINDOWS: u8 = 2;
const ONSET_PERCENT: u64 = 50;
/// A report is renewed while the node is paused for this share of a window. It is lower than the onset, so
/// that keys do not move back and forth.
const RENEWAL_PERCENT: u64 = 20;
/// The TTL of a report. It grows with the cluster, so that a node sends about 100 reports per second at most.
const TTL_MS_MIN: u64 = 6_000;
const TTL_MS_PER_PEER: u64 = 30;
const TTL_MS_MAX: u64 = 120_000;
/// A report is renewed after its TTL divided by this number.
const RENEWAL_PARTS: u64 = 3;

#[derive(Debug, Default)]
pub(crate) struct Stutter {
    window: Option<Window>,
    /// The earliest time of this node's next report.
    report_not_before: Tick,
    /// When the report of each stuttering node expires. At most one entry per member.
    expiries: BTreeMap<NodeId, Tick>,
    /// Whether those nodes differ from the published ones.
    has_changed: bool,
}

/// The current part of a measurement.
#[derive(Clone, Copy, Debug)]
struct Window {
    started_at: Tick,
    sample_at: Tick,
    paused_us: u64,
    /// The windows of the measurement so far, including this one.
    number: u8,
}

impl Window {
    fn new(number: u8, now: Tick) -> Window {
        Window { started_at: now, sample_at: now.plus_ms(SAMPLE_INTERVAL_MS), paused_us: 0, number }
    }

    /// Takes the sample that is due. At the end of the window, returns the percentage of paused time.
    fn sample(&mut self, now: Tick) -> Option<u64> {
        let late_us = now.since_us(self.sample_at);
        if late_us >= PAUSE_US_MIN {
            self.paused_us += late_us;
        }
        self.sample_at = now.plus_ms(SAMPLE_INTERVAL_MS);
        let length_us = now.since_us(self.started_at);
        (length_us >= WINDOW_US).then(|| self.paused_us.saturating_mul(100) / length_us)
    }
}

impl Stutter {
    /// Starts a measurement if a timer that was `due` has fired late. That first pause is not counted.
    pub fn measure_if_late(&mut self, due: Tick, now: Tick) {
        if now.since_us(due) >= PAUSE_US_MIN && self.window.is_none() {
            self.window = Some(Window::new(1, now));
        }
    }

    pub fn next_timer(&self) -> Option<Timer> {
        earliest([
            (self.window.map(|window| window.sample_at), "measure pauses"),
            (self.expiries.values().min().copied(), "stutter report expiry"),
        ])
    }

    pub fn on_timeout(&mut self, cx: &mut Context, peers: &PeerTable) {
        let now = cx.now;
        if let Some(window) = self.window.as_mut().filter(|window| window.sample_at <= now)
            && let Some(paused_percent) = window.sample(now)
        {
            let number = window.number;
            self.end_window(cx, peers, number, paused_percent);
        }
        self.has_changed |= self.expiries.extract_if(.., |_, expiry| *expiry <= now).count() > 0;
    }

    /// Records a member's report that it stutters.
    pub fn on_report(&mut self, cx: &Context, node: NodeId, ttl_ms: u64) {
        if cx.is_member(&node) {
            let expiry = cx.now.plus_ms(ttl_ms.min(TTL_MS_MAX));
            self.has_changed |= self.expiries.insert(node, expiry).is_none();
        }
    }

    /// Receives the published nodes. After a restart of this actor, they are those of its predecessor.
    pub fn on_published(&mut self, nodes: &BTreeSet<NodeId>) {
        self.has_changed |= !nodes.iter().eq(self.expiries.keys());
    }

    /// Publishes the stuttering nodes, if they have changed.
    pub fn publish(&mut self, cx: &mut Context) {
        if core::mem::take(&mut self.has_changed) {
            let nodes = self.expiries.keys().copied().collect();
            cx.out.publish(Fact::StutteringChanged(Arc::new(nodes)));
        }
    }

    /// Reports this node if necessary, and continues or ends the measurement.
    fn end_window(&mut self, cx: &mut Context, peers: &PeerTable, number: u8, paused_percent: u64) {
        let is_reported = self.expiries.contains_key(&cx.me());
        let limit_percent = if is_reported { RENEWAL_PERCENT } else { ONSET_PERCENT };
        let is_over_limit = paused_percent >= limit_percent;
        if is_over_limit && number >= ONSET_WINDOWS && cx.now >= self.report_not_before {
            self.report(cx, peers);
        }
        self.window = (is_over_limit || is_reported).then(|| Window::new(number.saturating_add(1), cx.now));
    }

    fn report(&mut self, cx: &mut Context, peers: &PeerTable) {
        let ttl_ms = (TTL_MS_PER_PEER * peers.len() as u64).clamp(TTL_MS_MIN, TTL_MS_MAX);
        self.report_not_before = cx.now.plus_ms(ttl_ms / RENEWAL_PARTS);
        for node in peers.select(is_up) {
            cx.send(node, Gossip::Stuttering { ttl_ms });
        }
        self.on_report(cx, cx.me(), ttl_ms);
    }
}
