//! A user's program against the API that release 0.6.0 added to the SDK. **Never edit it**: if it no longer
//! compiles or runs, the SDK has broken compatibility.
//!
//! It names only items that `anser_client` exports and documents. The new structs are not exhaustive, so it
//! reads their fields.

// Later deprecations and lints are no reason to edit it.
#![allow(warnings, clippy::all)]

use anser_client::feed::{BadCursor, Feed, FeedBatch, FeedChange, FeedCursor, FeedPosition};
use anser_client::ring::{Blocker, HeldRemoval, NodeName};
use anser_client::scan::ScanEntry;
use anser_client::{Bytes, Client, ClientEvent, ClientEvents, ErrorKind, Key, KeyspaceHandle, KeyspaceName};
use anser_client::{Level, Repair, RepairError, Result, RingError, Site};
use futures_util::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
const RETENTION: Duration = Duration::from_secs(3600);
const PROFILE: &str = r#"
[cluster]
addresses = ["ADDRESS"]
local_dc = "dc1"
site_failover = true
discover = true

[tls]
ca = "ca.pem"
cert = "operator.pem"
key = "operator.key"
"#;

/// Runs against a three-node cluster of `anser dev`, whose certificates are in `certs`.
pub async fn run(addresses: Vec<SocketAddr>, certs: PathBuf) -> Result<()> {
    traits();
    fields();
    let client = connect(&addresses, &certs).await?;
    let profile = certs.join("routing.toml");
    std::fs::write(&profile, PROFILE.replace("ADDRESS", &addresses[0].to_string())).unwrap();
    let operator = Client::builder().profile(&profile).timeout(TIMEOUT).connect().await?;
    sites(client.keyspace("default")).await?;
    events(&client, &addresses).await;

    let refused = client.keyspace("default").feed().next().await.unwrap();
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::NoFeed);
    set_feed(&operator, Some(RETENTION)).await;
    feeds(client.keyspace("default")).await?;
    cursors(client.keyspace("default")).await?;
    set_feed(&operator, None).await;
    client.close().await;
    operator.close().await;
    Ok(())
}

async fn connect(addresses: &[SocketAddr], certs: &Path) -> Result<Client> {
    let cert = certs.join("client.pem");
    let key = certs.join("client.key");
    let builder = Client::builder().hosts(addresses).tls_files(certs.join("ca.pem"), cert, key);
    builder.local_dc("dc1").site_failover(false).discover(false).timeout(TIMEOUT).connect().await
}

fn traits() {
    fn value<T: Clone + Debug + Eq + Send + Sync + 'static>() {}
    fn batch<T: Clone + Debug + Send + Sync + 'static>() {}
    fn label<T: Copy + Hash + Display>() {}
    fn ordered<T: Default + Ord + Hash>() {}
    fn saved<T: Display + Serialize + DeserializeOwned>() {}
    fn error<T: std::error::Error + Copy + Into<anser_client::Error>>() {}
    fn stream<T: Stream<Item = I> + Debug + Send + Unpin + 'static, I>() {}
    value::<(Site, ClientEvent, FeedChange, FeedCursor, FeedPosition, BadCursor, HeldRemoval)>();
    batch::<FeedBatch>();
    label::<Site>();
    ordered::<FeedPosition>();
    saved::<FeedCursor>();
    saved::<FeedPosition>();
    saved::<HeldRemoval>();
    error::<BadCursor>();
    stream::<Feed, Result<FeedBatch>>();
    stream::<ClientEvents, ClientEvent>();
}

