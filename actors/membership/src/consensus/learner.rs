//! The Paxos learner: pulls and pushes decided ring records, and handles the removal of nodes.
//!
//! A removed node is only informed of its removal. An unknown node either never joined, or joined while this
//! node was down. If all members have been replaced since, only unknown nodes can send the current record.
//!
//! Invariants:
//! - A record of another cluster, or without this cluster's secret, is never adopted.
//! - An unknown node changes nothing here unless it proves that it knows the secret, and nothing at all while
//!   every known member is alive. It is never sent a record.
//! - A removed node persists its removal and takes no further part in the cluster (I-17).

use super::Consensus;
use super::distribution::{DIRECT_MEMBERS_MAX, recipients};
use crate::context::{Context, ReplyTo};
use crate::swim::PeerTable;
use alloc::vec;
use alloc::vec::Vec;
use anser_model::ring::Record;
use anser_model::{NodeId, RingVersion};
use anser_proto::quorum::gossip::Gossip;
use bytes::Bytes;

/// The most records of one push that are examined.
const RECORDS_PER_PUSH_MAX: usize = 16;
/// The minimum interval between pulls.
const PULL_GAP_MS: u64 = 500;

/// The decision about a received record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordVerdict {
    /// The record is not newer than this node's.
    Nothing,
    Adopt,
    /// The record belongs to another cluster or history, or is a first record that does not list this node.
    Refuse,
}

/// Checks a received record against this node's `own`. The record may name a different data directory for
/// this node, whose replicas are then rebuilt.
pub(crate) fn check_record(
    own: Option<&Record>,
    record: &Record,
    me: &NodeId,
    cluster_name: &str,
) -> RecordVerdict {
    let Some(own) = own else {
        let is_for_me = record.entry(me).is_some() && record.cluster_name == cluster_name;
        return if is_for_me { RecordVerdict::Adopt } else { RecordVerdict::Refuse };
    };
    let is_same_cluster = record.cluster == own.cluster && record.cluster_name == own.cluster_name;
    let is_fork = || record.ring_version == own.ring_version.next() && record.prev != own.hash();
    if !is_same_cluster || !record.shares_secret_with(own) {
        RecordVerdict::Refuse
    } else if record.ring_version <= own.ring_version {
        RecordVerdict::Nothing
    } else if is_fork() {
        RecordVerdict::Refuse
    } else {
        RecordVerdict::Adopt
    }
}

/// Whether `record` can descend from `own` and come from `sender`. [`check_record`] verifies the secret.
fn is_plausible(own: &Record, record: &Record, sender: &NodeId) -> bool {
    let is_accounted_for = |node: &NodeId| record.entry(node).is_some() || record.has_removed(node);
    record.entry(sender).is_some()
        && (record.partitions, record.seed) == (own.partitions, own.seed)
        && own.removed.iter().all(|node| record.has_removed(node))
        && own.roster.iter().all(|entry| is_accounted_for(&entry.member.node))
}

impl Consensus {
    /// Requests the record of a member that is at a higher ring version.
    pub fn pull_if_behind(&mut self, cx: &mut Context, from: ReplyTo) {
        let have = cx.local.ring_version();
        if from.ring_version > have && !self.store.is_saving() && cx.now >= self.pull_not_before {
            self.pull_not_before = cx.now.plus_ms(PULL_GAP_MS);
            cx.send(from.node(), Gossip::PullRing { have });
        }
    }

    /// Sends the adopted record if it is newer than `have`. Only members receive it, since it contains keys.
    pub fn push_record(&self, cx: &mut Context, to: ReplyTo, have: RingVersion) {
        let records = match self.store.adopted() {
            Some(bytes) if cx.local.ring_version() > have && cx.is_member(&to.node()) => vec![bytes.clone()],
            // A node that seeks its first record needs to know that this node has none either.
            None if self.store.latest().is_none() => Vec::new(),
            Some(_) | None => return,
        };
        cx.reply(to, Gossip::PushRing { records });
    }

    /// Answers a pull with a delta if there is one for the sender's record, and else with the adopted record.
    pub fn on_pull(&self, cx: &mut Context, from: ReplyTo, have: RingVersion) {
        let is_member = cx.is_member(&from.node());
        if is_member
            && self.store.delta_base() == Some(have)
            && let Some(delta) = self.store.delta()
        {
            cx.reply(from, delta);
        } else {
            self.push_record(cx, from, have);
        }
    }

