//! A user's program against the API that release 0.4.0 added to the SDK. **Never edit it**: if it no longer
//! compiles or runs, the SDK has broken compatibility.
//!
//! It names only items that `anser_client` exports. The new structs are not exhaustive, so it reads their
//! fields.

// Later deprecations and lints are no reason to edit it.
#![allow(warnings, clippy::all)]

use anser_client::access::{Access, CertificateName, Rights};
use anser_client::codec::{Raw, Text};
use anser_client::keyspaces::Properties;
use anser_client::linearizable::{Mode, Transaction};
use anser_client::scan::{Range, ScanEntry};
use anser_client::types::{Elements, LargeCollection, Pieces, StoredCollection};
use anser_client::watch::{Change, Marker, RangeWatch, Watch};
use anser_client::{Bytes, Client, ErrorKind, Key, KeyspaceHandle, KeyspaceName, Level, Result};
use futures_util::Stream;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3600);
/// A list of this many items of this size exceeds 4 MiB.
const LARGE_ITEMS: u64 = 90;
const LARGE_ITEM_BYTES: usize = 50_000;

/// Runs against a three-node cluster of `anser dev`, whose certificates are in `certs`.
pub async fn run(addresses: Vec<SocketAddr>, certs: PathBuf) -> Result<()> {
    traits();
    let client = connect(&addresses, &certs, "client").await?;
    let operator = connect(&addresses, &certs, "operator").await?;
    keyspaces(&operator).await;
    for name in ["events", "bank"] {
        wait_for_keyspace(&client, name).await;
    }
    ranges(client.keyspace("events")).await?;
    key_watches(client.keyspace("events")).await?;
    range_watches(client.keyspace("events")).await?;
    transactions(&client).await?;
    elements(client.keyspace("bank")).await?;
    large_collections(client.keyspace("bank")).await?;
    access(&operator).await;
    client.close().await;
    operator.close().await;
    Ok(())
}

async fn connect(addresses: &[SocketAddr], certs: &Path, name: &str) -> Result<Client> {
    let cert = certs.join(format!("{name}.pem"));
    let key = certs.join(format!("{name}.key"));
    let builder = Client::builder().hosts(addresses).tls_files(certs.join("ca.pem"), cert, key);
    builder.timeout(TIMEOUT).connect().await
}

fn name(text: &str) -> KeyspaceName {
    KeyspaceName::new(text).unwrap()
}

fn key(text: &'static str) -> Key {
    Key::new(text).unwrap()
}

fn traits() {
    fn value<T: Clone + Debug + Eq + Send + Sync + 'static>() {}
    fn reader<T: Debug + Send + 'static>() {}
    fn stream<T: Stream<Item = Result<I>> + Debug + Send + Unpin, I>() {}
    value::<(Marker, Change, Change<String>, LargeCollection)>();
    reader::<(Transaction, Transaction<Text>, Pieces, Elements<Bytes>)>();
    stream::<Range, ScanEntry>();
    stream::<Watch<Text>, Option<String>>();
    stream::<RangeWatch<Raw>, Change>();
}

async fn keyspaces(operator: &Client) {
    for (keyspace, mode) in [("events", Mode::Available), ("bank", Mode::Linearizable)] {
        operator.create_grouped_keyspace(&name(keyspace), mode, Properties::default()).await.unwrap();
    }
    let ring = operator.newest_ring().await.unwrap();
    assert!(ring.is_grouped(&name("events")) && !ring.is_grouped(&name("default")));
    let (_, mode) = ring.keyspaces().into_iter().find(|(it, _)| it.name == name("bank")).unwrap();
    assert_eq!(mode, Mode::Linearizable);
}

/// Waits until the nodes have learned of a new keyspace.
async fn wait_for_keyspace(client: &Client, keyspace: &str) {
    let started = Instant::now();
    while let Err(error) = client.keyspace(keyspace).get("absent").level(Level::All).await {
        assert!(started.elapsed() < TIMEOUT, "{error}");
    }
}

async fn ranges(events: KeyspaceHandle) -> Result<()> {
    let events = events.text();
    for rest in ["a1", "a2", "a3", "b1"] {
        events.put(format!("{{ada}}{rest}"), rest).await?;
    }
    let mut first: Range<Text> = events.range("ada").prefix("a").reverse().limit(1);
    assert_eq!(first.next_value().await.unwrap()?, (key("{ada}a3"), "a3".to_owned()));
    let cursor: Key = first.cursor().unwrap();
    let rest = events.range("ada").from("a2").to("b").reverse().after(&cursor);
    let mut rest = rest.level(Level::Quorum).timeout(TIMEOUT).keys_only();
    let ScanEntry { key: found, large, .. } = rest.next().await.unwrap()?;
    assert!(found == key("{ada}a2") && large.is_none());
    assert!(rest.next().await.is_none() && rest.is_complete());
    let _ = events.range("ada").typed();
    Ok(())
}

