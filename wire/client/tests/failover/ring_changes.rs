//! Ring changes against nodes that have just started, and know little about the members.

use crate::counter;
use crate::nodes::Nodes;
use anser_client::keyspaces::Properties;
use anser_client::{KeyspaceName, RingError};
use anser_model::RingVersion;
use anser_proto::admin::{AdminReply, NotChanged};

async fn create_keyspace(nodes: &Nodes) -> Result<(), RingError> {
    let client = nodes.client("operator").await.unwrap();
    client.create_keyspace(&KeyspaceName::new("carts").unwrap(), Properties::default()).await
}

#[tokio::test]
async fn change_is_retried_after_refusals_by_nodes_that_have_just_started() {
    let nodes = Nodes::start(3);
    let dead = nodes.id(2);
    let (_counter, next_attempt) = counter();
    nodes.script_admin(move || match next_attempt() {
        0 => AdminReply::NotChanged(NotChanged::OldMembers(vec![dead])),
        1 => AdminReply::NotChanged(NotChanged::NoMajority { alive: 1, voters: 3 }),
        _ => AdminReply::Changed { ring_version: RingVersion(1) },
    });
    assert_eq!(create_keyspace(&nodes).await, Ok(()));
}

#[tokio::test]
async fn lasting_refusal_is_returned() {
    let nodes = Nodes::start(3);
    let old = nodes.id(2);
    nodes.script_admin(move || AdminReply::NotChanged(NotChanged::OldMembers(vec![old])));
    assert_eq!(create_keyspace(&nodes).await, Err(RingError::OldMembers(vec![old])));
}
