//! A store of the latest fact on each topic.
//!
//! Facts are snapshots, so this is all that a restarted machine needs. Since newer facts replace older ones,
//! the facts that await a slow actor take bounded memory.

use crate::Fact;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::NodeId;
use core::mem::discriminant;
use core::net::SocketAddr;

/// Maximum topics of one kind, which bounds the facts about peers. Excess facts are dropped, since the next
/// connection publishes them again.
const TOPICS_PER_KIND_MAX: usize = 4096;

/// The subject of a fact. Facts are delivered in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    /// Precedes `Ring`, with which actors start working.
    ClusterProtocol,
    ReportedProtocol,
    ClockSkew,
    /// Precedes `Ring`, so that a restarted syncer continues its pause before it can begin one.
    TombstoneGc,
    HintsRuledOut,
    PeerProtocol(NodeId),
    Ring,
    Peers,
    Stuttering,
    Healing,
    Removals,
    HandedOff,
    Join,
    HeldEntry,
    DiskSpace,
    KeyspaceLimits,
    FullKeyspaces,
    Directory,
    Serving(u32),
    Replicas(u32),
    Tables(u32),
    Roots(u32),
    Hints(u32),
    Log(u32),
    Backlog,
    Conditions,
    Risks,
    Unreachable,
    Cuts,
    Damage,
    Quarantine,
    Scrub,
    LostPage,
    ExpiringClients,
    Certificates,
    /// Follows `Replicas`, because it applies to the replicas that are lost by then.
    AcceptedLoss,
    Address(SocketAddr),
}

impl Topic {
    fn of(fact: &Fact) -> Topic {
        match *fact {
            Fact::ClusterProtocol(_) => Topic::ClusterProtocol,
            Fact::ReportedProtocol(_) => Topic::ReportedProtocol,
            Fact::ClocksCompared(_) => Topic::ClockSkew,
            Fact::PeerProtocol { node, .. } => Topic::PeerProtocol(node),
            Fact::RingAdopted(_) => Topic::Ring,
            Fact::PeersChanged(_) => Topic::Peers,
            Fact::StutteringChanged(_) => Topic::Stuttering,
            Fact::HealingHeld(_) => Topic::Healing,
            Fact::RemovalsHeld(_) => Topic::Removals,
            Fact::HandedOff(_) => Topic::HandedOff,
            Fact::JoinAnswered(_) => Topic::Join,
            Fact::EntryHeld => Topic::HeldEntry,
            Fact::DiskSpaceChanged(_) => Topic::DiskSpace,
            Fact::KeyspaceLimitsReached(_) => Topic::KeyspaceLimits,
            Fact::FullKeyspacesChanged(_) => Topic::FullKeyspaces,
            Fact::DirectoryChecked(_) => Topic::Directory,
            Fact::ShardChanged { shard, .. } => Topic::Serving(shard),
            Fact::ReplicasChanged { shard, .. } => Topic::Replicas(shard),
            Fact::TablesChanged { shard, .. } => Topic::Tables(shard),
            Fact::RootsChanged { shard, .. } => Topic::Roots(shard),
            Fact::HintsChanged { shard, .. } => Topic::Hints(shard),
            Fact::LogGrown { shard, .. } => Topic::Log(shard),
            Fact::TombstoneGcPaused(_) => Topic::TombstoneGc,
            Fact::HintsRuledOut(_) => Topic::HintsRuledOut,
            Fact::BacklogArriving(_) => Topic::Backlog,
            Fact::ConditionsChanged(_) => Topic::Conditions,
            Fact::RisksChanged(_) => Topic::Risks,
            Fact::UnreachableChanged(_) => Topic::Unreachable,
            Fact::CutsChanged(_) => Topic::Cuts,
            Fact::DamageChanged(_) => Topic::Damage,
            Fact::QuarantineChanged(_) => Topic::Quarantine,
            Fact::ScrubChanged(_) => Topic::Scrub,
            Fact::LostPageRead(_) => Topic::LostPage,
            Fact::ExpiringClientsChanged(_) => Topic::ExpiringClients,
            Fact::CertificatesChecked(_) => Topic::Certificates,
            Fact::LossAccepted(_) => Topic::AcceptedLoss,
            Fact::PeerSeen { address, .. } => Topic::Address(address),
        }
    }
}

/// The latest fact of each kind, and for facts about shards or peers the latest for each of those.
#[derive(Clone, Debug, Default)]
pub struct Facts(BTreeMap<Topic, Fact>);

impl Facts {
    /// Stores a fact, replacing the previous one on its topic.
    pub fn learn(&mut self, fact: Fact) {
        let topic = Topic::of(&fact);
        let same_kind = |other: &&Topic| **other != topic && discriminant(*other) == discriminant(&topic);
        if self.0.len() < TOPICS_PER_KIND_MAX || self.0.keys().filter(same_kind).count() < TOPICS_PER_KIND_MAX
        {
            self.0.insert(topic, fact);
        }
    }

    /// Removes the facts that are delivered only once.
    pub fn forget_events(&mut self) {
        self.0
            .retain(|topic, _| !matches!(topic, Topic::HeldEntry | Topic::AcceptedLoss | Topic::Address(_)));
    }

    /// Whether no fact is stored.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All stored facts, in delivery order.
    pub fn all(&self) -> Vec<Fact> {
        self.0.values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Peers;
    use alloc::sync::Arc;

    #[test]
    fn latest_fact_of_each_kind_and_shard_is_kept() {
        let mut facts = Facts::default();
        assert!(facts.is_empty());
        for (shard, serving) in [(1, true), (0, false), (1, false), (0, true), (0, false)] {
            facts.learn(Fact::ShardChanged { shard, serving });
        }
        facts.learn(Fact::PeersChanged(Arc::new(Peers::new())));
        facts.learn(Fact::PeersChanged(Arc::new(Peers::new())));
        let all = facts.all();
        assert!(matches!(
            all.as_slice(),
            [
                Fact::PeersChanged(_),
                Fact::ShardChanged { shard: 0, serving: false },
                Fact::ShardChanged { shard: 1, serving: false },
            ]
        ));
    }

    #[test]
    fn addresses_are_bounded_without_displacing_other_facts() {
        let seen =
            |node, port| Fact::PeerSeen { node: NodeId([node; 16]), address: ([127, 0, 0, 1], port).into() };
        let mut facts = Facts::default();
        (0..4100).for_each(|port| facts.learn(seen(1, port)));
        facts.learn(seen(2, 0));
        facts.learn(Fact::LossAccepted(Arc::default()));
        facts.learn(Fact::PeersChanged(Arc::default()));
        let all = facts.all();
        assert_eq!(all.len(), TOPICS_PER_KIND_MAX + 2);
        assert!(matches!(all[..2], [Fact::PeersChanged(_), Fact::LossAccepted(_)]));
        assert!(
            matches!(all[2], Fact::PeerSeen { node, .. } if node == NodeId([2; 16])),
            "a known address is updated"
        );
        facts.forget_events();
        assert!(matches!(facts.all()[..], [Fact::PeersChanged(_)]));
    }
}
