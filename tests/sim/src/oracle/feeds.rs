//! A consumer's mirror of a keyspace, and the true state of its keys at the start of a round.
//!
//! A value is identified by its *serial*: the revision in a register, and otherwise the number of its write.
//! Deliberately absent: LSNs and checkpoints, so that the checks share no logic with the feed.

use super::{DirectoryState, Oracle};
use anser_model::KeyState;
use anser_model::level::ReplicaSite;
use anser_model::ring::DcName;
use anser_model::state::register::ProposalId;
use anser_proto::client::ShownVersion;
use std::collections::BTreeSet;
use std::rc::Rc;

/// One key of a mirror.
#[derive(Debug, Default)]
pub(crate) struct MirroredKey {
    /// The last reported versions, their serials, and the time of that report. Typed keys have no serials.
    pub versions: Vec<ShownVersion>,
    pub serials: Vec<u64>,
    pub reported_at: u64,
    /// All serials that were reported since the consumer last changed its site.
    pub seen: BTreeSet<u64>,
    /// For a consumer that started from the present, the lowest serial that it must receive.
    pub covered_from: Option<u64>,
}

impl MirroredKey {
    /// Whether the feed's guarantee covers a value.
    pub fn covers(&self, serial: u64) -> bool {
        self.covered_from.is_none_or(|first| serial >= first)
    }
}

/// The true state of a key at the start of a round.
#[derive(Debug)]
pub(crate) struct KeyAtStart {
    /// The replica set, followed by the pending one during a move. A replica that is not intact has no state.
    sets: Vec<Vec<(DcName, Option<Rc<KeyState>>)>>,
    /// The writes whose tombstones had been collected.
    pub erased: Vec<usize>,
    /// A register's last decided proposal.
    pub decided: Option<ProposalId>,
}

impl KeyAtStart {
    /// The durable states of the intact replicas.
    pub fn states(&self) -> impl Iterator<Item = &KeyState> {
        self.sets.iter().flatten().filter_map(|(_, state)| state.as_deref())
    }

    /// Whether a predicate held on a majority of each replica set, counting only the replicas in `site`.
    pub fn holds_on_majority(&self, site: Option<&DcName>, predicate: impl Fn(&KeyState) -> bool) -> bool {
        self.sets.iter().all(|set| {
            let counted = || set.iter().filter(|(dc, _)| site.is_none_or(|site| site == dc));
            let holders = counted().filter(|(_, state)| state.as_deref().is_some_and(&predicate));
            2 * holders.count() > counted().count()
        })
    }
}

impl Oracle {
    /// The present state of a key, for a round that starts now.
    pub fn key_at_start(&self, slot: usize) -> KeyAtStart {
        let with_state = |site: ReplicaSite| {
            let node = self.node(&site.node);
            let is_intact = self.directories[node] != DirectoryState::Stale && !self.is_missing(node, slot);
            (site.dc, if is_intact { self.stores[node].shared_durable(slot) } else { None })
        };
        let sets = self.replica_sets_at(slot, self.newest.ring_version);
        let writes = self.slots[slot].writes.iter().copied();
        KeyAtStart {
            sets: sets.into_iter().map(|set| set.into_iter().map(with_state).collect()).collect(),
            erased: writes.filter(|write| self.writes[*write].must_stay_deleted).collect(),
            decided: self.registers.lineages.get(&slot).and_then(|lineage| lineage.decided.last().copied()),
        }
    }

    /// A serial above those of all existing values of a key.
    pub fn next_serial(&self, slot: usize) -> u64 {
        if !self.slots[slot].is_register {
            return self.writes.len() as u64;
        }
        let proposals =
            self.registers.lineages.get(&slot).into_iter().flat_map(|lineage| lineage.proposals.values());
        proposals.map(|proposal| proposal.content.tentative_revision().0).max().unwrap_or(0) + 1
    }

    /// Whether a data centre has at most one replica of a key, whose loss takes the local majority with it.
    pub fn has_sole_replica_in(&self, slot: usize, site: &DcName) -> bool {
        self.slots[slot].sites.iter().filter(|replica| replica.dc == *site).count() < 2
    }

    /// Describes a key and the durable states of its replicas.
    pub fn describe_key(&self, slot: usize) -> String {
        let known = &self.slots[slot];
        let describe = |node: &usize| {
            let store = &self.stores[*node];
            format!(
                "node {node} has {} at {:?}",
                self.describe_state(store.durable(slot)),
                store.position(slot)
            )
        };
        let replicas: Vec<String> = known.nodes.iter().map(describe).collect();
        let partition = known.partition().0;
        format!(
            "key {slot} is {}/{} in partition {partition}: {}",
            known.keyspace_name,
            known.key,
            replicas.join(", ")
        )
    }

    /// Describes a state by its serials.
    pub fn describe_state(&self, state: &KeyState) -> String {
        if let Some(register) = state.register() {
            let revision = register.entry().map(|entry| entry.revision.0);
            let is_locked = register.accepted().is_some_and(|proposal| proposal.intent().is_some());
            return format!("revision {revision:?} (clean: {}, locked: {is_locked})", register.is_clean());
        }
        let live = state.live().iter().filter_map(|(rid, _)| self.write_of(rid));
        let (deletes, puts): (Vec<usize>, Vec<usize>) = live.partition(|write| self.writes[*write].is_delete);
        format!("puts {puts:?} and deletes {deletes:?} (digest {:x})", state.digest())
    }
}