async fn key_watches(events: KeyspaceHandle) -> Result<()> {
    let events = events.text();
    let mut watch: Watch<Text> = events.watch("banner");
    assert_eq!(watch.next().await.unwrap()?, None);
    let saved: Vec<u8> = watch.marker().to_bytes();
    events.put("banner", "sale").await?;
    assert_eq!(watch.next().await.unwrap()?.as_deref(), Some("sale"));
    let mut resumed = events.watch("banner").after(Marker::from_bytes(&saved)?);
    assert_eq!(resumed.next_entry().await.unwrap()?.versions[0].value, "sale");
    assert_ne!(resumed.marker(), Marker::default());
    Ok(())
}

async fn range_watches(events: KeyspaceHandle) -> Result<()> {
    let events = events.text();
    let mut watch: RangeWatch<Text> = events.range("ada").prefix("b").watch();
    let Change { key: found, versions, .. } = watch.next().await.unwrap()?;
    assert!(found == key("{ada}b1") && versions[0].value == "b1");
    events.delete(&found).await?;
    let mut resumed = events.range("ada").prefix("b").watch().after(watch.marker());
    assert_eq!(resumed.next_value().await.unwrap()?, (found, None));
    Ok(())
}

async fn transactions(client: &Client) -> Result<()> {
    let bank = client.keyspace("bank").json::<i64>();
    let seen = bank.transaction(|tx| async move {
        tx.put("ada", 70).await?;
        tx.with_ttl(HOUR).put("bob", &30).await?;
        tx.codec::<Text>().put("note", "paid").await?;
        tx.delete("note").await?;
        tx.get_many(["ada", "bob", "note"]).await
    });
    assert_eq!(seen.await?, [Some(70), Some(30), None]);
    let refused = bank.try_transaction(|tx: Transaction<_>| async move {
        let balance = tx.get("ada").await?;
        tx.put("ada", 0).await?;
        Ok(Err::<(), _>(balance))
    });
    assert_eq!((refused.await?, bank.get("ada").await?), (Err(Some(70)), Some(70)));
    let available = client.keyspace("events");
    let error = available.transaction(|tx| async move { tx.get("ada").await }).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotLinearizable);
    Ok(())
}

async fn only<T>(mut elements: Elements<T>) -> Result<T> {
    let element = elements.next().await.unwrap()?;
    assert!(elements.next().await.is_none());
    Ok(element)
}

async fn elements(bank: KeyspaceHandle) -> Result<()> {
    let bank = bank.json::<u8>();
    bank.list("list").push_back(&1).await?;
    bank.map("map").insert("field", &2).await?;
    bank.set("set").insert(&3).await?;
    bank.sorted_set("scores").insert(&4, 0.5).await?;
    assert_eq!(only(bank.list("list").scan()).await?, 1);
    assert_eq!(only(bank.map("map").scan()).await?, (Bytes::from("field"), 2));
    assert_eq!(only(bank.set("set").scan()).await?, 3);
    assert_eq!(only(bank.sorted_set("scores").scan()).await?, (4, 0.5));
    Ok(())
}

async fn large_collections(bank: KeyspaceHandle) -> Result<()> {
    for _ in 0..LARGE_ITEMS {
        bank.list("{jobs}all").push_back(vec![7; LARGE_ITEM_BYTES]).await?;
    }
    let in_range = bank.range("jobs").with_large().next().await.unwrap()?;
    let in_scan = bank.scan().prefix("{jobs}").with_large().next().await.unwrap()?;
    assert_eq!(in_range.large, in_scan.large);
    let LargeCollection { type_name, length, expires_at_ms, .. } = in_scan.large.unwrap();
    assert_eq!((type_name, length, expires_at_ms), ("list", LARGE_ITEMS, None));

    let mut pieces: Pieces = bank.collection_pieces("{jobs}all");
    let first: StoredCollection = pieces.next().await.unwrap()?;
    let second = pieces.next().await.unwrap()?;
    assert!(!second.is_empty());
    bank.replace_collection("copy", &first).await?;
    bank.extend_collection("copy", &second, first.len()).await?;
    assert_eq!(bank.find_piece("copy", &second, first.len()).await?, Some(first.len() + second.len()));
    Ok(())
}

async fn access(operator: &Client) {
    assert_eq!(operator.members_without_access_backup().await, Ok(Vec::new()));
    let saved = [(CertificateName::new("leaked").unwrap(), Rights::Revoked)];
    let Access { list, .. } = operator.restore_access(&saved).await.unwrap();
    assert!(list.is_revoked("leaked"));
}
