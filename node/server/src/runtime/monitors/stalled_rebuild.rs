//! Reports stalled rebuilds: how many partitions are waiting, for which members and for how long.
//!
//! Invariant: the warning repeats at growing intervals while the stall lasts. Deliberately absent: automatic
//! resolution. Only an operator can accept that data is lost on all its replicas.

use crate::runtime::facts::Facts;
use crate::runtime::switchboard::Switchboard;
use anser_model::NodeId;
use anser_proto::quorum::gossip::PeerState;
use anser_quic::LogLimiter;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A rebuild that is waiting for source replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StalledRebuild {
    /// The number of waiting partitions.
    partitions: usize,
    /// The start of the stall.
    since: Instant,
    members: Vec<AwaitedMember>,
}

/// A member that has not supplied its data for a long time.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AwaitedMember {
    name: String,
    partitions: usize,
    state: PeerState,
}

impl StalledRebuild {
    /// Returns `None` if no rebuild is stalled.
    pub(crate) fn of(facts: &Facts) -> Option<StalledRebuild> {
        let since = facts.waiting_since?;
        let count = |count: u32| usize::try_from(count).unwrap_or(usize::MAX);
        let mut by_node: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (node, partitions) in facts.copies.values().flat_map(|copies| &copies.awaited) {
            *by_node.entry(*node).or_default() += count(*partitions);
        }
        let member = |(node, partitions)| AwaitedMember {
            name: facts.name_of(&node),
            partitions,
            state: facts.peers.get(&node).map_or(PeerState::Dead, |peer| peer.state),
        };
        let members = by_node.into_iter().map(member).collect();
        let partitions = facts.copies.values().map(|copies| count(copies.waiting)).sum();
        Some(StalledRebuild { partitions, since, members })
    }

    /// Describes the stall for the log and `/ready`.
    pub(crate) fn describe(&self) -> String {
        let member = |member: &AwaitedMember| match member.state {
            PeerState::Alive => {
                format!(
                    "{} (up but not sending data: it lost the data too, or its store has stopped)",
                    member.name
                )
            }
            PeerState::Suspect | PeerState::Dead => format!("{} (appears to be down)", member.name),
        };
        let members: Vec<String> = self.members.iter().map(member).collect();
        let seconds = self.since.elapsed().as_secs();
        format!(
            "{} partitions have been waiting at least {seconds} s for {}",
            self.partitions,
            members.join(" and ")
        )
    }

    /// Describes the stall as JSON.
    pub(crate) fn to_json(&self) -> Value {
        let member = |member: &AwaitedMember| {
            let state = member.state.name();
            (member.name.clone(), json!({ "partitions": member.partitions, "state": state }))
        };
        let members: serde_json::Map<String, Value> = self.members.iter().map(member).collect();
        json!({ "partitions": self.partitions, "seconds": self.since.elapsed().as_secs(), "for": members })
    }
}

/// Logs stalls until the task is aborted.
pub(crate) async fn watch(switchboard: Arc<Switchboard>) {
    let warnings = LogLimiter::default();
    let mut every = tokio::time::interval(POLL_INTERVAL);
    loop {
        every.tick().await;
        let Some(awaited) = StalledRebuild::of(&switchboard.peers().facts()) else { continue };
        if warnings.admit(awaited.since).is_some() {
            tracing::warn!(
                "rebuild is stalled, and the affected replicas serve no requests: {}. Start the nodes that are down. Members that \
                 lost the same partitions wait for each other; `anser cluster accept-loss` shows what remains",
                awaited.describe()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::{PeerView, ReplicaSummary};

    const NODE: NodeId = NodeId([7; 16]);

    #[test]
    fn report_names_the_awaited_members_and_their_states() {
        let mut facts = Facts::default();
        assert_eq!(StalledRebuild::of(&facts), None);
        facts.waiting_since = Some(Instant::now());
        for shard in 0..2 {
            let awaited = BTreeMap::from([(NODE, 4)]);
            facts
                .copies
                .insert(shard, ReplicaSummary { waiting: 5, awaited, ..ReplicaSummary::default() }.into());
        }
        let awaited = StalledRebuild::of(&facts).unwrap();
        assert_eq!(
            awaited.describe(),
            "10 partitions have been waiting at least 0 s for 07070707 (appears to be down)"
        );
        let expected = json!({
            "partitions": 10, "seconds": 0, "for": { "07070707": { "partitions": 8, "state": "dead" } },
        });
        assert_eq!(awaited.to_json(), expected);
        let address = "127.0.0.1:1".parse().unwrap();
        let alive = PeerView { address, state: PeerState::Alive, incarnation: 1 };
        facts.peers = Arc::new(BTreeMap::from([(NODE, alive)]));
        assert!(
            StalledRebuild::of(&facts)
                .unwrap()
                .describe()
                .ends_with("it lost the data too, or its store has stopped)")
        );
    }
}
