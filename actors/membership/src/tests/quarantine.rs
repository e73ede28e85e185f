//! A node with an empty data directory beside a quarantined one.
//!
//! I-207: a node beside a quarantined directory takes the genesis of a new cluster only on explicit request.

use super::harness::{config, genesis, member};
use super::single_node::SingleNode;
use super::steps::{init_request, replies};
use crate::MemberConfig;
use anser_machine::{DiskRequest, Effect, Event, Fact, SlotName};
use anser_model::{DirectoryId, Member};
use anser_proto::Body;
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_proto::quorum::gossip::Gossip;

const PATH: &str = "/data.aside-1";

fn beside_quarantine(member: Member) -> SingleNode {
    SingleNode::configured(MemberConfig { member, quarantined: vec![PATH.into()], ..config(0, 1) })
        .join(0, None)
}

fn saves_ring(effects: &[Effect]) -> bool {
    effects
        .iter()
        .any(|effect| matches!(effect, Effect::Disk(DiskRequest::Save { slot: SlotName::Ring, .. })))
}

#[test]
fn cluster_is_initialized_beside_a_quarantine_only_on_explicit_request() {
    let mut node = beside_quarantine(member(0));
    let described = node.ask(Body::Admin(AdminRequest::DescribeQuarantine));
    assert_eq!(replies(&described), [Body::AdminReply(AdminReply::Quarantined(vec![PATH.into()]))]);
    let refused = node.ask(init_request(&genesis(3)));
    assert_eq!(replies(&refused), [Body::AdminReply(AdminReply::BadGenesis)]);
    assert!(!saves_ring(&refused));
    let explicit = AdminRequest::InitBesideQuarantine { record: genesis(3).encode(), addresses: Vec::new() };
    assert!(saves_ring(&node.ask(Body::Admin(explicit))));
}

#[test]
fn peers_supply_the_earlier_cluster_but_no_new_one() {
    let replacement = Member { folder: DirectoryId([99; 16]), ..member(0) };
    for (own, is_adopted) in [(member(0), false), (replacement, true)] {
        let mut node = beside_quarantine(own);
        let mut effects = Vec::new();
        for peer in [1, 2] {
            effects.extend(node.receive(peer, Gossip::PushRing { records: vec![genesis(3).encode()] }));
        }
        assert_eq!(saves_ring(&effects), is_adopted);
    }
}

#[test]
fn removal_of_the_directory_lifts_the_refusal() {
    let mut node = beside_quarantine(member(0));
    node.event(Event::Fact(Fact::QuarantineChanged(Vec::new().into())));
    assert!(saves_ring(&node.ask(init_request(&genesis(3)))));
}
