//! The state of the simulated gateways: their subscribers, and the messages that they have published.

use crate::node::Node;
use crate::rng::SimRng;
use anser_proto::pubsub::Position;
use std::collections::BTreeMap;
use std::ops::Range;

/// One life of the coordinator that runs a node's pub/sub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sender {
    pub node: usize,
    boot: u32,
    generation: u32,
}

impl Sender {
    /// The current one of a running node.
    pub fn of(nodes: &[Node], n: usize) -> Sender {
        let node = &nodes[n];
        Sender { node: n, boot: node.boot, generation: node.hosts[node.channel_actor()].generation }
    }
}

/// One connection of a subscriber.
#[derive(Debug)]
pub(crate) struct Subscriber {
    /// The number of messages that each sender had published at the time of subscribing.
    pub published_before: BTreeMap<Sender, u64>,
    /// The numbers that it has received from each sender.
    pub received: BTreeMap<Sender, Range<u64>>,
    pub position: Position,
}

/// The gateway of one process.
#[derive(Debug, Default)]
pub(crate) struct Gateway {
    pub boot: u32,
    pub subscriber: Option<Subscriber>,
    /// The sequence number and the deadline of the request that collects.
    pub collecting: Option<(u64, u64)>,
    pub stalled_until: u64,
    pub silent_until: u64,
}

/// The gateways of all nodes, and the record of their messages.
pub(crate) struct Gateways {
    pub by_node: BTreeMap<usize, Gateway>,
    /// The number of messages that each sender has accepted.
    pub published: BTreeMap<Sender, u64>,
    /// The sender and the number of each accepted message, by the ID in its payload.
    pub origins: BTreeMap<u64, (Sender, u64)>,
    /// The IDs in each unanswered request, by its sequence number.
    pub offered: BTreeMap<u64, Range<u64>>,
    pub last_seq: u64,
    pub rng: SimRng,
}

impl Gateways {
    pub fn new(seed: u64) -> Gateways {
        Gateways {
            by_node: BTreeMap::new(),
            published: BTreeMap::new(),
            origins: BTreeMap::new(),
            offered: BTreeMap::new(),
            last_seq: 0,
            rng: SimRng::new(seed, "gateways"),
        }
    }
}
