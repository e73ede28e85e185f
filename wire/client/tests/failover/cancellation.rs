//! A request that is dropped at any point leaks nothing, is not retried, and leaves the client working.

use crate::nodes::{Nodes, stored};
use crate::{FULL_ROTATION, SHORT, VALUE, counter, until};
use anser_client::keyspaces::DcName;
use anser_client::{Client, KeyspaceHandle, Profile};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::{Body, Role};
use anser_quic::{ClientEndpoint, Credentials};
use futures_util::FutureExt;
use std::sync::atomic::Ordering;
use std::time::Duration;

async fn keyspace(nodes: &Nodes) -> KeyspaceHandle {
    nodes.client("client").await.unwrap().keyspace("default").with_timeout(SHORT)
}

/// Long enough for the reply of a node without latency samples to be overdue.
const OVERDUE: Duration = Duration::from_millis(20);

/// Starts nodes that acknowledge only writes of the key `answered`.
fn mostly_silent(count: usize) -> Nodes {
    let nodes = Nodes::start(count);
    nodes.script(|_, put| if put.key.as_bytes() == "answered" { stored() } else { None });
    nodes
}

/// Runs an unanswered request until the condition holds, and drops it.
async fn cancel_when(request: impl IntoFuture, condition: impl Fn() -> bool) {
    tokio::select! {
        _ = request.into_future() => panic!("the request ended before it was cancelled"),
        () = until(condition) => {}
    }
}

#[tokio::test]
async fn cancelled_call_frees_its_slot_without_a_reply() {
    let nodes = Nodes::start(1);
    let Profile { addresses, ca, cert, key } = nodes.profile("client", nodes.addresses());
    let endpoint = ClientEndpoint::new(Credentials::load(&ca, &cert, &key).unwrap());
    let connection = endpoint.connect(addresses[0], SHORT).await.unwrap();
    let call = connection.call(Role::Membership, Body::Client(ClientRequest::DescribeCluster), SHORT);
    cancel_when(call, || connection.outstanding() == 1).await;
    assert_eq!(connection.outstanding(), 0);
}

#[tokio::test]
async fn client_works_after_cancellations_during_dials_and_calls() {
    let nodes = Nodes::start(3);
    let keys = keyspace(&nodes).await;
    for nth in 0..FULL_ROTATION {
        let mut put = keys.put(format!("k{nth}"), VALUE).into_future();
        for _ in 0..nth % 5 {
            if (&mut put).now_or_never().is_some() {
                break;
            }
            tokio::task::yield_now().await;
        }
    }
    for _ in 0..FULL_ROTATION {
        keys.put("after", VALUE).await.unwrap();
    }
    let is_sent = |key: String| nodes.writes().iter().any(|(_, put)| *put.key.as_bytes() == key);
    assert!(!(0..FULL_ROTATION).step_by(5).any(|nth| is_sent(format!("k{nth}"))), "these were never polled");
}

#[tokio::test]
async fn cancelled_put_many_starts_no_further_key_or_attempt() {
    let nodes = mostly_silent(1);
    let keys = keyspace(&nodes).await;
    let many = keys.put_many((0..100).map(|nth| (format!("k{nth}"), "v"))).concurrency(4);
    cancel_when(many, || nodes.writes().len() >= 4).await;
    // The node receives requests in order, so this one follows all that were sent before the cancellation.
    keys.put("answered", "v").await.unwrap();
    let sent = || nodes.writes().into_iter().filter(|(_, put)| put.key.as_bytes().starts_with(b"k"));
    let before = sent().count();
    // Lasts longer than an attempt, after which the cancelled writes would be retried.
    assert!(keys.put("other", "v").timeout(Duration::from_secs(1)).await.unwrap_err().is_unknown());
    assert_eq!(sent().count(), before);
    assert_eq!(sent().filter(|(_, put)| !put.retry).count(), 4);
}

#[tokio::test]
async fn caller_that_always_cancels_still_fails_over_from_a_silent_node() {
    let nodes = Nodes::start(3);
    nodes.script(|node, _| if node == 0 { None } else { stored() });
    let keys = keyspace(&nodes).await;
    let unanswered = || nodes.writes().iter().filter(|(node, _)| *node == 0).count();
    for _ in 0..FULL_ROTATION {
        let before = unanswered();
        // Gives up long before the attempt would time out.
        let impatience = async {
            until(|| unanswered() > before).await;
            tokio::time::sleep(OVERDUE).await;
        };
        tokio::select! {
            stored = keys.put("k", VALUE) => drop(stored.unwrap()),
            () = impatience => {}
        }
    }
    assert!((1..16).contains(&unanswered()), "{} puts went to the silent node", unanswered());
}

#[tokio::test]
async fn cancellation_does_not_send_the_next_request_to_another_data_centre() {
    let nodes = Nodes::start_with(2, |record| {
        let remote = record.roster.iter_mut().find(|entry| entry.name.as_str() == "n1");
        remote.unwrap().dc = DcName::new("dc2").unwrap();
    });
    nodes.script(|_, put| if put.key.as_bytes() == "answered" { stored() } else { None });
    let client = Client::connect(nodes.profile("client", vec![nodes.addresses()[0]])).await.unwrap();
    let keys = client.keyspace("default").with_timeout(SHORT);
    let mut put = keys.put("k", "v").into_future();
    cancel_when(&mut put, || !nodes.writes().is_empty()).await;
    tokio::time::sleep(OVERDUE).await;
    drop(put);
    keys.put("answered", "v").await.unwrap();
    assert!(nodes.writes().iter().all(|(node, _)| *node == 0), "{:?}", nodes.writes());
}

#[tokio::test]
async fn dropped_scan_does_not_demote_a_node() {
    let nodes = Nodes::start(1);
    let (pages, next_page) = counter();
    let (probes, next_probe) = counter();
    let record = nodes.ring().record;
    nodes.script_others(move |request| {
        match request {
            ClientRequest::DescribeRecord => return Some(Outcome::Record(record.clone())),
            ClientRequest::Scan(_) => next_page(),
            ClientRequest::DescribeModes => next_probe(),
            _ => 0,
        };
        None
    });
    let keys = keyspace(&nodes).await;
    let mut scan = keys.scan();
    cancel_when(scan.next(), || pages.load(Ordering::Relaxed) > 0).await;
    tokio::time::sleep(OVERDUE).await;
    drop(scan);
    // A demoted node is probed immediately, so the probe would arrive before this put.
    tokio::time::sleep(OVERDUE).await;
    keys.put("k", "v").await.unwrap();
    assert_eq!(probes.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn write_after_a_cancelled_one_is_newer_even_if_the_clock_is_set_back() {
    let nodes = Nodes::start(1);
    let (_counter, next_write) = counter();
    nodes.script(move |_, put| match put.key.as_bytes().as_ref() {
        b"cancelled" => None,
        _ if next_write() == 0 => Some(Outcome::Failed(Failure::BadClock { node_ms: put.issued.ms() - 500 })),
        _ => stored(),
    });
    let keys = keyspace(&nodes).await;
    cancel_when(keys.put("cancelled", "v"), || !nodes.writes().is_empty()).await;
    keys.put("later", "v").await.unwrap();
    let writes = nodes.writes();
    assert!(writes.last().unwrap().1.issued > writes[0].1.issued, "{writes:?}");
}
