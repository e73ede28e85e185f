//! Pub/sub in a recovered cluster: the old messages arrive, and new ones do so promptly, without
//! disconnecting a subscriber.

use crate::cluster::Cluster;
use crate::gateways;
use crate::invariants::{backlogs_are_bounded, messages_are_delivered};
use crate::kernel::{MS, SECOND};
use crate::node::Node;
use crate::recorder::Invariant;
use crate::subscribers::Sender;
use crate::world::World;

/// Outlasts the longest wait before a resend, and the timeout of a gateway.
const SETTLED_US: u64 = 5 * SECOND;
/// Shorter than the first wait before a resend.
const DELIVERED_US_MAX: u64 = 300 * MS;

pub(super) fn check_channels(world: &mut World) {
    if !world.cluster.profile.has_channels {
        return;
    }
    world.run_for(SETTLED_US);
    world.require_ok(Invariant::MessagesAreDelivered, 0, |cluster| {
        messages_are_delivered::check(&cluster.gateways, &cluster.nodes, &cluster.oracle.members())
    });
    for n in world.cluster.oracle.members() {
        let sender = Sender::of(&world.cluster.nodes, n);
        let before = world.cluster.gateways.published.get(&sender).copied().unwrap_or(0);
        gateways::publish(&mut world.cluster, n);
        world.require(Invariant::MessagesAreDelivered, DELIVERED_US_MAX, |cluster| {
            all_have_received(cluster, sender, before)
        });
    }
    world.require_ok(Invariant::BacklogsAreBounded, DELIVERED_US_MAX, |cluster| {
        cluster
            .member_nodes()
            .filter_map(Node::channel_coordinator)
            .try_for_each(backlogs_are_bounded::check_end)
    });
}

/// Whether every subscriber has a message, and was connected before it was published.
fn all_have_received(cluster: &Cluster, sender: Sender, number: u64) -> bool {
    let mut subscribers = cluster.gateways.by_node.values().filter_map(|gateway| gateway.subscriber.as_ref());
    subscribers.all(|subscriber| {
        subscriber.published_before.get(&sender).is_none_or(|count| *count <= number)
            && subscriber.received.get(&sender).is_some_and(|numbers| numbers.contains(&number))
    })
}
