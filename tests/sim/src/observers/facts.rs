//! Observes the facts that actors publish.

use super::types::writers;
use super::{View, merkle};
use crate::actor::MEMBERSHIP;
use crate::invariants::{
    access_is_enforced, groups_have_one_position, maintenance_is_respected, moves_keep_acked_writes,
    one_record_per_version, protocol_version_is_respected, removals_keep_acked_writes,
    removed_nodes_stay_out, stale_directories_are_detected, voters_can_vote, withdrawn_nodes_stay_out,
};
use crate::node::{Node, Presence};
use crate::oracle::Oracle;
use crate::recorder::{Invariant, Recorder, Situation};
use anser_machine::{ClockOffsets, DirectoryTrust, Fact};
use anser_model::RingVersion;
use anser_model::ring::{HeldRemoval, MemberState, Record, RosterEntry};
use anser_proto::Version;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::join::JoinStatus;
use std::sync::Arc;

/// Observes a published fact.
pub(crate) fn observe(view: &mut View<'_>, n: usize, fact: &Fact) {
    writers::observe_loss_report(view.oracle, n, fact);
    match fact {
        Fact::PeersChanged(peers) => {
            if peers.values().any(|peer| peer.state == PeerState::Dead) {
                view.recorder.sometimes(Situation::PeerDead);
            }
            view.recorder.log(|| {
                let seen = peers
                    .iter()
                    .map(|(id, peer)| format!("{} {} {}", id.short(), peer.state.name(), peer.incarnation));
                format!("node {n} sees peers {:?}", seen.collect::<Vec<_>>())
            });
        }
        Fact::StutteringChanged(nodes) => {
            view.recorder.sometimes_if(Situation::StutterReported, !nodes.is_empty());
            view.recorder.log(|| format!("node {n} sees {} stuttering members", nodes.len()));
        }
        Fact::ShardChanged { shard, serving } => {
            view.recorder.log(|| format!("node {n} shard {shard} serves: {serving}"));
            if *serving {
                merkle::check_shard_trees(view, n, *shard);
            }
        }
        Fact::DirectoryChecked(trust) => follow_directory(view, n, *trust),
        Fact::RemovalsHeld(held) => held.iter().for_each(|held| observe_held_removal(view, n, held)),
        Fact::ClusterProtocol(version) => observe_adoption(view, n, *version),
        Fact::ReportedProtocol(version) => observe_reported_protocol(view, n, *version),
        Fact::ClocksCompared(clocks) => observe_clocks(view.recorder, n, clocks),
        Fact::JoinAnswered(Some(JoinStatus::Refused(_))) => {
            view.oracle.attrition.pending.remove(&n);
        }
        Fact::JoinAnswered(Some(_)) => {
            view.oracle.attrition.pending.insert(n, view.nodes[n].hosts[MEMBERSHIP].generation);
        }
        Fact::RingAdopted(record) => {
            let result = withdrawn_nodes_stay_out::check_adoption(view.oracle, &view.nodes[n]);
            view.recorder.verify(Invariant::WithdrawnNodesStayOut, result);
            let result = one_record_per_version::check(&mut view.oracle.rings, record);
            view.recorder.verify(Invariant::OneRecordPerVersion, result);
            let founders = &view.oracle.initial;
            let has_moved = |entry: &RosterEntry| {
                founders.entry(&entry.member.node).is_some_and(|founder| founder.member != entry.member)
            };
            view.recorder.sometimes_if(Situation::Rejoined, record.roster.iter().any(has_moved));
            if record.roster.iter().any(|entry| entry.state == MemberState::Replaced) {
                view.recorder.sometimes(Situation::Replaced);
            }
            if record.roster.iter().any(|entry| founders.entry(&entry.member.node).is_none()) {
                view.recorder.sometimes(Situation::NodeJoined);
            }
            if record.ring_version > view.oracle.newest.ring_version {
                follow_replica_sets(view, record);
            }
            view.recorder.verify(Invariant::AccessIsEnforced, access_is_enforced::check_record(record));
        }
        _ => {}
    }
}

/// Observes the first adoption of a new ring record, which may change replica sets.
fn follow_replica_sets(view: &mut View<'_>, record: &Arc<Record>) {
    let result = voters_can_vote::check(&view.oracle.newest, record, view.nodes);
    view.recorder.verify(Invariant::VotersCanVote, result);
    if view.profile.has_groups {
        let result = groups_have_one_position::check(view.oracle, record);
        view.recorder.verify(Invariant::GroupsHaveOnePosition, result);
    }
    view.recorder.sometimes_if(Situation::MoveBegan, !record.moves.is_empty());
    let before = &view.oracle.newest;
    if record.roster.iter().any(|entry| before.entry(&entry.member.node).is_none()) {
        let has_replaced = record.replaced_members().count() > before.replaced_members().count();
        view.recorder.sometimes_if(Situation::JoinedByPolicy, view.profile.is_unattended);
        view.recorder.sometimes_if(Situation::Succeeded, has_replaced);
    }
    view.recorder.log(|| view.oracle.summarize(record));
    check_automatic_removals(view, record);
    check_maintenance(view, record);
    for slot in view.oracle.follow(record) {
        view.recorder.sometimes(Situation::ReplicaSetChanged);
        view.recorder.log(|| format!("key {slot} is on nodes {:?}", view.oracle.slots[slot].nodes));
        view.recorder
            .verify(Invariant::MovesKeepAckedWrites, moves_keep_acked_writes::check(view.oracle, slot));
        view.oracle.rebase_guarantees(slot);
    }
}

