//! The entries of the ring's member list: each member's name, data centre, zone, weight and state.

use crate::id::Member;
use crate::name::{DcName, NodeName, ZoneName};
use serde::{Deserialize, Serialize};

/// A member's relative capacity, from 1 to 1000 (default 100). Its share of the replicas is proportional to
/// it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u16", into = "u16")]
pub struct Weight(u16);

impl Weight {
    /// Creates a weight. `None` if it is outside 1 to 1000.
    pub fn new(weight: u16) -> Option<Weight> {
        (1..=1000).contains(&weight).then_some(Weight(weight))
    }

    /// The weight as a number.
    pub fn get(self) -> u16 {
        self.0
    }
}

impl Default for Weight {
    fn default() -> Weight {
        Weight(100)
    }
}

impl TryFrom<u16> for Weight {
    type Error = &'static str;

    fn try_from(weight: u16) -> Result<Weight, &'static str> {
        Weight::new(weight).ok_or("a weight must be from 1 to 1000")
    }
}

impl From<Weight> for u16 {
    fn from(weight: Weight) -> u16 {
        weight.0
    }
}

/// A member's state in the ring record. This is separate from its liveness, which gossip tracks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MemberState {
    /// Serving: the member is assigned its share of the replicas.
    Serving,
    /// Drained, or being drained: the member gives up its replicas and stays in the cluster.
    Drained,
    /// Being decommissioned: the member gives up its replicas and is then removed.
    Leaving,
    /// Dead for a long time: other members take over its replicas until it returns.
    Replaced,
}

/// One member in the ring record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterEntry {
    /// The node and its data directory.
    pub member: Member,
    /// The node's name, unique within the cluster.
    pub name: NodeName,
    /// The node's data centre.
    pub dc: DcName,
    /// The node's zone within its data centre.
    pub zone: ZoneName,
    /// The node's relative capacity.
    pub weight: Weight,
    /// Whether the node is assigned replicas.
    pub state: MemberState,
}
