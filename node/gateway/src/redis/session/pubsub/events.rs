//! The channels on which Sentinel's clients wait for its events.
//!
//! They belong to no keyspace and need no grant, since those clients select no database for them. No pattern
//! matches them, so other subscribers never see an event.

use anser_model::KeyspaceId;
use anser_resp::{SubscriptionAction, TopicKind};

/// Stands for the keyspace of these channels. No real keyspace has this ID.
pub(super) const EVENTS: KeyspaceId = KeyspaceId(u32::MAX);
/// The only event that is ever published.
pub(super) const SWITCH_MASTER: &str = "+switch-master";
/// go-redis subscribes to the second one too, and its older versions to the third.
const CHANNELS: [&str; 3] = [SWITCH_MASTER, "+replica-reconf-done", "+slave-reconf-done"];

/// Whether a subscription is to one of these channels.
pub(super) fn is_event(kind: TopicKind, name: &[u8]) -> bool {
    kind == TopicKind::Channel && CHANNELS.iter().any(|channel| channel.as_bytes() == name)
}

/// Whether a command subscribes to these channels, and to no other.
pub(crate) fn adds_only_events(action: &SubscriptionAction) -> bool {
    matches!(action, SubscriptionAction::Add(kind, names) if names.iter().all(|name| is_event(*kind, name)))
}