    /// Passes on the record that was just adopted. `is_proposer` if this node has decided it.
    pub fn broadcast_record(&self, cx: &mut Context, peers: &PeerTable, is_proposer: bool) {
        let (Some(record), Some(bytes)) = (cx.record(), self.store.adopted()) else { return };
        let mut nodes = Vec::new();
        if record.roster.len() > DIRECT_MEMBERS_MAX {
            nodes = recipients(&record, cx.me(), is_proposer, |node| peers.is_alive(node));
            nodes.retain(|node| {
                peers.get(node).is_some() && !self.propagation.has_reached(node, record.ring_version)
            });
        } else if is_proposer {
            nodes.extend(peers.nodes());
        }
        for node in nodes {
            let delta = self.store.delta();
            cx.send(node, delta.unwrap_or_else(|| Gossip::PushRing { records: vec![bytes.clone()] }));
        }
    }

    /// Turns a delta for this node's newest record into a push of the complete record, which is then checked
    /// like any other. Returns all other messages unchanged.
    pub fn expand_delta(&self, gossip: Gossip) -> Gossip {
        if let Gossip::PushRingDelta { base, delta } = &gossip
            && self.store.latest().is_some_and(|latest| latest.ring_version == *base)
            && let Some(bytes) = self.store.slot().newest.as_ref().and_then(|newest| delta.apply(newest))
        {
            return Gossip::PushRing { records: vec![bytes] };
        }
        gossip
    }

    /// Saves the first of the pushed records that is newer than this node's. Peers push only decided records.
    pub fn on_records(&mut self, cx: &mut Context, from: NodeId, records: Vec<Bytes>) {
        if cx.local.disk_failed {
            return;
        }
        if records.is_empty() && self.store.latest().is_none() {
            return self.first_record.on_answer(cx, &mut self.store, from, None);
        }
        for bytes in records.into_iter().take(RECORDS_PER_PUSH_MAX) {
            if self.store.slot().newest.as_ref() == Some(&bytes) {
                continue;
            }
            let Ok(record) = Record::decode(&bytes) else { return };
            let own = self.store.latest().map(|own| &**own);
            match check_record(own, &record, &cx.me(), &cx.local.config.cluster_name) {
                RecordVerdict::Nothing => {}
                RecordVerdict::Refuse => return,
                RecordVerdict::Adopt if own.is_none() => {
                    return self.first_record.on_answer(cx, &mut self.store, from, Some((record, bytes)));
                }
                RecordVerdict::Adopt => return self.store.save_record(cx, bytes, record, Some(from)),
            }
        }
    }

    /// Handles a message from a node that the adopted record does not list.
    pub fn on_non_member(&mut self, cx: &mut Context, peers: &PeerTable, from: ReplyTo, gossip: Gossip) {
        let Some(own) = cx.record() else { return };
        if own.has_removed(&from.node()) {
            // Two nodes that have removed each other must not answer each other for ever.
            if gossip != Gossip::Removed {
                cx.reply(from, Gossip::Removed);
            }
            return;
        }
        if own.roster.len() > 1 && own.roster.iter().all(|entry| peers.is_alive(&entry.member.node)) {
            return;
        }
        if let Gossip::PushRing { mut records } = gossip {
            if let Some(bytes) = records.pop()
                && Record::decode(&bytes).is_ok_and(|record| is_plausible(&own, &record, &from.node()))
            {
                self.on_records(cx, from.node(), vec![bytes]);
            }
        } else if let Gossip::RemovedWithProof { proof } = gossip {
            if own.verifies_removal(&cx.me(), &proof) {
                self.on_removed(cx);
            }
        } else if matches!(gossip, Gossip::Probe { .. }) && from.ring_version > own.ring_version {
            // Not `pull_if_behind`: a node that never joined could use up its rate limit and starve the pulls
            // from members.
            cx.reply(from, Gossip::PullRing { have: own.ring_version });
        }
    }

    /// Handles a report that this node was removed. Without a record the report is ignored, because this node
    /// cannot know whether a member sent it.
    pub fn on_removed(&mut self, cx: &mut Context) {
        if cx.record().is_some() && !self.is_removed() && !cx.local.disk_failed {
            self.store.save_removal(cx);
        }
    }

    /// Sends a proof of removal to a removed node that has connected. All members that it knows may be gone.
    pub fn notify_if_removed(cx: &mut Context, node: NodeId) {
        if let Some(proof) = cx.record().and_then(|record| record.removal_proof(&node)) {
            cx.send(node, Gossip::RemovedWithProof { proof });
        }
    }
}
