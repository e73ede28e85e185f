//! Linearizable and grouped keyspaces: clients learn these options apart from the record.

use super::harness::Cluster;
use anser_model::ring::{Change, Properties, Record};
use anser_model::{KeyspaceId, KeyspaceName};
use anser_proto::Body;
use anser_proto::client::{ClientRequest, Outcome};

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
fn modes_are_described_apart_from_the_record() {
    let mut cluster = Cluster::initialized(3, 1);
    assert_eq!(describe(&mut cluster, ClientRequest::DescribeModes), Outcome::Modes(vec![]));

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
fn grouping_is_described_apart_from_the_record() {
    let mut cluster = Cluster::initialized(3, 1);
    cluster.meet();
    cluster.run_ms(1000);
    cluster.request_change(
        0,
        8,
        Change::CreateGrouped { name: bank(), properties: Properties::default(), is_linearizable: false },
    );
    cluster.run_ms(1000);
    cluster.restart(1);
    cluster.run_ms(1000);
    assert_eq!(describe(&mut cluster, ClientRequest::DescribeGroups), Outcome::Groups(vec![KeyspaceId(2)]));
    let Outcome::Record(bytes) = describe(&mut cluster, ClientRequest::DescribeRecord) else { panic!() };
    assert_eq!(bytes[0], 2, "older clients cannot decode a later format");
}
