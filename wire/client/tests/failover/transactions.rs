//! Transactions against nodes that lose replies, refuse a step or run the previous release.

use crate::nodes::Nodes;
use crate::updates::executed;
use crate::{SHORT, counter};
use anser_client::Error;
use anser_model::types::operation::{Command, Reply, TransactionCommand};
use anser_proto::Version;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Runs a transaction against nodes that ignore the step `lost`. Returns its error, and the steps seen.
async fn fail(lost: &'static str) -> (Error, Vec<&'static str>) {
    let nodes = Nodes::start(3);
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
        if step == lost { None } else { executed(vec![Reply::Done; execute.request.commands.len()]) }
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

/// The reply of a node at which every step of a transaction succeeds.
fn succeed(request: &ClientRequest) -> Option<Outcome> {
    let ClientRequest::Execute(execute) = request else { return None };
    let mut replies = vec![Reply::Done; execute.request.commands.len()];
    if let TransactionCommand::Commit { .. } = execute.request.transaction()? {
        replies[0] = Reply::Committed;
    }
    executed(replies)
}

/// Writes `count` keys in one transaction.
async fn write_keys(nodes: &Nodes, count: usize) -> Result<(), Error> {
    let keyspace = nodes.client("client").await.unwrap().keyspace("default").with_timeout(SHORT);
    let running = keyspace.transaction(|tx| async move {
        for number in 0..count {
            tx.put(format!("k{number}"), "v").await?;
        }
        Ok(())
    });
    running.await
}

/// Reads enough keys for a lease of a second, pauses, and then writes a further key. The nodes answer the
/// first renewal with `renewal`. Returns the numbers of runs, renewals and commits.
async fn run_slowly(versions: &'static [Version], renewal: Reply) -> [usize; 3] {
    let nodes = Nodes::start_as(3, versions, |_| {});
    let (renewals, next_renewal) = counter();
    let (commits, next_commit) = counter();
    nodes.script_others(move |request| {
        let ClientRequest::Execute(execute) = request else { return None };
        match (execute.request.transaction()?, execute.request.commands.get(1)) {
            (TransactionCommand::Renew { .. }, _) if next_renewal() == 0 => executed(vec![renewal.clone()]),
            (TransactionCommand::Commit { .. }, _) => {
                next_commit();
                succeed(request)
            }
            (_, Some(Command::Get)) => executed(vec![Reply::Done, Reply::Value(None)]),
            _ => succeed(request),
        }
    });
    let keyspace = nodes.client("client").await.unwrap().keyspace("default");
    let keyspace = keyspace.with_timeout(Duration::from_secs(60));
    let mut runs = 0;
    let running = keyspace.transaction(|tx| {
        runs += 1;
        async move {
            tx.get_many((0..800).map(|number| format!("k{number}"))).await?;
            tokio::time::sleep(Duration::from_millis(300)).await;
            tx.put("further", "v").await
        }
    });
    running.await.unwrap();
    [runs, renewals.load(Ordering::Relaxed), commits.load(Ordering::Relaxed)]
}

#[tokio::test]
async fn large_transaction_renews_its_lease_unless_its_nodes_are_older() {
    assert!(matches!(run_slowly(&[Version::NEWEST], Reply::Done).await, [1, (1..), 1]));
    assert_eq!(run_slowly(&[Version::OLDEST], Reply::Done).await, [1, 0, 1]);
}

#[tokio::test]
async fn run_that_has_lost_its_lease_restarts_without_a_commit() {
    assert!(matches!(run_slowly(&[Version::NEWEST], Reply::Aborted).await, [2, (1..), 1]));
}

#[tokio::test]
async fn unanswered_commit_is_unknown_and_releases_nothing() {
    let (error, steps) = fail("commit").await;
    assert!(error.is_unknown() && !error.is_retryable(), "{error}");
    assert_eq!(steps, ["commit", "stage"]);
}

#[tokio::test]
async fn unanswered_stage_is_a_definite_failure() {
    let (error, steps) = fail("stage").await;
    assert!(error.is_retryable(), "{error}");
    assert_eq!(steps, ["release", "stage"]);
}

#[tokio::test]
async fn members_of_the_previous_release_allow_the_largest_transactions() {
    let nodes = Nodes::start_as(3, &[Version::OLDEST], |_| {});
    nodes.script_others(succeed);
    write_keys(&nodes, 4096).await.unwrap();
    let error = write_keys(&nodes, 4097).await.unwrap_err();
    assert!(error.to_string().contains("at most 4096 keys"), "{error}");
}

#[tokio::test]
async fn step_that_a_starting_node_refuses_is_sent_again() {
    let nodes = Nodes::start_as(3, &[Version::OLDEST], |_| {});
    let (attempts, next_attempt) = counter();
    nodes.script_others(move |request| {
        let success = succeed(request)?;
        let is_refused = next_attempt().is_multiple_of(2);
        Some(if is_refused { Outcome::Failed(Failure::NotReady) } else { success })
    });
    write_keys(&nodes, 1).await.unwrap();
    assert!(attempts.load(Ordering::Relaxed) >= 4, "the stage and the commit were each refused");
}
