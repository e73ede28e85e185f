//! Obtains the first ring record for an empty data directory, which may have replaced a lost one.
//!
//! Invariant: the node adopts no record older than the lost directory may have known, because other nodes
//! rely on the fences that it promised. It therefore queries enough voters to intersect every majority.
//!
//! Deliberately absent: cluster initialization (`genesis`), before which no directory knew any record.

use super::store::RingStore;
use crate::context::Context;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::ring::Record;
use anser_model::{Member, NodeId, RingVersion};
use anser_proto::Tick;
use anser_proto::quorum::gossip::Gossip;
use bytes::Bytes;

/// The interval between queries to the voters that have not answered.
const QUERY_INTERVAL_MS: u64 = 200;

#[derive(Debug, Default)]
pub(super) struct FirstRecord {
    /// The newest record received so far, and its sender.
    candidate: Option<(Record, Bytes, NodeId)>,
    /// The ring version in each node's answer; 0 if it has no record either.
    answers: BTreeMap<NodeId, RingVersion>,
    query_at: Option<Tick>,
}

/// Whether a record starts a cluster with this data directory. An earlier cluster names an earlier directory.
fn is_genesis_with(record: &Record, member: Member) -> bool {
    record.ring_version == RingVersion(1) && record.roster.iter().any(|entry| entry.member == member)
}

impl FirstRecord {
    pub fn next_deadline(&self) -> Option<Tick> {
        self.query_at
    }

    /// Handles a node's newest record, or its report that it has none.
    pub fn on_answer(
        &mut self,
        cx: &mut Context,
        store: &mut RingStore,
        from: NodeId,
        answer: Option<(Record, Bytes)>,
    ) {
        // A node that has refused to initialize a cluster must not take its genesis from a peer instead.
        let me = cx.local.config.member;
        if cx.local.is_beside_quarantine()
            && answer.as_ref().is_some_and(|(record, _)| is_genesis_with(record, me))
        {
            return;
        }
        let version = answer.as_ref().map_or(RingVersion(0), |(record, _)| record.ring_version);
        self.answers.insert(from, version);
        let known = self.candidate.as_ref().map(|(record, ..)| record.ring_version);
        if let Some((record, bytes)) = answer
            && Some(version) > known
        {
            self.candidate = Some((record, bytes, from));
        }
        self.advance(cx, store);
    }

    /// Saves the candidate once enough voters have confirmed it, and otherwise queries the rest. The cluster
    /// version must be durable first.
    pub fn advance(&mut self, cx: &mut Context, store: &mut RingStore) {
        let missing = self.missing_voters(cx.me());
        if store.latest().is_some() {
            *self = FirstRecord::default();
        } else if missing.is_empty() && cx.local.is_version_unsaved {
            self.query_at = None;
        } else if missing.is_empty() {
            if let Some((record, bytes, source)) = core::mem::take(self).candidate {
                store.save_record(cx, bytes, record, Some(source));
            }
        } else if self.query_at.is_none_or(|at| at <= cx.now) {
            self.query_at = Some(cx.now.plus_ms(QUERY_INTERVAL_MS));
            for voter in missing {
                cx.send(voter, Gossip::PullRing { have: RingVersion(0) });
            }
        }
    }

    /// The candidate's voters that have not confirmed that they know no newer record. Empty once enough have.
    fn missing_voters(&self, me: NodeId) -> Vec<NodeId> {
        let Some((record, ..)) = &self.candidate else { return Vec::new() };
        let others = record.voters.iter().map(|voter| voter.node).filter(|node| *node != me);
        let has_confirmed = |node: &NodeId| {
            self.answers
                .get(node)
                .is_some_and(|version| [record.ring_version, RingVersion(0)].contains(version))
        };
        let (confirmed, missing): (Vec<NodeId>, Vec<NodeId>) = others.partition(has_confirmed);
        // Half of the voters intersect every majority. If there are fewer other voters, all of them suffice.
        if confirmed.len() >= record.voters.len().div_ceil(2) { Vec::new() } else { missing }
    }
}
