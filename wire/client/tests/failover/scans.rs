//! Scans against invalid pages, lost pages and a stalled runtime.

use crate::linearizable::executed;
use crate::nodes::Nodes;
use anser_client::ErrorKind;
use anser_model::Key;
use anser_model::types::operation::{Command, Kind, PieceCommand, Reply, Revision, Summary};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::objection::Objection;
use anser_proto::queries::scan::{KeyContent, ScanReply, ScannedKey};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Three nodes that answer pages with `page`.
fn nodes(page: impl Fn() -> Option<ScanReply> + Clone + Send + Sync + 'static) -> Nodes {
    let nodes = Nodes::start(3);
    let record = nodes.ring().record;
    nodes.script_others(move |request| match request {
        ClientRequest::DescribeRecord => Some(Outcome::Record(record.clone())),
        ClientRequest::Scan(_) => page().map(Outcome::Scan),
        _ => None,
    });
    nodes
}

fn empty_page(next: Option<u32>) -> ScanReply {
    ScanReply { entries: Vec::new(), next, unread: Vec::new() }
}

#[tokio::test]
async fn a_scan_waits_for_nodes_that_are_starting() {
    let nodes = Nodes::start(1);
    let record = nodes.ring().record;
    let is_ready = Arc::new(AtomicBool::new(false));
    nodes.script_others(move |request| match request {
        _ if !is_ready.swap(true, Ordering::Relaxed) => Some(Outcome::Failed(Failure::NotReady)),
        ClientRequest::DescribeRecord => Some(Outcome::Record(record.clone())),
        _ => Some(Outcome::Scan(empty_page(None))),
    });
    let mut scan = nodes.client("client").await.unwrap().keyspace("default").scan();
    assert!(scan.next().await.is_none() && scan.is_complete());
}

#[tokio::test]
async fn a_page_that_does_not_advance_ends_the_scan() {
    let nodes = nodes(|| Some(empty_page(Some(0))));
    let mut scan = nodes.client("client").await.unwrap().keyspace("default").scan();
    assert_eq!(scan.next().await.unwrap().unwrap_err().kind(), ErrorKind::Internal);
    assert!(scan.next().await.is_none() && !scan.is_complete());
}

#[tokio::test]
async fn a_runtime_that_blocks_beyond_the_timeout_does_not_fail_the_scan() {
    const TIMEOUT: Duration = Duration::from_secs(3);
    let is_asked = Arc::new(AtomicBool::new(false));
    let was_asked = Arc::clone(&is_asked);
    let nodes = nodes(move || was_asked.swap(true, Ordering::Relaxed).then(|| empty_page(None)));
    let mut scan = nodes.client("client").await.unwrap().keyspace("default").scan().timeout(TIMEOUT);
    let block = async {
        while !is_asked.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // As a write to a pager does.
        std::thread::sleep(TIMEOUT);
    };
    let (next, ()) = tokio::join!(scan.next(), block);
    assert!(next.is_none() && scan.is_complete(), "{next:?}");
}

#[tokio::test]
async fn a_typed_scan_names_a_collection_with_lost_pages_and_continues() {
    let nodes = Nodes::start(1);
    let record = nodes.ring().record;
    let summary =
        Summary { kind: Kind::List, length: 9, bytes: 900, revision: Revision(1), expires_at_ms: None };
    nodes.script_others(move |request| match request {
        ClientRequest::DescribeRecord => Some(Outcome::Record(record.clone())),
        ClientRequest::Scan(scan) if scan.keys.partition.0 > 0 || scan.keys.first > 0 => {
            Some(Outcome::Scan(empty_page(None)))
        }
        ClientRequest::Scan(scan) if !scan.keys.has_values => {
            let key = Key::new("jobs").unwrap();
            let entries = vec![ScannedKey { position: 0, key, content: KeyContent::Kind(Kind::List) }];
            Some(Outcome::Scan(ScanReply { entries, ..empty_page(None) }))
        }
        ClientRequest::Execute(read)
            if read.request.commands == [Command::Piece(PieceCommand::ReadUpTo(0))] =>
        {
            executed(vec![Reply::Summary(summary)])
        }
        ClientRequest::Scan(_) | ClientRequest::Execute(_) => {
            Some(Outcome::Failed(Objection::LostPage.into()))
        }
        _ => None,
    });
    let keyspace = nodes.client("client").await.unwrap().keyspace("default");
    let mut scan = keyspace.scan().with_large();
    assert!(scan.next().await.unwrap().unwrap().has_lost_pages());
    assert!(scan.next().await.is_none() && scan.is_complete());

    let error = keyspace.scan().typed().next().await.unwrap().unwrap_err();
    assert!(error.kind() == ErrorKind::DataLost && error.to_string().contains("jobs"), "{error}");
}
