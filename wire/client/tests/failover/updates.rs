//! Typed commands against nodes that lose replies, refuse requests or run an older release.

use crate::SHORT;
use crate::nodes::Nodes;
use anser_client::keyspaces::QuorumKind;
use anser_client::types::Counter;
use anser_model::RingVersion;
use anser_model::state::register::hands_over_data;
use anser_model::types::operation::Reply;
use anser_proto::Version;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::consensus::register::ExecuteReply;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub fn executed(replies: Vec<Reply>) -> Option<Outcome> {
    let ring_version = RingVersion(1);
    Some(Outcome::Executed(ExecuteReply { replies, replicas: 3, durable: 2, fallbacks: 0, ring_version }))
}

/// Starts three nodes that answer probes. They give the first other request the reply `first`, and later
/// ones `rest`. Also returns the number of those requests.
async fn start(first: Option<Outcome>, rest: Reply) -> (Nodes, Counter, Arc<AtomicUsize>) {
    let nodes = Nodes::start(3);
    let count = Arc::new(AtomicUsize::new(0));
    let requests = Arc::clone(&count);
    nodes.script_others(move |request| match request {
        ClientRequest::Execute(probe) if probe.is_probe() => executed(Vec::new()),
        ClientRequest::Execute(_) if requests.fetch_add(1, Ordering::SeqCst) == 0 => first.clone(),
        ClientRequest::Execute(_) => executed(vec![rest.clone()]),
        _ => None,
    });
    let counter = nodes.client("client").await.unwrap().counter("default", "k").with_timeout(SHORT);
    (nodes, counter, count)
}

#[tokio::test]
async fn update_that_may_have_been_delivered_is_never_resent() {
    for first in [None, Some(Outcome::Failed(Failure::Unknown { acked: 1, needed: 2 }))] {
        let (_nodes, counter, requests) = start(first, Reply::Integer(1)).await;
        let error = counter.add(1).timeout(Duration::from_secs(2)).await.unwrap_err();
        assert!(error.is_unknown() && !error.is_retryable(), "{error}");
        assert_eq!(requests.load(Ordering::SeqCst), 1);
    }
}

#[tokio::test]
async fn refused_update_and_unanswered_read_are_resent() {
    for refusal in [Failure::NotReady, Failure::Overloaded, Failure::TooOld] {
        let (_nodes, counter, _) = start(Some(Outcome::Failed(refusal)), Reply::Integer(7)).await;
        assert_eq!(counter.add(1).await.unwrap(), 7);
    }
    let (_nodes, counter, _) = start(None, Reply::Bytes("7".into())).await;
    assert_eq!(counter.get().await.unwrap(), Some(7));
}

#[tokio::test]
async fn client_names_the_release_that_older_nodes_need() {
    let nodes = Nodes::start_as(3, &[Version::FIVE, Version::FOUR], |_| {});
    let error = nodes.client("client").await.err().unwrap();
    assert!(error.to_string().contains("first install 0.6.0"), "{error}");
}

/// Pops from a strict keyspace whose mode no node reports. Returns whether each attempt was to be kept.
async fn pop_without_a_known_mode(is_linearizable: bool) -> Vec<bool> {
    let nodes = Nodes::start_with(3, |record| record.keyspaces[0].quorum = QuorumKind::Strict);
    let attempts = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&attempts);
    nodes.script_others(move |request| match request {
        ClientRequest::Execute(execute) if !hands_over_data(&execute.request.commands) => {
            executed(Vec::new())
        }
        ClientRequest::Execute(pop) => {
            let is_kept = pop.request.keeping().is_some();
            log.lock().unwrap().push(is_kept);
            match is_kept && !is_linearizable {
                true => Some(Outcome::Failed(Failure::NotLinearizable)),
                false => executed(vec![Reply::Nil]),
            }
        }
        _ => None,
    });
    let client = nodes.client("client").await.unwrap();
    assert_eq!(client.keyspace("default").with_timeout(SHORT).list("jobs").pop_front().await.unwrap(), None);
    attempts.lock().unwrap().clone()
}

#[tokio::test]
async fn pop_has_its_reply_kept_before_the_client_knows_the_mode() {
    assert_eq!(pop_without_a_known_mode(true).await, [true]);
    assert_eq!(pop_without_a_known_mode(false).await, [true, false]);
}
