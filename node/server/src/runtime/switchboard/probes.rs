//! Finds out which members are alive now, since gossip takes seconds to notice a stop.
//!
//! The probe is `QueryClock`, which every release answers. Its sequence number is the time of its sending, so
//! a reply proves that the member was alive after that time.
//!
//! Invariant: all checks share the probes, so their rate does not depend on the number of checks.

use super::peers::NetworkFacts;
use crate::runtime::actors::clock::NodeClock;
use anser_model::{NodeId, RingVersion};
use anser_proto::quorum::gossip::{Gossip, PeerState};
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The sender's slot, which tells the replies from those for the membership actor.
const PROBE_SLOT: u32 = 1;
/// Enough for a handshake with a distant site, and less than the default timeout of `anser health`.
const WAIT_MAX_MS: u64 = 1500;
/// The shortest time between two rounds. Probes are repeated, since they may be lost.
const ROUND_INTERVAL_MS: u64 = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The probes of all running checks.
#[derive(Default)]
pub(super) struct LivenessProbes {
    rounds: Mutex<ProbeRounds>,
}

#[derive(Default)]
struct ProbeRounds {
    latest: Option<Tick>,
    /// The latest round that each probed member has answered.
    answered: BTreeMap<NodeId, Option<Tick>>,
}

impl ProbeRounds {
    /// Begins a round, unless the previous one is recent.
    fn try_begin(&mut self, now: Tick, members: &BTreeSet<NodeId>) -> bool {
        if self.latest.is_some_and(|latest| now < latest.plus_ms(ROUND_INTERVAL_MS)) {
            return false;
        }
        self.latest = Some(now);
        self.answered.retain(|node, _| members.contains(node));
        for node in members {
            self.answered.entry(*node).or_default();
        }
        true
    }

    fn on_reply(&mut self, node: NodeId, round: Tick) {
        // A round in the future is that of a previous process.
        if Some(round) <= self.latest
            && let Some(answered) = self.answered.get_mut(&node)
        {
            *answered = Some(round).max(*answered);
        }
    }

    fn alive_since(&self, began: Tick) -> BTreeSet<NodeId> {
        self.answered.iter().filter(|(_, round)| **round >= Some(began)).map(|(node, _)| *node).collect()
    }
}

impl LivenessProbes {
    /// The other members that answer a probe sent after this call began. Dead members are not awaited.
    pub(super) async fn run(&self, me: NodeId, peers: &NetworkFacts, clock: &NodeClock) -> BTreeSet<NodeId> {
        let began = clock.tick();
        let facts = peers.facts();
        let Some(record) = &facts.record else { return BTreeSet::new() };
        let mut members: BTreeSet<NodeId> = record.roster.iter().map(|entry| entry.member.node).collect();
        members.remove(&me);
        members.retain(|node| facts.peers.get(node).is_some_and(|peer| peer.state != PeerState::Dead));
        loop {
            let now = clock.tick();
            let alive = self.lock().alive_since(began);
            if alive.is_superset(&members) || now >= began.plus_ms(WAIT_MAX_MS) {
                return alive;
            }
            let is_due = self.lock().try_begin(now, &members);
            if is_due {
                peers.send(members.iter().map(|node| probe(me, *node, record.ring_version, now)).collect());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Records a message for which [`is_reply`] holds.
    pub(super) fn on_reply(&self, reply: &Envelope) {
        // A member without a ring record has lost its data directory.
        if reply.ring_version > RingVersion(0) {
            self.lock().on_reply(reply.from.node, Tick(reply.op.seq));
        }
    }

    fn lock(&self) -> MutexGuard<'_, ProbeRounds> {
        self.rounds.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a peer's message answers a probe.
pub(super) fn is_reply(envelope: &Envelope) -> bool {
    matches!(envelope.body, Body::Gossip(Gossip::QueryClockReply { .. })) && envelope.to.slot == PROBE_SLOT
}

fn probe(me: NodeId, node: NodeId, ring_version: RingVersion, now: Tick) -> Envelope {
    Envelope {
        from: Address { node: me, role: Role::Membership, slot: PROBE_SLOT },
        to: Address { node, role: Role::Membership, slot: 0 },
        op: OpId { generation: 0, seq: now.0 },
        ring_version,
        deadline: now.plus_ms(WAIT_MAX_MS),
        body: Body::Gossip(Gossip::QueryClock),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_share_probes_but_count_only_later_ones() {
        let node = NodeId([1; 16]);
        let members = BTreeSet::from([node]);
        let mut rounds = ProbeRounds::default();
        let first = Tick(1);
        let began = Tick(2);
        let second = first.plus_ms(ROUND_INTERVAL_MS);
        assert!(rounds.try_begin(first, &members));
        assert!(!rounds.try_begin(began, &members));
        rounds.on_reply(node, first);
        rounds.on_reply(node, second);
        assert!(rounds.alive_since(began).is_empty());

        assert!(rounds.try_begin(second, &members));
        rounds.on_reply(node, second);
        rounds.on_reply(node, first);
        assert_eq!(rounds.alive_since(began), members);
    }
}
