//! The channels on which Sentinel's clients wait for its events.
//!
//! They belong to no keyspace and need no grant, since those clients select no database for them.
//!
//! Invariant: a subscription gets either events or the messages of a keyspace, never both.

use crate::redis::session::PortKind;
use anser_model::KeyspaceId;
use anser_resp::{SubscriptionAction, TopicKind};
use bytes::Bytes;

/// Stands for the keyspace of these channels. No real keyspace has this ID.
pub(super) const EVENTS: KeyspaceId = KeyspaceId(u32::MAX);
/// The event that names the successor of a lost master.
pub(crate) const SWITCH_MASTER: &str = "+switch-master";
/// The event before it, for node-redis, whose patterns miss `+switch-master`. No other event is published.
pub(crate) const MASTER_DOWN: &str = "+sdown";
/// The channels that no application can use.
const RESERVED_CHANNELS: [&str; 3] = [SWITCH_MASTER, "+replica-reconf-done", "+slave-reconf-done"];
/// node-redis subscribes to all of these in one command.
const NODE_REDIS_PATTERNS: [&str; 6] =
    ["switch-master", "[-+]sdown", "+slave", "+sentinel", "[-+]odown", "+slave-reconf-done"];

fn is_among(known: &[&str], name: &[u8]) -> bool {
    known.iter().any(|known| known.as_bytes() == name)
}

/// Whether a subscription is always to events.
pub(super) fn is_event(port: PortKind, kind: TopicKind, name: &[u8]) -> bool {
    port == PortKind::Sentinel || (kind == TopicKind::Channel && is_among(&RESERVED_CHANNELS, name))
}

/// Whether all subscriptions of a command are to events, whatever the client's grants.
pub(super) fn are_events(port: PortKind, kind: TopicKind, names: &[Bytes]) -> bool {
    let is_node_redis = kind == TopicKind::Pattern
        && names.len() == NODE_REDIS_PATTERNS.len()
        && names.iter().all(|name| is_among(&NODE_REDIS_PATTERNS, name));
    is_node_redis || names.iter().all(|name| is_event(port, kind, name))
}

/// Whether some library uses this name for events. An application may use it for its own messages.
pub(super) fn may_be_event(name: &[u8]) -> bool {
    name == MASTER_DOWN.as_bytes()
        || is_among(&RESERVED_CHANNELS, name)
        || is_among(&NODE_REDIS_PATTERNS, name)
}

/// Whether a command subscribes to events, and to nothing else.
pub(crate) fn adds_only_events(port: PortKind, action: &SubscriptionAction) -> bool {
    matches!(action, SubscriptionAction::Add(kind, names) if are_events(port, *kind, names))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redis_port_takes_only_the_names_of_libraries_for_events() {
        for (kind, names, expected) in [
            (TopicKind::Channel, "+switch-master +replica-reconf-done", true),
            (
                TopicKind::Pattern,
                "switch-master [-+]sdown +slave +sentinel [-+]odown +slave-reconf-done",
                true,
            ),
            (TopicKind::Channel, "+sdown +sentinel", false),
            (TopicKind::Pattern, "switch-master +slave", false),
            (TopicKind::Pattern, "+switch-master", false),
            (TopicKind::Channel, "+switch-master news", false),
            (TopicKind::Channel, "switch-master", false),
            (TopicKind::Pattern, "*", false),
        ] {
            let names: Vec<Bytes> = names.split(' ').map(Bytes::from).collect();
            assert_eq!(are_events(PortKind::Redis, kind, &names), expected, "{names:?}");
            assert!(are_events(PortKind::Sentinel, kind, &names));
        }
    }
}