fn fields() {
    let _ = (RingError::RuntimeEnded, RepairError::RuntimeEnded);
    let _ =
        [BadCursor::Malformed, BadCursor::UnknownVersion(9), BadCursor::OtherKeyspace, BadCursor::OtherPart];
    let _ = |repair: Repair| repair.damaged.is_subset(&repair.away);
    let _ = |held: HeldRemoval| Blocker::RemovalHeld(held);
    let _ = |held: HeldRemoval| -> (NodeName, bool, Vec<NodeName>, usize) {
        (held.member, held.is_quorum_alone, held.partners, held.lost_directories)
    };
    let _ = |batch: FeedBatch| -> (Vec<Range<FeedPosition>>, bool, f64, bool) {
        (batch.resyncs, batch.begins_round, batch.progress, batch.outlasts_retention)
    };
    let _ = |change: FeedChange| -> (FeedPosition, Key, Option<ScanEntry>) {
        (change.position, change.key, change.entry)
    };
    let _ =
        |position: FeedPosition| -> (u16, u32, Bytes) { (position.partition, position.hash, position.key) };
    let _ = |mut events: ClientEvents| -> Option<ClientEvent> { events.wait() };
    let _ = |node: String, address: SocketAddr, reason: String| ClientEvent::Disconnected {
        node,
        address,
        reason,
    };
    let _ = |from: String, to: String| ClientEvent::FailedOver { from, to };
    let _ = |from: String, to: String| ClientEvent::Returning { from, to };
    let _ = |from: String, to: String| ClientEvent::Returned { from, to };
    let _ = |missed: u64| ClientEvent::Lagged { missed };
    let _ = ClientEvent::CredentialsReloaded;
}

async fn sites(users: KeyspaceHandle) -> Result<()> {
    let users = users.text().with_level(Level::All);
    let site: Site = users.put("ada", "Lovelace").await?.site;
    assert_eq!(site.as_str(), "dc1");
    assert_eq!(users.entry("ada").await?.site, site);
    Ok(())
}

async fn events(client: &Client, addresses: &[SocketAddr]) {
    let event = client.events().recv().await.unwrap();
    assert_eq!(event.name(), "connected");
    let ClientEvent::Connected { node, address } = &event else { panic!("{event}") };
    assert!(["n1", "n2", "n3"].contains(&node.as_str()));
    assert!(addresses.contains(address));
}

async fn set_feed(operator: &Client, retention: Option<Duration>) {
    let name = KeyspaceName::default();
    operator.set_feed(&name, retention).await.unwrap();
    // The node that answers may not have learned of the change yet.
    let started = Instant::now();
    while operator.ring().await.unwrap().feed_retention(&name) != retention {
        assert!(started.elapsed() < TIMEOUT, "the retention has not changed");
    }
}

/// The changes of a feed's next round, and the cursor after them.
async fn round(mut feed: Feed) -> Result<(Vec<FeedChange>, FeedCursor)> {
    let mut changes = Vec::new();
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        let batch = match feed.next().await.unwrap() {
            Err(error) if error.is_retryable() => continue,
            batch => batch?,
        };
        changes.extend(batch.changes);
        if batch.is_caught_up {
            return Ok((changes, batch.cursor));
        }
    }
    panic!("the round has not ended");
}

/// Reads the key that `sites` has written, and then its next value.
async fn feeds(users: KeyspaceHandle) -> Result<()> {
    let users = users.text();
    let feed = users.feed().typed().level(Level::Quorum).timeout(TIMEOUT);
    let (changes, cursor) = round(feed.interval(Duration::from_millis(100)).batch_size(100)).await?;
    assert_eq!(changes[0].key, Key::new("ada").unwrap());
    assert_eq!(changes[0].value(&users)?.as_deref(), Some("Lovelace"));
    assert!(!changes[0].entry.as_ref().unwrap().has_lost_pages());

    users.put("ada", "King").level(Level::All).await?;
    let (changes, _) = round(users.feed().after(cursor)).await?;
    assert_eq!(changes[0].value(&users)?.as_deref(), Some("King"));
    Ok(())
}

async fn cursors(users: KeyspaceHandle) -> Result<()> {
    let (changes, cursor) = round(users.feed().after(None).from_now().part(0, 2)).await?;
    assert!(changes.is_empty());
    assert!(!cursor.is_within_round());
    assert_eq!(cursor.without_key(), cursor);
    assert_eq!(FeedCursor::from_bytes(&cursor.to_bytes()).unwrap(), cursor);
    assert_eq!(cursor.to_string().parse::<FeedCursor>().unwrap(), cursor);
    let refused = round(users.feed().after(cursor).part(1, 2)).await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::BadCursor);
    Ok(())
}
