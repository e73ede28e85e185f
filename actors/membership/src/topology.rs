//! Drives rebalancing, automatic joining, decommissioning, and the replacement and removal of dead members.
//!
//! Each member reports the progress of its transfers to the *driver*, which is the first voter that is not
//! dead. The driver derives the next ring record from these reports, and `consensus` proposes it. The record
//! itself decides which replica moves next. Nothing here is persistent: members repeat their reports, so a
//! new driver soon catches up.
//!
//! A node joins in these steps:
//!
//! 1. An operator requests the change, or the driver admits the node under a join policy (`admission`).
//! 2. The voters decide a record with the new member and a target placement. No data has moved yet.
//! 3. The driver proposes a record that starts some moves towards the target.
//! 4. The new member's shards fetch their partitions, and it reports the complete moves (`MoveReport`).
//! 5. The driver proposes a record that commits these moves, and starts further ones. Steps 4 and 5 repeat
//!    until the placement equals the target.
//!
//! A decommission has the same steps. A last record removes the member once it reports that it holds neither
//! replicas nor hints (`ReadyToLeave`).
//!
//! Invariant (I-15): a move completes only after its receiver has reported, under the current record, that
//! it holds all required data.

mod admission;
mod confirmations;
mod cooldown;
mod downtime;
mod maintenance;
mod replacements;
mod shards;

#[cfg(test)]
pub(crate) use admission::APPLICANTS_MAX;
pub(crate) use admission::ApplicantIntent;
pub(crate) use shards::LocalShards;

use crate::context::{Context, ReplyTo, Timer, earliest};
use crate::swim::PeerTable;
use admission::{JoinAdmission, Members};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_model::ring::{
    HeldHealing, HeldRemoval, MaintenanceWindow, MemberState, Move, MoveProgress, Record, RosterEntry,
};
use anser_model::{Member, NodeId, RingVersion};
use anser_proto::Tick;
use anser_proto::quorum::gossip::Gossip;
use anser_proto::quorum::join::JoinRequest;
use anser_proto::quorum::sync::MemberCondition;
use anser_proto::risk::{ComingRemoval, RiskReport};
use confirmations::PendingConfirmations;
use cooldown::Cooldown;
use downtime::Downtime;
use maintenance::Countdown;
use shards::MoveReport;

/// The interval at which a report is repeated, because the driver may have restarted or changed.
const REPORT_INTERVAL_MS: u64 = 500;
/// The minimum interval between proposals, so that each record completes many moves.
const PROPOSAL_GAP_MS: u64 = 100;
/// The same with several data centres. Each record crosses the WAN once per remote member, and a report is
/// obsolete if the next record overtakes it, so the gap must be well above the round-trip time.
const WAN_PROPOSAL_GAP_MS: u64 = 600;
/// The gap grows with the cluster, because every member must decode and save each record, whose size also
/// grows.
const PROPOSAL_GAP_MS_PER_MEMBER: u64 = 2;

/// The member states that occur in one record. Cached, because they are needed for every event.
#[derive(Clone, Copy, Debug, Default)]
struct RosterStates {
    version: RingVersion,
    has_leaving: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Topology {
    downtime: Downtime,
    admission: JoinAdmission,
    confirmations: PendingConfirmations,
    states: RosterStates,
    countdown: Countdown,
    /// This node's last report, and the driver that it went to.
    last_report: Option<(MoveReport, NodeId)>,
    report_at: Option<Tick>,
    /// The earliest time of the next proposal; `None` unless this node is the driver.
    propose_at: Option<Tick>,
    /// The last report of each member.
    reports: BTreeMap<NodeId, MoveReport>,
    /// Leaving members that hold no data, with the ring version at which they reported that.
    drained: BTreeMap<NodeId, RingVersion>,
    cooldowns: BTreeMap<NodeId, Cooldown>,
}

impl Topology {
    pub fn on_peers_changed(&mut self) {
        self.downtime.on_peers_changed();
    }

    pub fn on_held_healing(&mut self, held: Arc<[HeldHealing]>) {
        self.downtime.on_published(held);
    }

    pub fn on_held_removals(&mut self, held: Arc<[HeldRemoval]>) {
        self.downtime.on_removals_published(held);
    }

    /// Records that a member has completed the full handoff that `asked_at` asked for. It may be this node.
    pub fn on_handed_off(&mut self, cx: &Context, member: Member, asked_at: RingVersion) {
        self.confirmations.insert(member, asked_at);
        if member.node == cx.me() {
            self.report_at = None;
        }
    }

    /// The members that will be removed unless they return, for an operator.
    pub fn coming_removals(&self, cx: &Context, peers: &PeerTable, record: &Record) -> Vec<ComingRemoval> {
        let paused_ms = self.maintenance(cx).map_or(0, |window| window.left_ms);
        let mut removals = self.downtime.coming_removals(cx, peers, record);
        for removal in &mut removals {
            removal.due_in_ms = removal.due_in_ms.max(paused_ms);
        }
        removals
    }

