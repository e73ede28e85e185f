//! Transactions against nodes that lose replies or run an older release.

use crate::SHORT;
use crate::nodes::Nodes;
use crate::updates::executed;
use anser_client::Error;
use anser_model::operation::{Reply, TransactionCommand};
use anser_proto::Version;
use anser_proto::client::ClientRequest;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

/// Runs a transaction against nodes that ignore the step `lost`. Returns its error, and the steps seen.
async fn fail(nodes: Nodes, lost: &'static str) -> (Error, Vec<&'static str>) {
    let seen = Arc::new(Mutex::new(BTreeSet::new()));
    let steps = Arc::clone(&seen);
    nodes.script_others(move |request| {
        let ClientRequest::Execute(execute) = request else { return None };
        let step = match execute.request.transaction()? {
            TransactionCommand::Stage { .. } => "stage",
            TransactionCommand::Commit { .. } => "commit",
            _ => "release",
        };
        steps.lock().unwrap().insert(step);
        executed(vec![Reply::Done; execute.request.commands.len()]).filter(|_| step != lost)
    });
    let keyspace = nodes.client("client").await.unwrap().keyspace("default").with_timeout(SHORT);
    let mut runs = 0;
    let running = keyspace.transaction(|tx| {
        runs += 1;
        async move { tx.put("k", "v").await }
    });
    let error = running.await.unwrap_err();
    assert!(runs == 1 || lost == "stage");
    (error, Vec::from_iter(seen.lock().unwrap().clone()))
}

#[tokio::test]
async fn unanswered_commit_is_unknown_and_releases_nothing() {
    let (error, steps) = fail(Nodes::start(3), "commit").await;
    assert!(error.is_unknown() && !error.is_retryable(), "{error}");
    assert_eq!(steps, ["commit", "stage"]);
}

#[tokio::test]
async fn unanswered_stage_is_a_definite_failure() {
    let (error, steps) = fail(Nodes::start(3), "stage").await;
    assert!(error.is_retryable(), "{error}");
    assert_eq!(steps, ["release", "stage"]);
}

#[tokio::test]
async fn older_nodes_get_no_step_of_a_transaction() {
    let (error, steps) = fail(Nodes::start_as(3, &[Version::THREE], |_| {}), "").await;
    assert!(error.to_string().contains("0.4.0") && steps.is_empty(), "{error} {steps:?}");
}
