//! Follows the holes that shards open and close, and checks them against the simulated disk.
//!
//! A shard's report only says *when* it stops trusting a block. The keys that this costs are looked up on the
//! disk, and so is the result of the repair.

use super::types::writers;
use super::{View, merkle};
use crate::actor::SHARDS;
use crate::disk::{BadBlocks, Disk, FIRST_SHARD, Found, has_key};
use crate::invariants::{
    holes_are_silent, losses_have_a_cause, rebuilds_keep_acked_writes, tables_match_the_log,
};
use crate::recorder::{Invariant, Situation};
use anser_machine::{DamagedTable, HoleMask};
use anser_model::{KeyState, PartitionId};
use anser_proto::replicate::{KeySet, KeySpan, PageKey, ReadHole, ReplicaReply, ReplicaRequest};
use anser_proto::{Address, Body, Envelope, OpId, Refusal};
use anser_storage::StoreKey;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// What a serving shard reports about its corruption.
#[derive(Debug, Default, PartialEq, Eq)]
struct Report {
    holes: Vec<(KeySpan, KeySet)>,
    damaged: Vec<DamagedTable>,
    masks: Vec<HoleMask>,
    /// Whether it has found damage whose holes are not open yet.
    is_opening: bool,
}

impl Report {
    fn refuses(&self, key: &Bytes) -> bool {
        self.holes.iter().any(|(span, keys)| has_key(span, keys, key))
    }

    fn find(&self, disk: &Disk, shard: u32, key: &Bytes) -> Found {
        disk.find_masked(shard, key, &self.damaged, &self.masks, BadBlocks::ReadUnlessMasked)
    }
}

/// A request that a hole must not answer.
#[derive(Debug)]
enum Asked {
    Key(usize),
    /// A page of these store keys of a partition.
    Page(PartitionId, Range<Bytes>),
    Hole(Box<ReadHole>),
}

/// The observer's own state.
#[derive(Debug, Default)]
pub(crate) struct Holes {
    /// By node and shard, for the shards that serve.
    reports: BTreeMap<(usize, u32), Report>,
    /// The SSTables that a shard has found damaged while it did not serve. A compaction may replace them
    /// before its next report, which then has only their holes.
    unreported: BTreeMap<(usize, u32), Vec<DamagedTable>>,
    /// The shards that have finished a repair in their current step.
    repaired: BTreeSet<(usize, u32)>,
    /// By the replica's node, the requester and its operation ID.
    asked: BTreeMap<(usize, Address, OpId), Asked>,
}

impl Holes {
    /// Observes a shard that starts or stops serving. Its holes are unknown while it recovers.
    pub fn observe_serving(&mut self, view: &mut View<'_>, n: usize, shard: u32, is_serving: bool) {
        if !is_serving {
            self.reports.remove(&(n, shard));
        } else if let Some(report) = report_of(view, n, shard) {
            // A hole may hide the states that an undone drop brings back.
            merkle::find_undropped(view, n, shard);
            follow_log_loss(view, n, shard, &report);
            let mut causes = self.unreported.remove(&(n, shard)).unwrap_or_default();
            causes.extend_from_slice(&report.damaged);
            if report != Report::default() || view.oracle.holes[n].shards.contains_key(&shard) {
                follow(view, n, shard, &report, &causes);
            }
            self.reports.insert((n, shard), report);
        }
    }

    /// Observes a shard after a step, before the effects of that step.
    pub fn observe_step(&mut self, view: &mut View<'_>, n: usize, shard: u32) {
        let Some(before) = self.reports.get_mut(&(n, shard)) else {
            return self.remember_damage(view, n, shard);
        };
        let Some(report) = report_of(view, n, shard).filter(|report| report != before) else { return };
        if report.damaged.len() < before.damaged.len() {
            self.repaired.insert((n, shard));
        }
        // A hole that is filled in part is not new.
        let is_known = |span: &KeySpan, keys: &KeySet| {
            before.holes.iter().any(|(old_span, old_keys)| old_span == span && keys.is_subset(old_keys))
        };
        let opened = report.holes.iter().filter(|(span, keys)| !is_known(span, keys));
        let mut partitions: BTreeSet<PartitionId> = opened.map(|(span, _)| span.partition).collect();
        // A hole whose keys are all superseded may differ from an earlier one only in its SSTable.
        for mask in &report.masks {
            if !before.masks.iter().any(|old| old.sstable == mask.sstable && old.span == mask.span) {
                partitions.insert(mask.span.partition);
            }
        }
        writers::observe_holes(view.oracle, n, &partitions);
        follow(view, n, shard, &report, &report.damaged);
        *before = report;
    }

    fn remember_damage(&mut self, view: &View<'_>, n: usize, shard: u32) {
        let Some(report) = report_of(view, n, shard) else { return };
        let known = self.unreported.entry((n, shard)).or_default();
        for table in report.damaged {
            if !known.contains(&table) {
                known.push(table);
            }
        }
    }

