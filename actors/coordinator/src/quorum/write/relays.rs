//! Replicates a write to other data centres, through one relay in each.
//!
//! If the local replicas meet the consistency level, the write is relayed asynchronously: it joins the
//! transport's backlog, and no acknowledgement returns. Congestion looks like a silent relay, so direct sends
//! replace a relay only for replicas whose acknowledgements the write still needs. Anti-entropy covers the
//! rest.

use super::{QuorumWrite, WriteOrigin};
use crate::quorum::operation::Cx;
use crate::quorum::replication::Replication;
use crate::quorum::view::View;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::Count;
use anser_model::{Level, NodeId, PartitionId};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::quorum::relay::{BACKLOG_MS_MAX, Relay, RelayOrigin};
use anser_proto::replicate::KeyLocation;
use anser_proto::{Body, Tick};

/// A retried put does not relay a larger state asynchronously. Large puts are retried because they are slow,
/// so an earlier attempt has usually relayed it, and anti-entropy delivers it otherwise.
const RETRY_STATE_BYTES_MAX: usize = 256 * 1024;

/// The relays of one write.
#[derive(Debug, Default)]
pub(super) struct Relays {
    /// The data centres whose replicas have not been contacted directly.
    dcs: Vec<RemoteDc>,
    /// Whether the relayed replicas were asked to acknowledge.
    is_awaited: bool,
    /// When direct sends replace the relays.
    pub bypass_at: Option<Tick>,
}

#[derive(Debug)]
struct RemoteDc {
    relay: NodeId,
    /// The other replicas in its data centre.
    peers: Vec<NodeId>,
}

impl RemoteDc {
    fn replicas(&self) -> impl Iterator<Item = &NodeId> {
        [&self.relay].into_iter().chain(&self.peers)
    }

    /// Picks the relay among a data centre's `replicas`, which are sorted. The choice rotates with the
    /// partition, which spreads the load over nodes and connections, and avoids suspect nodes.
    fn of(
        replicas: &[NodeId],
        partition: PartitionId,
        lacks: impl Fn(&NodeId) -> bool,
        state: impl Fn(&NodeId) -> PeerState,
    ) -> Option<RemoteDc> {
        let first = usize::from(partition.0).checked_rem(replicas.len())?;
        let rotated = replicas.iter().cycle().skip(first).take(replicas.len());
        let mut peers: Vec<NodeId> = rotated.copied().filter(lacks).collect();
        let at = (0..peers.len()).min_by_key(|at| peers.get(*at).map(&state))?;
        Some(RemoteDc { relay: peers.remove(at), peers })
    }
}

impl QuorumWrite {
    /// Sends the state to every remote data centre in which a live replica lacks it.
    pub(super) fn relay(&mut self, cx: &mut Cx<'_>) {
        let view = &*cx.view;
        let lacks = |node: &NodeId| !self.acks.has(node) && !view.is_dead(node);
        let dc_of = |replicas: &Vec<NodeId>| {
            RemoteDc::of(replicas, self.plan.partition, lacks, |node| view.peer_state(node))
        };
        let mut dcs: Vec<RemoteDc> = self.plan.remote_dcs.iter().filter_map(dc_of).collect();
        let is_awaited = self.awaits_remote_replicas(view);
        for alone in dcs.extract_if(.., |dc| is_awaited && dc.peers.is_empty()) {
            self.store(alone.relay, cx);
        }
        let is_retry = matches!(self.source, WriteOrigin::Put { is_retry: true, .. });
        let is_large = |replication: &Replication| replication.state().len() > RETRY_STATE_BYTES_MAX;
        if is_awaited || !(is_retry && self.replication.as_ref().is_some_and(is_large)) {
            dcs.iter().for_each(|dc| self.send_relay(dc, is_awaited, cx));
        }
        // Remote replicas never count for a local level.
        if self.is_level_local() {
            dcs.clear();
        }
        let bypass_at = (!dcs.is_empty()).then(|| self.fallback_time(cx.now.tick));
        self.relays = Relays { dcs, is_awaited, bypass_at };
    }

    fn is_level_local(&self) -> bool {
        matches!(self.plan.level, Level::LocalOne | Level::LocalQuorum)
    }

