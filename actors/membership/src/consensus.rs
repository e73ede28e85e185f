//! Agreement on the ring record: one instance of single-decree Paxos per ring version.
//!
//! | module | role |
//! |---|---|
//! | `proposer`, `election` | Run ballots for requested changes, moves and the election of voters |
//! | `candidates` | Watches the members that could take votes back after an outage |
//! | `acceptor` | Promises and accepts |
//! | `learner` | Exchanges decided records with other nodes, and handles this node's removal |
//! | `distribution` | Chooses the members to which a decided record is pushed |
//! | `store` | Persists records and votes |
//! | `genesis`, `first_record` | Obtain the first record, of a new cluster or of an empty data directory |
//! | `propagation` | Delays the reply to an operator until the live members have the record |
//!
//! Source: Lamport, "Paxos Made Simple" (2001).

mod acceptor;
mod candidates;
mod distribution;
mod election;
mod first_record;
mod genesis;
mod learner;
mod phase_timeout;
mod propagation;
mod proposer;
mod store;

pub(crate) use proposer::RingProposer;

use crate::context::{Context, ReplyTo, Timer, earliest};
use crate::slots::BadSlot;
use crate::stale_directory::PeerDirectories;
use crate::swim::PeerTable;
use crate::topology::Topology;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{DirectoryTrust, Fact};
use anser_model::NodeId;
use anser_model::ring::Record;
use anser_proto::Tick;
use first_record::FirstRecord;
use propagation::Propagation;
use proposer::Proposals;
use store::{AfterSave, RingStore};

/// A record that has just been adopted.
pub(crate) struct Adoption {
    /// Whether this node had no record before.
    pub is_first: bool,
    /// The peer that sent the record; `None` if this node decided it, or received it from an operator.
    pub source: Option<NodeId>,
}

#[derive(Debug, Default)]
pub(crate) struct Consensus {
    store: RingStore,
    proposals: Proposals,
    propagation: Propagation,
    first_record: FirstRecord,
    /// Operators that wait for the genesis record to become durable.
    initializers: Vec<ReplyTo>,
    pull_not_before: Tick,
}

impl Consensus {
    /// Restores the state from the ring slot, and returns the record for the caller to adopt.
    pub fn restore(&mut self, slot: Option<&[u8]>) -> Result<Option<Arc<Record>>, BadSlot> {
        self.store = RingStore::restored(slot)?;
        Ok(self.store.latest().cloned())
    }

    /// Whether this node was permanently removed from its cluster.
    pub fn is_removed(&self) -> bool {
        self.store.slot().removed
    }

    /// Marks a node without a record as removed, so that it never takes one (I-218).
    pub fn withdraw(&mut self, cx: &mut Context) {
        if self.store.latest().is_none() && !cx.local.disk_failed {
            self.store.save_removal(cx);
        }
    }

    /// Whether the mark of [`Self::withdraw`] is durable.
    pub fn has_withdrawn(&self) -> bool {
        self.is_removed() && self.store.latest().is_none() && !self.store.is_saving()
    }

    /// The proposer, with access to the components that inform its proposals.
    pub fn proposer<'a>(
        &'a mut self,
        peers: &'a PeerTable,
        directories: &'a PeerDirectories,
        topology: &'a mut Topology,
    ) -> RingProposer<'a> {
        RingProposer { state: &mut self.proposals, store: &mut self.store, peers, directories, topology }
    }

    /// Performs the action that waited for the oldest write of the ring slot.
    pub fn on_saved(&mut self, cx: &mut Context) -> Option<Adoption> {
        match self.store.on_saved()? {
            AfterSave::Adopt { record, source, .. } => {
                let is_first = cx.record().is_none();
                cx.adopt(Arc::clone(&record));
                self.propagation.on_adopted(cx, self.proposals.on_adopted(cx.now, &record));
                return Some(Adoption { is_first, source });
            }
            AfterSave::Vote { to, vote } => cx.reply(to, vote),
            AfterSave::Leave => cx.out.publish(Fact::DirectoryChecked(DirectoryTrust::Removed)),
        }
        None
    }

    /// Saves a first record that has waited for the cluster version.
    pub fn on_version_saved(&mut self, cx: &mut Context) {
        if !self.is_removed() && !cx.local.disk_failed {
            self.first_record.advance(cx, &mut self.store);
        }
    }

    /// Records the ring version in a peer's message.
    pub fn on_contact(&mut self, cx: &Context, from: ReplyTo) {
        self.propagation.on_contact(cx.now, from);
    }

    /// Replies to the operators whose changes have reached the live members. Returns the peers to ping.
    pub fn confirm_changes(&mut self, cx: &mut Context, peers: &PeerTable) -> BTreeSet<NodeId> {
        self.propagation.confirm(cx, peers)
    }

    pub fn next_timer(&self) -> Option<Timer> {
        earliest([
            (self.proposals.next_deadline(), "propose"),
            (self.proposals.next_review(), "review candidates for votes"),
            (self.propagation.next_deadline(), "confirm ring change"),
            (self.first_record.next_deadline(), "pull first record"),
        ])
    }

    /// Repeats the queries for a first record. The proposer has its own [`RingProposer::on_timeout`].
    pub fn on_timeout(&mut self, cx: &mut Context) {
        if self.first_record.next_deadline().is_some_and(|at| at <= cx.now) {
            self.first_record.advance(cx, &mut self.store);
        }
    }
}

/// Access to internals for the crate's tests.
#[cfg(test)]
pub(crate) mod inspect {
    pub(crate) use super::distribution::recipients;
    pub(crate) use super::learner::{RecordVerdict, check_record};
}