    /// Checks a shard after the effects of a step, if that has ended the repair of an SSTable.
    pub fn check_repair(&mut self, view: &mut View<'_>, n: usize, shard: u32) {
        if !self.repaired.remove(&(n, shard)) {
            return;
        }
        view.recorder.sometimes(Situation::TableRepaired);
        let Some(report) = self.reports.get(&(n, shard)) else { return };
        let disk = &view.nodes[n].disk;
        let is_replica = |slot: &usize| view.oracle.slots[*slot].nodes.contains(&n);
        for slot in slots_of(view, shard).into_iter().filter(is_replica) {
            let key = &view.oracle.slots[slot].store_key;
            // A state that was given up may remain in another bad block, which no lookup reads.
            let found = if *view.oracle.stores[n].durable(slot) == KeyState::default() {
                disk.find_masked(shard, key, &report.damaged, &report.masks, BadBlocks::Skipped)
            } else {
                report.find(disk, shard, key)
            };
            let result = tables_match_the_log::check(view.oracle, n, slot, disk.flushed(shard), &found);
            view.recorder.verify(Invariant::TablesMatchTheLog, result);
        }
        merkle::check_shard_trees(view, n, shard);
    }

    /// Observes a request to a node that has holes.
    pub fn observe_request(&mut self, view: &View<'_>, n: usize, envelope: &Envelope) {
        let Body::Replicate(request) = &envelope.body else { return };
        let asked = match request {
            // Tombstone GC reads the keys of its own shard that lie outside the holes.
            ReplicaRequest::ReadPage { .. } | ReplicaRequest::ReadSpan { .. }
                if envelope.from == envelope.to =>
            {
                None
            }
            ReplicaRequest::ReadState { place, key, .. }
            | ReplicaRequest::MintVersion { place, key, .. }
            | ReplicaRequest::MintRemote { place, key, .. } => {
                view.oracle.find_slot(place.keyspace, key).map(Asked::Key)
            }
            ReplicaRequest::Register(request) => {
                view.oracle.find_slot(request.place.keyspace, &request.key).map(Asked::Key)
            }
            ReplicaRequest::AdoptMint(request) => {
                view.oracle.find_slot(request.place.keyspace, &request.key).map(Asked::Key)
            }
            ReplicaRequest::ApplyCommands(request) => {
                view.oracle.find_slot(request.place.keyspace, &request.key).map(Asked::Key)
            }
            ReplicaRequest::ReadPage { partition, after, .. } => {
                let [from, to] =
                    [partition.0, partition.0 + 1].map(|at| Bytes::from(at.to_be_bytes().to_vec()));
                let from = after.as_ref().map_or(from, |after| behind(view, *partition, after));
                Some(Asked::Page(*partition, from..to))
            }
            ReplicaRequest::ReadSpan { span, .. } => {
                Some(Asked::Page(span.partition, span.from.clone()..span.to.clone()))
            }
            ReplicaRequest::ReadHole(read) if !read.is_loss_accepted => Some(Asked::Hole(read.clone())),
            _ => None,
        };
        self.asked.extend(asked.map(|asked| ((n, envelope.from, envelope.op), asked)));
    }

    /// Checks a replica's reply to such a request.
    pub(super) fn observe_reply(&mut self, view: &mut View<'_>, n: usize, envelope: &Envelope) {
        if self.asked.is_empty() || envelope.body.is_request() {
            return;
        }
        let asked = self.asked.remove(&(n, envelope.to, envelope.op));
        let result = match (asked, &envelope.body) {
            (Some(Asked::Key(slot)), Body::Refused(Refusal::Lost)) if view.profile.has_log_damage() => {
                let result = losses_have_a_cause::check_refusal(view.oracle, n, slot);
                return view.recorder.verify(Invariant::LossesHaveACause, result);
            }
            (Some(Asked::Key(slot)), reply) => holes_are_silent::check_reply(view.oracle, n, slot, reply),
            (Some(Asked::Page(partition, keys)), Body::Replicated(ReplicaReply::Page { entries, more })) => {
                let last = if *more { entries.last() } else { None };
                let end = last.map_or(keys.end, |last| behind(view, partition, &last.place));
                holes_are_silent::check_page(view.oracle, n, &(keys.start..end))
            }
            (Some(Asked::Page(..)), Body::Replicated(ReplicaReply::PartialPage { .. })) => {
                return view.recorder.sometimes(Situation::SourceHadHole);
            }
            (Some(Asked::Hole(read)), Body::Replicated(ReplicaReply::HolePage(page))) => {
                view.recorder.sometimes_if(Situation::SourceHadHole, !page.lacking.is_empty());
                let KeySpan { partition, from, to } = read.span.clone();
                let end = page.more.as_ref().map_or(to, |last| behind(view, partition, last));
                holes_are_silent::check_hole_page(view.oracle, n, &(from..end), &read.keys, page)
            }
            _ => return,
        };
        view.recorder.verify(Invariant::HolesAreSilent, result);
    }