    /// Whether the level needs remote replicas, or would need them if one more local replica failed.
    fn awaits_remote_replicas(&self, view: &View) -> bool {
        if self.is_level_local() {
            return false;
        }
        let Some(need) = self.need() else { return false };
        let is_near = |node: &NodeId| self.plan.is_local(node) && view.peer_state(node) == PeerState::Alive;
        let replicas = self.plan.replicas.iter().map(|replica| &replica.node);
        let mut spares = replicas.filter(|node| **node != view.config.me && is_near(node));
        !need.met_if(is_near) || spares.any(|spare| !need.met_if(|node| node != spare && is_near(node)))
    }

    fn send_relay(&self, dc: &RemoteDc, is_awaited: bool, cx: &mut Cx<'_>) {
        let Some(replication) = &self.replication else { return };
        let mut header = self.header();
        if !is_awaited {
            header.deadline = cx.now.tick.plus_ms(BACKLOG_MS_MAX);
        }
        let relay = Relay {
            place: KeyLocation { gc_generation: replication.gc_generation(), ..self.place(cx.view) },
            key: self.key.clone(),
            state: replication.state().clone(),
            peers: dc.peers.clone(),
            origin: is_awaited.then(|| RelayOrigin { node: cx.view.config.me, op: cx.view.op_id(header) }),
        };
        cx.view.forward(dc.relay, header, Body::Relay(Box::new(relay)), cx.out);
    }

    /// Bypasses the relays that are dead, and asynchronous ones once the other replicas no longer suffice.
    pub(super) fn bypass_failed_relays(&mut self, cx: &mut Cx<'_>) {
        if self.relays.dcs.is_empty() {
            return;
        }
        let Some(need) = self.need() else { return };
        let is_relayed =
            |node: &NodeId| self.relays.dcs.iter().flat_map(RemoteDc::replicas).any(|at| at == node);
        let is_given_up =
            |node: &NodeId| self.replication.iter().flat_map(Replication::given_up).any(|at| at == *node);
        let will_ack = |node: &NodeId| !is_relayed(node) && !is_given_up(node) && !cx.view.is_dead(node);
        let is_short = !self.relays.is_awaited && !need.met_if(|node| self.acks.has(node) || will_ack(node));
        self.bypass_relays(|view, relay| is_short || view.is_dead(relay), cx);
    }

    /// Sends the state directly to the replicas behind the `failed` relays, if the write needs their
    /// acknowledgements.
    pub(super) fn bypass_relays(&mut self, failed: impl Fn(&View, &NodeId) -> bool, cx: &mut Cx<'_>) {
        let dcs: Vec<RemoteDc> = self.relays.dcs.extract_if(.., |dc| failed(cx.view, &dc.relay)).collect();
        if dcs.is_empty() {
            return;
        }
        let Some(need) = self.need() else { return };
        let mut needed = need.lacking(|node| self.acks.has(node));
        needed.retain(|node| {
            dcs.iter().flat_map(RemoteDc::replicas).any(|at| at == node) && !cx.view.is_dead(node)
        });
        // During a move, a replica is in both replica sets.
        needed.sort_unstable();
        needed.dedup();
        if needed.is_empty() {
            return;
        }
        needed.into_iter().for_each(|node| self.store(node, cx));
        cx.out.count(Count::RelayBypassed);
        // These replicas have not been silent yet, so they get their own time before fallback nodes do.
        if self.fallback_at.is_some() {
            self.fallback_at = Some(self.fallback_time(cx.now.tick));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_rotates_with_the_partition_and_avoids_suspects() {
        let replicas = [1, 2, 3].map(|n| NodeId([n; 16]));
        let pick = |partition, holder, suspect| {
            let state =
                |node: &NodeId| if node.0[0] == suspect { PeerState::Suspect } else { PeerState::Alive };
            let dc =
                RemoteDc::of(&replicas, PartitionId(partition), |node| node.0[0] != holder, state).unwrap();
            dc.replicas().map(|node| node.0[0]).collect::<Vec<u8>>()
        };
        assert_eq!([pick(0, 0, 0), pick(1, 0, 0), pick(5, 0, 0)], [[1, 2, 3], [2, 3, 1], [3, 1, 2]]);
        assert_eq!(pick(1, 0, 2), [3, 2, 1], "a suspect node still gets the write");
        assert_eq!(pick(1, 2, 0), [3, 1], "a replica that holds the state is skipped");
        assert!(RemoteDc::of(&replicas, PartitionId(0), |_| false, |_| PeerState::Alive).is_none());
    }
}
