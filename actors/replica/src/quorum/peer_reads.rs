//! Remembers when other replicas have last read each partition.
//!
//! Invariant (I-251): a remote mint is adopted only if no replica has read its partition since the mint was
//! requested. The minter may otherwise have acknowledged the write, lost it, and been rebuilt without it.

use crate::requester::Requester;
use alloc::collections::BTreeMap;
use anser_model::PartitionId;
use anser_proto::{Role, Tick};

#[derive(Debug, Default)]
pub(crate) struct PeerReads {
    /// The time of the first request. Earlier ones went to a previous generation of the actor.
    known_from: Option<Tick>,
    /// At most one entry per partition.
    latest: BTreeMap<PartitionId, Tick>,
}

impl PeerReads {
    /// Records a request. Every request of another replica counts as a read.
    pub fn on_request(&mut self, requester: &Requester, now: Tick) {
        self.known_from.get_or_insert(now);
        if requester.from.role == Role::Replica && requester.from.node != requester.to.node {
            self.latest.insert(requester.partition, now);
        }
    }

    /// Whether another replica may have read the partition at `since` or later.
    pub fn may_have_read(&self, partition: PartitionId, since: Tick) -> bool {
        self.known_from.is_none_or(|from| since < from)
            || self.latest.get(&partition).is_some_and(|at| since <= *at)
    }
}
