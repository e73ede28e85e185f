//! I-87: after the faults, a subscriber that is still connected has every message that a surviving member has
//! published since its subscription.

use crate::node::Node;
use crate::subscribers::{Gateways, Sender};

/// Checks every subscriber. Each member must have one.
pub(crate) fn check(gateways: &Gateways, nodes: &[Node], members: &[usize]) -> Result<(), String> {
    for (n, gateway) in &gateways.by_node {
        let subscriber = match &gateway.subscriber {
            Some(subscriber) => subscriber,
            None if members.contains(n) => return Err(format!("node {n} accepts no subscriber")),
            None => continue,
        };
        for sender in members.iter().map(|member| Sender::of(nodes, *member)) {
            let published = gateways.published.get(&sender).copied().unwrap_or(0);
            let before = subscriber.published_before.get(&sender).copied().unwrap_or(0);
            let next = subscriber.received.get(&sender).map_or(before, |numbers| numbers.end.max(before));
            if next < published {
                return Err(format!(
                    "the subscriber at node {n} lacks messages {next}..{published} of {sender:?}"
                ));
            }
        }
    }
    Ok(())
}