/// Checks the members that `record` removes although no operator has asked for that.
fn check_automatic_removals(view: &mut View<'_>, record: &Record) {
    let before = &view.oracle.newest;
    if record.changes != before.changes {
        return;
    }
    for node in before.outgoing_members().filter(|node| record.entry(node).is_none()) {
        let removed = view.oracle.node(&node);
        let is_cut_off = view.oracle.attrition.cut_off.contains(&removed)
            && view.nodes[removed].presence != Presence::Gone;
        view.recorder.sometimes_if(Situation::RemovedWhileCutOff, is_cut_off);
        let is_repeated = before.removed.len() > usize::from(view.oracle.attrition.withdrawn.is_some());
        view.recorder.sometimes_if(Situation::RemovedAgain, view.profile.is_unattended && is_repeated);
        let is_dc_down =
            |entry: &RosterEntry| view.nodes.iter().all(|other| other.entry.dc != entry.dc || !other.up);
        let has_left = before.entry(&node).is_some_and(|entry| entry.state == MemberState::Leaving);
        let is_outage = record.roster.iter().any(is_dc_down);
        view.recorder.sometimes_if(Situation::LeftInOutage, has_left && is_outage);
        let result = removals_keep_acked_writes::check(view.oracle, record, removed);
        view.recorder.verify(Invariant::RemovalsKeepAckedWrites, result);
    }
}

/// Checks a new record against the maintenance that operators have requested.
fn check_maintenance(view: &mut View<'_>, record: &Record) {
    let is_dead_member = |node: &Node| node.presence == Presence::Gone && record.entry(&node.id()).is_some();
    let has_dead_member = view.nodes.iter().any(is_dead_member);
    view.recorder.sometimes_if(Situation::DeadInMaintenance, record.maintenance.is_some() && has_dead_member);
    let result = maintenance_is_respected::check(view.oracle, record, view.recorder.now());
    view.recorder.verify(Invariant::MaintenanceIsRespected, result);
}

/// Observes the alert of node `n` that a member is not removed.
fn observe_held_removal(view: &mut View<'_>, n: usize, held: &HeldRemoval) {
    view.recorder.log(|| format!("node {n} warns: {held}"));
    let Some(member) = view.nodes.iter().position(|node| node.entry.name == held.member) else { return };
    view.oracle.attrition.alerted.insert(member);
    let oracle = &*view.oracle;
    let stays = |other: usize| oracle.is_member(other) && !oracle.newest.is_excluded(&oracle.ids[other]);
    let has_last_copy = removals_keep_acked_writes::last_copy(oracle, member, stays).is_some();
    view.recorder.sometimes_if(Situation::LastCopyKept, has_last_copy);
}

/// Observes a node's verdict on its own directory.
fn follow_directory(view: &mut View<'_>, n: usize, trust: DirectoryTrust) {
    view.recorder.log(|| format!("node {n} classifies its directory as {trust:?}"));
    let result = stale_directories_are_detected::check_trust(view.nodes[n].is_stale, trust);
    view.recorder.verify(Invariant::StaleDirectoriesAreDetected, result);
    let has_withdrawn =
        view.oracle.attrition.early_leaver == Some(n) && view.nodes[n].ring_version == RingVersion(0);
    if trust == DirectoryTrust::Removed && !has_withdrawn {
        view.recorder.sometimes(Situation::NodeRemoved);
        let result = removed_nodes_stay_out::check_report(&view.oracle.newest, &view.nodes[n].id());
        view.recorder.verify(Invariant::RemovedNodesStayOut, result);
    }
}

/// Observes the correction that a node has computed from its peers' clocks.
fn observe_clocks(recorder: &mut Recorder, n: usize, clocks: &ClockOffsets) {
    recorder.log(|| format!("node {n} compared clocks: {clocks:?}"));
    recorder.sometimes_if(Situation::ClockCorrected, clocks.correction.offset_ms != 0);
}

/// Checks a node's adoption of a cluster protocol version: no member may run an older one.
fn observe_adoption(view: &mut View<'_>, n: usize, version: Version) {
    view.recorder.log(|| format!("node {n} adopts cluster protocol version {version}"));
    view.recorder.sometimes(Situation::Upgraded);
    let durable = view.nodes[n].disk.min_version() >= version;
    check_protocol(view, version, durable);
}

/// The node that has reported the version may have lost its disk since.
fn observe_reported_protocol(view: &mut View<'_>, n: usize, version: Version) {
    view.oracle.reported_protocols.insert((n, view.nodes[n].boot), version);
    check_protocol(view, version, true);
}

fn check_protocol(view: &mut View<'_>, version: Version, durable: bool) {
    let oldest =
        view.oracle.members().into_iter().map(|n| view.nodes[n].protocol).min().unwrap_or(Version::OLDEST);
    let result = protocol_version_is_respected::check_adoption(version, oldest, durable);
    view.recorder.verify(Invariant::ProtocolVersionIsRespected, result);
}

pub(crate) fn all_have_adopted(oracle: &Oracle, nodes: &[Node], version: Version) -> bool {
    oracle.members().into_iter().all(|n| nodes[n].disk.min_version() >= version)
}
