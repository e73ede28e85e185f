//! Calls of a handle that must not lose a value or an error, and the names that the crate exports.

use crate::SHORT;
use crate::nodes::{Nodes, stored};
use anser_client::keyspaces::Conflicts;
use anser_client::{ErrorKind, KeyspaceHandle};
use anser_model::{Level, RingVersion};
use anser_proto::client::{ClientRequest, Failure, GetReceipt, GetReply, Outcome};

/// Connects to nodes on which every read finds nothing.
async fn empty_keyspace(nodes: &Nodes) -> KeyspaceHandle {
    let receipt =
        GetReceipt { replicas: 1, answered: 1, fallbacks: 0, step: RingVersion(1), level: Level::Quorum };
    let reply = GetReply { versions: Vec::new(), context: "token".to_owned(), receipt };
    nodes.script_others(move |request| {
        matches!(request, ClientRequest::Get(_)).then(|| Outcome::Get(reply.clone()))
    });
    nodes.client("client").await.unwrap().keyspace("default").with_timeout(SHORT)
}

#[tokio::test]
async fn update_with_a_resolver_is_refused_in_a_last_write_wins_keyspace() {
    let nodes = Nodes::start_with(1, |record| record.keyspaces[0].conflicts = Conflicts::LastWriteWins);
    let plain = empty_keyspace(&nodes).await.json::<u32>();
    let error = plain.clone().resolve(u32::max).update("k", |number| *number += 1).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
    assert!(nodes.writes().is_empty());
    assert_eq!(plain.update("k", |number| *number += 1).await.unwrap(), 1);
}

#[tokio::test]
async fn update_does_not_store_a_value_that_cannot_be_read_back() {
    let nodes = Nodes::start(1);
    let means = empty_keyspace(&nodes).await.json::<f64>();
    let error = means.update("k", |mean| *mean = f64::NAN).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Encode, "{error}");
    let error = means.update_with("k", |_| Some(f64::INFINITY)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Encode, "{error}");
    assert!(nodes.writes().is_empty());
}

#[tokio::test]
async fn update_can_consume_what_its_closure_captures() {
    let nodes = Nodes::start(1);
    let lists = empty_keyspace(&nodes).await.json::<Vec<String>>().resolve(|a, b| [a, b].concat());
    let item = "milk".to_owned();
    let list = lists.update("k", move |list| list.push(item)).await.unwrap();
    assert_eq!(lists.update_with("k", move |_| Some(list)).await.unwrap().unwrap(), ["milk"]);
}

#[tokio::test]
async fn put_many_reports_an_unknown_outcome_before_a_failure() {
    let nodes = Nodes::start(1);
    nodes.script(|_, put| match put.key.as_bytes().as_ref() {
        b"refused" => Some(Outcome::Failed(Failure::TooManySiblings)),
        b"unanswered" => None,
        _ => stored(),
    });
    let keys = empty_keyspace(&nodes).await;
    let put = |names: [&str; 2]| keys.put_many(names.map(|name| (name, "v")));
    assert_eq!(put(["a", "b"]).await.into_result().unwrap().len(), 2);
    assert_eq!(put(["a", "refused"]).await.into_result().unwrap_err().kind(), ErrorKind::TooManySiblings);
    assert!(put(["refused", "unanswered"]).await.into_result().unwrap_err().is_unknown());
}

#[expect(unused_must_use, reason = "ignoring the results must cause a warning")]
async fn _results_of_put_many_must_be_used(keys: KeyspaceHandle) {
    keys.put_many([("k", "v")]).await;
}

/// Compiles only while no name in the crate's root hides or clashes with a released name.
mod glob_imports {
    use anser_client::{keyspaces::*, ring::*, *};

    type _Keyspaces = (Blind, ChangeError, Compression, Conflicts, DcName, Durability, Keyspace);
    type _Properties = (Properties, QuorumKind, Replicas);
    type _Ring = (MemberChange, NodeName, Ring, RingMember, Weight);
    type _Prelude = Result<Client, ConnectError>;
}
