//! Reports the risks to this node's data, and its disk space, to the other members, and collects theirs.
//!
//! A healthy node has such a report too, so it is sent when it changes, and otherwise seldom. A member that
//! returns gets it at once.

use super::reports::{FIRST_REPORT_MS, MemberReports, interval_ms};
use crate::context::Context;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use anser_machine::{DiskSpace, Fact, Peers, SpaceLevel, TableSummary};
use anser_model::NodeId;
use anser_model::ring::DiskUsage;
use anser_proto::Tick;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::sync::SyncReply;
use anser_proto::risk::{CorruptionReport, GC_MEMBERS_MAX, GcPauseReport, RiskReport};

/// An unchanged report is repeated after this many of the shortest intervals.
const REPEAT_INTERVALS: u64 = 15;
/// Changes of the stored bytes below this fraction (1/16) are not reported. Free space is published with the
/// same precision.
const STORED_BYTES_DIVISOR: u64 = 16;

#[derive(Debug, Default)]
pub(super) struct RiskTracker {
    own: RiskReport,
    space: DiskSpace,
    /// The size on disk of each shard's tables.
    stored_bytes: BTreeMap<u32, u64>,
    corruption: BTreeMap<u32, CorruptionReport>,
    /// When the report next goes to all members; `None` while there is nothing to report.
    report_at: Option<Tick>,
    /// The earliest time of that, which limits the rate of changed reports.
    not_before: Tick,
    /// The peers that may lack this node's report, and when they get it.
    returned: BTreeSet<NodeId>,
    greet_at: Option<Tick>,
    reports: MemberReports<RiskReport>,
}

impl RiskTracker {
    /// Follows the facts about this node.
    pub fn on_fact(&mut self, cx: &Context, fact: &Fact) {
        let is_changed = match fact {
            Fact::DiskSpaceChanged(space) => {
                self.space = *space;
                self.update_disk()
            }
            Fact::TablesChanged { shard, tables, .. } => {
                let bytes = |table: &TableSummary| table.bytes + table.value_bytes();
                self.stored_bytes.insert(*shard, tables.iter().map(bytes).sum());
                self.update_disk()
            }
            Fact::ReplicasChanged { shard, copies } => {
                self.corruption.insert(*shard, copies.corruption());
                update(&mut self.own.corruption, self.corruption.values().copied().sum())
            }
            Fact::ScrubChanged(scrub) => update(&mut self.own.scrub, *scrub),
            Fact::LostPageRead(page) => update(&mut self.own.lost_page, Some(*page)),
            Fact::CertificatesChecked(risks) => update(&mut self.own.certificates, *risks),
            Fact::TombstoneGcPaused(pause) => {
                let report = pause.as_ref().map(|pause| GcPauseReport {
                    cause: pause.cause,
                    members: pause.members.iter().copied().take(GC_MEMBERS_MAX).collect(),
                    since_ms: pause.since_ms,
                });
                update(&mut self.own.gc_pause, report)
            }
            _ => false,
        };
        if is_changed {
            self.report_soon(cx);
        }
    }

    /// Replaces the reports that were published before a restart of the actor, and starts reporting.
    pub fn on_first_record(&mut self, cx: &mut Context) {
        self.publish(cx);
        if self.own != RiskReport::default() {
            self.report_soon(cx);
        }
    }

    /// Notes the peers that have joined, restarted or been declared dead, and so may lack this node's report.
    pub fn on_peers(&mut self, cx: &Context, before: &Peers, peers: &Peers) {
        if self.own == RiskReport::default() {
            return;
        }
        for (node, peer) in peers.iter().filter(|(_, peer)| peer.state != PeerState::Dead) {
            let known = before.get(node).filter(|known| known.state != PeerState::Dead);
            if known.is_none_or(|known| known.incarnation != peer.incarnation) {
                self.returned.insert(*node);
                self.greet_at.get_or_insert(cx.now.plus_ms(FIRST_REPORT_MS));
            }
        }
    }

    /// Records a member's report.
    pub fn on_notice(&mut self, cx: &mut Context, from: NodeId, mut report: RiskReport) {
        if let Some(pause) = &mut report.gc_pause {
            pause.members.truncate(GC_MEMBERS_MAX);
            pause.members.shrink_to_fit();
        }
        if self.reports.insert(cx, from, report, repeat_ms(cx)) {
            self.publish(cx);
        }
    }

    pub fn reports(&self) -> BTreeMap<NodeId, Arc<RiskReport>> {
        self.reports.snapshot()
    }

    pub fn next_deadline(&self) -> Option<Tick> {
        [self.report_at, self.greet_at, self.reports.next_expiry()].into_iter().flatten().min()
    }

    pub fn on_timeout(&mut self, cx: &mut Context, peers: &Peers) {
        if self.report_at.is_some_and(|at| at <= cx.now) {
            self.report_at = (self.own != RiskReport::default()).then(|| cx.now.plus_ms(repeat_ms(cx)));
            self.not_before = cx.now.plus_ms(interval_ms(cx));
            self.send(cx, peers, |_| true);
            self.on_notice(cx, cx.local.id, self.own.clone());
        }
        if self.greet_at.take_if(|at| *at <= cx.now).is_some() {
            let returned = core::mem::take(&mut self.returned);
            self.send(cx, peers, |node| returned.contains(node));
        }
        if self.reports.expire(cx.now) {
            self.publish(cx);
        }
    }

    /// Returns whether the disk has changed by enough to be reported.
    fn update_disk(&mut self) -> bool {
        let stored_bytes: u64 = self.stored_bytes.values().sum();
        let reported = self.own.disk.map(|disk| disk.stored_bytes);
        let is_close = |reported: &u64| reported.abs_diff(stored_bytes) <= reported / STORED_BYTES_DIVISOR;
        let disk = DiskUsage {
            stored_bytes: reported.filter(is_close).unwrap_or(stored_bytes),
            free_bytes: if self.space.level == SpaceLevel::Enough { self.space.free_bytes } else { 0 },
        };
        let is_measured = self.space != DiskSpace::default();
        update(&mut self.own.disk, is_measured.then_some(disk))
    }

    fn report_soon(&mut self, cx: &Context) {
        let soon = cx.now.plus_ms(FIRST_REPORT_MS).max(self.not_before);
        self.report_at = Some(self.report_at.map_or(soon, |at| at.min(soon)));
    }

    fn send(&self, cx: &mut Context, peers: &Peers, is_recipient: impl Fn(&NodeId) -> bool) {
        cx.notify_members(peers, is_recipient, &SyncReply::Risks(Box::new(self.own.clone())));
    }

    fn publish(&self, cx: &mut Context) {
        cx.out.publish(Fact::RisksChanged(Arc::new(self.reports.snapshot())));
    }
}

/// Stores `value`, and returns whether it differs from the previous one.
fn update<T: PartialEq>(field: &mut T, value: T) -> bool {
    let is_changed = *field != value;
    *field = value;
    is_changed
}

pub(super) fn repeat_ms(cx: &Context) -> u64 {
    REPEAT_INTERVALS * interval_ms(cx)
}
