//! Linearizable keyspaces: their creation needs protocol 3, and clients learn the modes apart from the
//! record.

use super::harness::{Cluster, genesis};
use super::ring_changes::cluster_with_an_outdated_member;
use super::single_node::SingleNode;
use super::steps::RING;
use anser_machine::{DiskRequest, Effect};
use anser_model::ring::{Change, ChangeId, Properties, Record};
use anser_model::{KeyspaceId, KeyspaceName};
use anser_proto::admin::{AdminReply, NotChanged};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::gossip::Gossip;
use anser_proto::{Body, Version};

fn bank() -> KeyspaceName {
    KeyspaceName::new("bank").unwrap()
}

fn create_bank() -> Change {
    Change::CreateLinearizable { name: bank(), properties: Properties::default() }
}

fn describe(cluster: &mut Cluster, request: ClientRequest) -> Outcome {
    cluster.ask(cluster.ids[1], Body::Client(request));
    match &cluster.replies.last().unwrap().body {
        Body::ClientReply(reply) => reply.outcome.clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn creation_waits_for_the_last_member_at_protocol_2() {
    let mut cluster = cluster_with_an_outdated_member();
    let ids = cluster.ids.clone();
    cluster.request_change(0, 7, create_bank());
    cluster.run_ms(1000);
    assert_eq!(cluster.answer(7), Some(&AdminReply::NotChanged(NotChanged::OldMembers(vec![ids[2]]))));
    assert_eq!(describe(&mut cluster, ClientRequest::DescribeModes), Outcome::Modes(vec![]));

    cluster.resume(ids[2]);
    cluster.meet();
    cluster.run_ms(1000);
    cluster.request_change(0, 8, create_bank());
    cluster.run_ms(1000);
    cluster.restart(1);
    cluster.run_ms(1000);
    let modes = describe(&mut cluster, ClientRequest::DescribeModes);
    assert_eq!(modes, Outcome::Modes(vec![(KeyspaceId(2), bank())]));
    let Outcome::Record(bytes) = describe(&mut cluster, ClientRequest::DescribeRecord) else { panic!() };
    assert_eq!(bytes[0], 2, "0.2.0 clients cannot decode a later format");
    assert!(Record::decode(&bytes).unwrap().keyspace(&bank()).is_some());
}

#[test]
fn record_with_a_linearizable_keyspace_implies_protocol_3() {
    let record = genesis(3).next(ChangeId(1), &create_bank()).unwrap().unwrap();
    let mut alone = SingleNode::active(3);
    alone.receive(1, Gossip::PushRing { records: vec![record.encode()] });
    let is_upgrade =
        |effect: &Effect| matches!(effect, Effect::Disk(DiskRequest::UpgradeFormat(Version::THREE)));
    assert!(alone.own(RING).iter().any(is_upgrade), "no member has reported its version");
}