    /// The maintenance window, counted down to the present.
    pub fn maintenance(&self, cx: &Context) -> Option<MaintenanceWindow> {
        self.countdown.remaining(cx)
    }

    /// Learns which members report a full disk.
    pub fn on_conditions(&mut self, conditions: &BTreeMap<NodeId, Arc<MemberCondition>>) {
        let full = conditions.iter().filter(|(_, condition)| condition.is_disk_full);
        self.downtime.on_full_disks(full.map(|(node, _)| *node).collect());
    }

    /// Learns the members' disk space.
    pub fn on_risks(&mut self, reports: &BTreeMap<NodeId, Arc<RiskReport>>) {
        self.downtime
            .on_disks(reports.iter().filter_map(|(node, report)| Some((*node, report.disk?))).collect());
    }

    /// Finds the dead members that are due for replacement or removal, and the nodes that may join. Precedes
    /// [`Self::report`].
    pub fn review(&mut self, cx: &mut Context, peers: &PeerTable) {
        self.downtime.review(cx, peers);
        if let Some(record) = cx.record() {
            self.confirmations.follow(cx.now, &record);
            self.countdown.follow(cx.now, &record);
        }
        self.admission.review(cx);
    }

    /// Answers a non-member that asks to join, or withdraws.
    pub fn on_join_request(
        &mut self,
        cx: &mut Context,
        peers: &PeerTable,
        from: ReplyTo,
        request: JoinRequest,
        intent: ApplicantIntent,
    ) {
        let Some(record) = cx.record() else { return };
        let JoinRequest { name, directory, dc, zone, weight } = request;
        let member = Member { node: from.node(), folder: directory };
        let entry = RosterEntry { member, name, dc, zone, weight, state: MemberState::Serving };
        let members = Members { record: &record, peers, downtime: &self.downtime };
        let driver = first_live_voter(&record, peers);
        if let Some(reply) = self.admission.on_request(cx, &members, driver, entry, intent) {
            cx.reply(from, Gossip::JoinReply(reply));
        }
    }

    /// Records a member's progress, given as indexes into the moves of the record `version`.
    pub fn on_report(&mut self, node: NodeId, version: RingVersion, complete: Vec<u16>, failed: Vec<u16>) {
        self.reports.insert(node, MoveReport { version, complete, failed });
    }

    pub fn on_drained(&mut self, node: NodeId, version: RingVersion) {
        self.drained.insert(node, version);
    }

    /// Reports this node's progress to the driver, if it has changed or is due again.
    ///
    /// Returns true if this node is the driver and may propose now. The caller then runs the proposer, and
    /// calls [`Self::defer_proposal`].
    pub fn report(&mut self, cx: &mut Context, peers: &PeerTable, shards: &LocalShards) -> bool {
        let Some(record) = cx.record().filter(|record| self.is_changing(record)) else {
            // The ring is at rest, so the reports, cooldowns and timers of the last change are discarded.
            let downtime = core::mem::take(&mut self.downtime);
            let admission = core::mem::take(&mut self.admission);
            *self = Topology {
                downtime,
                admission,
                states: self.states,
                countdown: self.countdown,
                ..Topology::default()
            };
            return false;
        };
        let Some(driver) = first_live_voter(&record, peers) else {
            self.report_at = None;
            self.propose_at = None;
            return false;
        };
        let is_driver = driver == cx.me();
        let report = (shards.move_report(&record), driver);
        if self.report_at.is_none_or(|at| at <= cx.now) || self.last_report.as_ref() != Some(&report) {
            self.confirmations.send_own(cx, driver);
            let MoveReport { version, complete, failed } = report.0.clone();
            self.last_report = Some(report);
            self.report_at = Some(cx.now.plus_ms(REPORT_INTERVAL_MS));
            match shards.is_drained(cx, &record) {
                true if is_driver => self.on_drained(driver, version),
                true => cx.send(driver, Gossip::ReadyToLeave { ring_version: version }),
                false => {}
            }
            if is_driver {
                self.on_report(driver, version, complete, failed);
            } else if !complete.is_empty() || !failed.is_empty() {
                cx.send(
                    driver,
                    Gossip::MoveReport {
                        ring_version: version,
                        complete_moves: complete,
                        failed_moves: failed,
                    },
                );
            }
        }
        if !is_driver {
            self.propose_at = None;
        }
        is_driver && self.propose_at.is_none_or(|at| at <= cx.now)
    }

    /// Whether this node is the driver, and has collected reports for a full interval.
    pub fn is_proposal_due(&self, now: Tick) -> bool {
        self.propose_at.is_some_and(|at| at <= now)
    }

    pub fn defer_proposal(&mut self, cx: &Context) {
        let spans_dcs = |record: &Record| record.roster.iter().any(|entry| entry.dc != cx.local.config.dc);
        let is_wan = cx.record().is_some_and(|record| spans_dcs(&record));
        let members = cx.record().map_or(0, |record| record.roster.len() as u64);
        let gap_ms = if is_wan { WAN_PROPOSAL_GAP_MS } else { PROPOSAL_GAP_MS };
        self.propose_at = Some(cx.now.plus_ms(gap_ms.max(members * PROPOSAL_GAP_MS_PER_MEMBER)));
    }