    /// Forgets the shards and requests of a process that has exited.
    pub(super) fn forget(&mut self, n: usize) {
        self.reports.retain(|(node, _), _| *node != n);
        self.asked.retain(|(node, ..), _| *node != n);
    }
}

/// The bound behind a key of a partition. The key of a placeholder entry may hash to another partition.
fn behind(view: &View<'_>, partition: PartitionId, key: &PageKey) -> Bytes {
    let hashed = StoreKey::of(&view.oracle.newest, key.keyspace, &key.key).behind();
    [&partition.0.to_be_bytes()[..], &hashed[size_of::<PartitionId>()..]].concat().into()
}

fn slots_of(view: &View<'_>, shard: u32) -> Vec<usize> {
    let slots = 0..view.oracle.slots.len();
    slots.filter(|slot| view.oracle.slots[*slot].shard(SHARDS) == shard as usize).collect()
}

fn report_of(view: &View<'_>, n: usize, shard: u32) -> Option<Report> {
    let machine = view.nodes[n].replica(FIRST_SHARD + shard as usize)?;
    Some(Report {
        holes: machine.holes().map(|(span, keys)| (span.clone(), keys.clone())).collect(),
        damaged: machine.damaged_tables().to_vec(),
        masks: machine.masks().to_vec(),
        is_opening: machine.is_opening_holes(),
    })
}

/// Gives up the keys that a shard has lost with its log. It starts to serve, so they must lie in its holes.
fn follow_log_loss(view: &mut View<'_>, n: usize, shard: u32, report: &Report) {
    let Some(loss) = view.oracle.holes[n].log_losses.remove(&shard) else { return };
    view.recorder.sometimes(if loss.has_unknown_keys {
        Situation::UnknownLogKeysLost
    } else {
        Situation::LogRecordLost
    });
    view.recorder.sometimes_if(Situation::LogLossBesideDownPeer, view.nodes.iter().any(|node| !node.up));
    for slot in slots_of(view, shard) {
        let key = view.oracle.slots[slot].store_key.clone();
        if !loss.has_unknown_keys && !loss.names(&key) {
            continue;
        }
        view.recorder.log(|| format!("node {n} loses key {slot} with its log"));
        view.oracle.lose_with_log(n, slot);
        if report.refuses(&key) {
            view.oracle.holes[n].slots.insert(slot);
        }
        let result = holes_are_silent::check_lost_record(view.oracle, n, slot, report.refuses(&key));
        view.recorder.verify(Invariant::HolesAreSilent, result);
    }
}

/// Updates the oracle from a shard's new report. The damage in `causes` must explain its new holes.
fn follow(view: &mut View<'_>, n: usize, shard: u32, report: &Report, causes: &[DamagedTable]) {
    view.recorder.log(|| format!("node {n} shard {shard} reports {report:?}"));
    let disk = &view.nodes[n].disk;
    let bad = disk.blocks_of(&report.damaged);
    // Other profiles also report I/O errors, and corruption that they only pretend.
    let is_damage_real = view.profile.is_unattended || view.profile.has_log_damage();
    if is_damage_real {
        view.recorder.verify(Invariant::LossesHaveACause, losses_have_a_cause::check_blocks(disk, &bad));
    }
    for slot in slots_of(view, shard) {
        let key = view.oracle.slots[slot].store_key.clone();
        match report.find(disk, shard, &key) {
            Found::Spoiled if view.oracle.hide(n, slot, disk.flushed(shard)) => {
                view.recorder.sometimes(Situation::StateHidden);
                view.recorder.log(|| format!("node {n} loses its state of key {slot}"));
            }
            Found::Spoiled => {}
            Found::Nothing => view.oracle.reveal(n, slot, &KeyState::default()),
            Found::State(state) => {
                view.oracle.reveal(n, slot, &KeyState::decode(&state).expect("a valid state"))
            }
        }
        let is_in_hole = report.refuses(&key);
        if is_in_hole && view.oracle.holes[n].slots.insert(slot) {
            let result = losses_have_a_cause::check_key(disk, causes, &key, is_damage_real);
            view.recorder.verify(Invariant::LossesHaveACause, result);
        } else if !is_in_hole && view.oracle.holes[n].slots.contains(&slot) {
            view.recorder.sometimes(Situation::HoleFilled);
            let unknown = view.oracle.filled(n, slot);
            let result = rebuilds_keep_acked_writes::check(view.oracle, &unknown);
            view.recorder.verify(Invariant::RebuildsKeepAckedWrites, result);
        }
    }
    let open = report.holes.iter().filter(|(_, keys)| !keys.is_empty());
    match *report == Report::default() {
        true => view.oracle.holes[n].shards.remove(&shard),
        false => view.oracle.holes[n].shards.insert(shard, open.cloned().collect()),
    };
}
