//! The reply to an operator who accepts a loss.

use super::harness::{config, genesis};
use super::single_node::SingleNode;
use super::steps::replies;
use crate::MemberConfig;
use alloc::sync::Arc;
use anser_machine::{Effect, Event, Fact, ReplicaSummary};
use anser_proto::Body;
use anser_proto::admin::{AdminReply, AdminRequest};

/// I-401: a node confirms the acceptance of a loss only once all its shards have stored it.
#[test]
fn acceptance_is_confirmed_only_once_every_shard_has_stored_it() {
    let mut node =
        SingleNode::configured(MemberConfig { shards: 2, ..config(0, 1) }).join(0, Some(&genesis(3)));
    let effects = node.ask(Body::Admin(AdminRequest::AcceptLoss { whole: Vec::new(), gone: Vec::new() }));
    assert_eq!(replies(&effects), []);
    let published = effects.iter().find_map(|effect| match effect {
        Effect::Publish(Fact::LossAccepted(loss)) => Some(loss.number),
        _ => None,
    });
    let number = published.unwrap();
    let mut report = |shard, number| {
        let copies =
            Arc::new(ReplicaSummary { stored_acceptance: Some(number), ..ReplicaSummary::default() });
        replies(&node.event(Event::Fact(Fact::ReplicasChanged { shard, copies })))
    };
    assert_eq!(report(0, number), []);
    assert_eq!(report(1, number.wrapping_sub(1)), []);
    assert_eq!(report(1, number), [Body::AdminReply(AdminReply::LossAccepted)]);
}
