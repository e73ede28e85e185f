//! This node's end of the ring: the newest record that it knows, and its vote on the next one, in one durable cell.
//!
//! Keeps I-13: a step grows only, and a record is durable before it is adopted, used or passed on; so is a vote before it is said.
//! A record of another cluster, or without this cluster's secret, is never taken.
//! Deliberately absent: which ballots are heeded (`voting`), and what is proposed.

use crate::slots::{BadSlot, KeptRing, decode_ring, encode_ring};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use anser_model::ring::{Record, Replicas};
use anser_model::{NodeId, PartitionId, RingVersion};
use anser_proto::gossip::Gossip;
use anser_proto::{Address, OpId, Tick};
use bytes::Bytes;

/// Most records that are looked at in one push.
pub(crate) const RECORDS_PER_PUSH_MAX: usize = 16;
/// At least so long between two pulls.
const PULL_GAP_MS: u64 = 500;
/// Most saves of the cell on their way to the disk; what would need more is as if it had not been heard.
const SAVES_MAX: usize = 32;

/// What to do about a record from elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Nothing: it is known, or older than what is known.
    Nothing,
    /// Make it durable, then use it.
    Adopt,
    /// Of another cluster, or not for this node. Never taken.
    Refuse,
}

/// Judges a record by what this node has. A node takes its own seat whichever data folder it runs with: its copies are
/// refilled if the folder is not the one that the record names.
pub(crate) fn judge(own: Option<&Record>, record: &Record, me: &NodeId, cluster_name: &str) -> Verdict {
    let Some(own) = own else {
        let is_for_me = record.entry(me).is_some() && record.cluster_name == cluster_name;
        return if is_for_me { Verdict::Adopt } else { Verdict::Refuse };
    };
    if record.cluster != own.cluster
        || record.cluster_name != own.cluster_name
        || !record.shares_secret_with(own)
    {
        Verdict::Refuse
    } else if record.step <= own.step {
        Verdict::Nothing
    } else if record.step == own.step.next() && record.prev != own.hash() {
        Verdict::Refuse
    } else {
        Verdict::Adopt
    }
}

/// What follows once the cell is durable.
#[derive(Debug)]
pub(crate) enum Then {
    /// This node is out of its cluster.
    Leave,
    /// A record is in force, which somebody told of.
    Adopt {
        /// The record.
        record: Arc<Record>,
        /// Who is to hear that it was taken.
        teller: Option<NodeId>,
    },
    /// A vote may be said.
    Say {
        /// To whom.
        to: Address,
        /// Of which operation.
        op: OpId,
        /// The vote.
        vote: Gossip,
    },
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct RingKeeper {
    /// The cell, as it is once all saves are done.
    pub cell: KeptRing,
    /// The newest record in it.
    latest: Option<Arc<Record>>,
    /// What is durable: the record in force, and its bytes.
    newest: Option<(Arc<Record>, Bytes)>,
    members: BTreeSet<NodeId>,
    replicas: BTreeMap<NodeId, u32>,
    /// By save, in order.
    saves: VecDeque<Then>,
    pull_after: Tick,
}

impl RingKeeper {
    /// From the slot, at a start.
    pub fn restored(slot: Option<&[u8]>) -> Result<RingKeeper, BadSlot> {
        let cell = slot.map(decode_ring).transpose()?.unwrap_or_default();
        let mut keeper = RingKeeper { cell, ..RingKeeper::default() };
        if let Some(bytes) = keeper.cell.newest.clone() {
            let record = Arc::new(Record::decode(&bytes).map_err(|_| BadSlot)?);
            keeper.latest = Some(Arc::clone(&record));
            keeper.use_record(record, bytes);
        }
        Ok(keeper)
    }

    /// The record in force.
    pub fn newest(&self) -> Option<&Arc<Record>> {
        self.newest.as_ref().map(|(record, _)| record)
    }

    /// The same or, if a later one is on its way to the disk, that: what votes are about.
    pub fn latest(&self) -> Option<&Arc<Record>> {
        self.latest.as_ref()
    }

    /// The first record, encoded; of a node that came to know the ring later, the newest in that form.
    pub fn genesis(&self) -> Option<Bytes> {
        let newest = || self.latest.as_ref().map(|record| record.encode_as_first());
        self.cell.genesis.clone().or_else(newest)
    }

    /// Whether something is on its way to the disk.
    pub fn is_saving(&self) -> bool {
        !self.saves.is_empty()
    }

    /// The step that this node is at; 0 without a record.
    pub fn step(&self) -> RingVersion {
        self.newest().map(|record| record.step).unwrap_or_default()
    }

    /// Whether a node counts: a member by the newest record. None if there is no record to say so.
    pub fn counts(&self, node: &NodeId) -> Option<bool> {
        self.newest.as_ref().map(|_| self.members.contains(node))
    }

    /// Partition replicas that a node holds, summed over the replication profiles in use.
    pub fn replicas_of(&self, node: &NodeId) -> u32 {
        self.replicas.get(node).copied().unwrap_or(0)
    }

    /// Takes a judged record in: the slot's new content, to be saved. The votes on it are over. None if too much is on its way.
    pub fn begin(&mut self, bytes: Bytes, record: Record, teller: Option<NodeId>) -> Option<Bytes> {
        if self.saves.len() >= SAVES_MAX {
            return None;
        }
        let genesis =
            self.cell.genesis.clone().or_else(|| (record.step == RingVersion(1)).then(|| bytes.clone()));
        let removed = self.cell.removed;
        self.cell = KeptRing { genesis, newest: Some(bytes), removed, ..KeptRing::default() };
        let record = Arc::new(record);
        self.latest = Some(Arc::clone(&record));
        self.save(Then::Adopt { record, teller })
    }

    /// The slot's present content, to be saved, and what follows then. None if too much is on its way.
    pub fn save(&mut self, then: Then) -> Option<Bytes> {
        if self.saves.len() >= SAVES_MAX {
            return None;
        }
        self.saves.push_back(then);
        Some(encode_ring(&self.cell))
    }

    /// The first save that was on its way is durable: what follows.
    pub fn saved(&mut self) -> Option<Then> {
        let then = self.saves.pop_front()?;
        if let Then::Adopt { record, .. } = &then {
            self.use_record(Arc::clone(record), record.encode());
        }
        Some(then)
    }

    /// Whether to pull records from somebody at this step now; counts it as done.
    pub fn should_pull(&mut self, step: RingVersion, now: Tick) -> bool {
        let due = step > self.step() && !self.is_saving() && now >= self.pull_after;
        if due {
            self.pull_after = now.plus_ms(PULL_GAP_MS);
        }
        due
    }

    /// The newest record, encoded, if it is after a step.
    pub fn after(&self, have: RingVersion) -> Option<Bytes> {
        self.newest.as_ref().filter(|(record, _)| record.step > have).map(|(_, bytes)| bytes.clone())
    }

    fn use_record(&mut self, record: Arc<Record>, bytes: Bytes) {
        self.members = record.roster.iter().map(|entry| entry.member.node).collect();
        self.replicas = count_replicas(&record);
        self.newest = Some((record, bytes));
    }
}

fn count_replicas(record: &Record) -> BTreeMap<NodeId, u32> {
    let profiles: BTreeSet<&Replicas> = record.keyspaces.iter().map(|keyspace| &keyspace.replicas).collect();
    let mut counts = BTreeMap::new();
    for profile in profiles {
        for partition in 0..record.partitions {
            for member in record.placement.replicas(profile, PartitionId(partition)) {
                *counts.entry(member.node).or_insert(0) += 1;
            }
        }
    }
    counts
}