    /// The record that follows `base`, if a member's state changes, nodes join, a move starts or ends, a
    /// member is excluded or has confirmed, or a drained or long-replaced member can be removed, or the
    /// maintenance window is counted down.
    pub fn next_record(&self, cx: &Context, peers: &PeerTable, base: &Record) -> Option<Record> {
        let delays_moves = self.confirmations.delays_moves(cx.now, peers, base);
        let can_receive = |member: &Member| {
            !delays_moves
                && peers.is_alive(&member.node)
                && self.cooldowns.get(&member.node).is_none_or(|cooldown| cooldown.is_over(cx.now))
        };
        let is_drained = |member: &Member| self.drained.get(&member.node) == Some(&base.ring_version);
        let is_expired = |node: &NodeId| self.downtime.is_expired(cx, peers, base, node);
        let is_silent = |node: &NodeId| !peers.is_up(node);
        let has_confirmed = |member: &Member| self.confirmations.has_confirmed(base, member);
        let members = Members { record: base, peers, downtime: &self.downtime };
        // The first kind of change that is due makes the record. The others wait for a later one.
        base.with_transitions(&self.downtime.plan(cx, peers, base).transitions)
            .or_else(|| self.countdown.next_record(cx.now, base))
            .or_else(|| self.admission.next_record(cx, &members))
            .or_else(|| {
                base.advance_moves(
                    |one| self.progress(peers, base, one),
                    can_receive,
                    |node| peers.is_up(node),
                )
            })
            .or_else(|| base.without_decommissioned(is_drained))
            .or_else(|| base.with_confirmations(is_silent, has_confirmed))
            .or_else(|| base.without_replaced(is_expired, is_silent))
    }

    /// Completes `next`, the successor of `base`: the nodes that join in it replace members that are gone,
    /// and it has the exclusions and the confirmations that are due.
    pub fn complete(&self, cx: &Context, peers: &PeerTable, base: &Record, next: Record) -> Record {
        let mut next = self.downtime.with_successors(cx, peers, base, &next).unwrap_or(next);
        let has_confirmed = |member: &Member| self.confirmations.has_confirmed(base, member);
        next.track_confirmations(base, |node| !peers.is_up(node), has_confirmed);
        next
    }

    /// Starts a cooldown for the target of each failed move. Called when the successor of `base` is proposed.
    pub fn start_cooldowns(&mut self, now: Tick, peers: &PeerTable, base: &Record) {
        for one in &base.moves {
            let Some(Member { node, .. }) = one.joins else { continue };
            let progress = self.progress(peers, base, one);
            let cooldown = self.cooldowns.entry(node).or_default();
            match progress {
                MoveProgress::Failed if peers.is_up(&node) => cooldown.on_failure_reported(now),
                MoveProgress::Failed => cooldown.on_target_down(now),
                MoveProgress::Complete => cooldown.on_move_complete(),
                MoveProgress::InFlight => {}
            }
        }
    }

    pub fn next_timer(&self) -> Option<Timer> {
        earliest([
            (self.report_at, "report transfers"),
            (self.propose_at, "propose moves"),
            (self.downtime.next_deadline(), "replace a dead member"),
            (self.countdown.next_deadline(), "count maintenance down"),
        ])
    }

    fn is_changing(&mut self, record: &Record) -> bool {
        if self.states.version != record.ring_version {
            let has_leaving = record.roster.iter().any(|entry| entry.state == MemberState::Leaving);
            self.states = RosterStates { version: record.ring_version, has_leaving };
        }
        record.target.is_some()
            || self.states.has_leaving
            || self.downtime.has_change()
            || self.countdown.has_change()
            || self.admission.has_change()
            || !self.confirmations.is_empty()
    }

    /// The progress of one of the record's moves, according to the members' reports.
    fn progress(&self, peers: &PeerTable, record: &Record, one: &Move) -> MoveProgress {
        let Some(index) = record.moves.iter().position(|known| known == one) else {
            return MoveProgress::InFlight;
        };
        let reported = |node: &NodeId| {
            // The indexes in a report are valid only for the record under which it was made.
            let report = self.reports.get(node).filter(|report| report.version == record.ring_version);
            report.map_or(MoveProgress::InFlight, |report| report.progress(index))
        };
        match one.joins {
            Some(target) if peers.is_up(&target.node) => reported(&target.node),
            Some(_) => MoveProgress::Failed,
            // The move only removes a replica. A majority of the remaining replicas must hold its data, both
            // overall and in its data centre.
            None if record.is_majority_after(one, |node| reported(node) == MoveProgress::Complete) => {
                MoveProgress::Complete
            }
            None => MoveProgress::InFlight,
        }
    }
}

/// The voter that proposes the records that no operator has requested.
pub(crate) fn first_live_voter(record: &Record, peers: &PeerTable) -> Option<NodeId> {
    record.voters.iter().map(|voter| voter.node).find(|node| peers.is_up(node))
}
