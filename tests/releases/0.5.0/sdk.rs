//! A user's program against the API that release 0.5.0 added to the SDK. **Never edit it**: if it no longer
//! compiles or runs, the SDK has broken compatibility.
//!
//! It names only items that `anser_client` exports and documents. The new structs are not exhaustive, so it
//! reads their fields.

// Later deprecations and lints are no reason to edit it.
#![allow(warnings, clippy::all)]

use anser_client::codec::Text;
use anser_client::delete::{DeleteKeys, DeleteProgress};
use anser_client::keyspaces::{DcName, Properties};
use anser_client::linearizable::Mode;
use anser_client::ring::{
    BadNamePattern, Guard, HeldHealing, JoinPolicy, JoinPolicyChange, NamePattern, NodeName,
};
use anser_client::watch::{Change, RangeEvent, RangeWatch};
use anser_client::{Client, ErrorKind, KeyspaceHandle, KeyspaceName, Level, Result};
use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
/// More keys than a transaction of 0.4.0 could have.
const TRANSACTION_KEYS: usize = 300;

/// Runs against a three-node cluster of `anser dev`, whose certificates are in `certs`.
pub async fn run(addresses: Vec<SocketAddr>, certs: PathBuf) -> Result<()> {
    traits();
    let client = connect(&addresses, &certs, "client").await?;
    let operator = connect(&addresses, &certs, "operator").await?;
    for (keyspace, mode) in [("events", Mode::Available), ("bank", Mode::Linearizable)] {
        let name = KeyspaceName::new(keyspace).unwrap();
        operator.create_grouped_keyspace(&name, mode, Properties::default()).await.unwrap();
        wait_for_keyspace(&client, keyspace).await;
    }
    deletes(client.keyspace("events")).await?;
    range_events(client.keyspace("events")).await?;
    large_transaction(client.keyspace("bank")).await?;
    pieces(client.keyspace("bank")).await?;
    join_policies(&operator).await;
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

fn traits() {
    fn value<T: Clone + Debug + Eq + Send + Sync + 'static>() {}
    fn progress<T: Copy + Debug + Default + PartialEq + Send>() {}
    fn error<T: std::error::Error + Send + Sync + 'static>() {}
    fn shown<T: Display>() {}
    value::<(RangeEvent, RangeEvent<String>, JoinPolicy, JoinPolicyChange, NamePattern, Guard, HeldHealing)>(
    );
    progress::<DeleteProgress>();
    error::<BadNamePattern>();
    shown::<NamePattern>();
    shown::<HeldHealing>();
    let _ = ErrorKind::DataLost;
    let _ = |held: HeldHealing| -> (DcName, Vec<NodeName>, Guard, Vec<NodeName>) {
        (held.dc, held.down, held.guard, held.short_of_space)
    };
    for guard in [Guard::HalfDown, Guard::TooFewNodes, Guard::OtherReplacements, Guard::DiskSpace] {
        assert!(Guard::ALL.contains(&guard));
    }
    assert_eq!(Guard::HalfDown.name(), "half_down");
}

/// Waits until the nodes have learned of a new keyspace.
async fn wait_for_keyspace(client: &Client, keyspace: &str) {
    let started = Instant::now();
    while let Err(error) = client.keyspace(keyspace).get("absent").level(Level::All).await {
        assert!(started.elapsed() < TIMEOUT, "{error}");
    }
}

async fn deletes(events: KeyspaceHandle) -> Result<()> {
    let events = events.text();
    for key in ["{ada}1", "{ada}2", "{bob}1", "{eve}1"] {
        events.put(key, "value").await?;
    }
    let counting: DeleteKeys<'_> = events.delete_group("ada").dry_run();
    assert_eq!(counting.level(Level::Quorum).timeout(TIMEOUT).send().await?, 2);

    let mut reports = Vec::new();
    let deleting = events.delete_group("ada").on_progress(|progress| reports.push(progress));
    assert_eq!(deleting.await?, 2);
    let DeleteProgress { keys, fraction, .. } = *reports.last().unwrap();
    assert_eq!((keys, fraction), (2, None));

    assert_eq!(events.delete_prefix("{bo").await?, 1);
    assert_eq!(events.delete_prefix("").await.unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(events.get("{ada}1").await?, None);
    assert_eq!(events.get("{eve}1").await?.as_deref(), Some("value"));
    Ok(())
}

async fn range_events(events: KeyspaceHandle) -> Result<()> {
    let mut watch: RangeWatch<Text> = events.text().range("eve").watch();
    let RangeEvent::Changed(Change { versions, .. }) = watch.next_event().await.unwrap()? else {
        panic!("the listing has ended before its key");
    };
    assert_eq!(versions[0].value, "value");
    assert_eq!(watch.next_event().await.unwrap()?, RangeEvent::Listed);
    Ok(())
}

async fn large_transaction(bank: KeyspaceHandle) -> Result<()> {
    let bank = bank.json::<usize>();
    let opening = bank.transaction(|tx| async move {
        for account in 0..TRANSACTION_KEYS {
            tx.put(format!("account-{account}"), account).await?;
        }
        Ok(())
    });
    opening.await?;
    assert_eq!(bank.get("account-299").await?, Some(299));
    Ok(())
}

async fn pieces(bank: KeyspaceHandle) -> Result<()> {
    bank.list("jobs").push_back(vec![7; 10]).await?;
    let mut pieces = bank.collection_pieces("jobs");
    assert_eq!(pieces.next().await.unwrap()?.len(), 1);
    assert!(!pieces.has_changed());
    Ok(())
}

async fn join_policies(operator: &Client) {
    let dc = DcName::new("dc1").unwrap();
    let names: NamePattern = "auto-*".parse().unwrap();
    assert_eq!(names, NamePattern::new("auto-*").unwrap());
    assert_eq!(names.as_str(), "auto-*");
    assert!(names.matches(&NodeName::new("auto-1").unwrap()));
    assert!(NamePattern::try_from("Not a name".to_owned()).is_err());

    let policy = JoinPolicy::new(names, NonZeroU16::new(12).unwrap());
    let JoinPolicy { names, max_nodes, .. } = policy.clone();
    assert_eq!((String::from(names).as_str(), max_nodes.get()), ("auto-*", 12));
    operator.change_join_policy(JoinPolicyChange::Set(dc.clone(), policy.clone())).await.unwrap();
    // The node that answers may not have learned of the change yet.
    let expected = BTreeMap::from([(dc.clone(), policy)]);
    let started = Instant::now();
    while operator.join_policies().await.unwrap() != expected {
        assert!(started.elapsed() < TIMEOUT, "the policy has not appeared");
    }
    operator.change_join_policy(JoinPolicyChange::Clear(dc)).await.unwrap();
    operator.change_join_policy(JoinPolicyChange::ClearAll).await.unwrap();
}
