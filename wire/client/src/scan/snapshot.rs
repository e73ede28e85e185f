//! Snapshots of linearizable keyspaces, for `anser backup`. This module may change in any release.
//!
//! A [`Snapshot`] takes the cut and keeps its pins alive. A [`SnapshotScan`] reads one keyspace from them.
//! After an error, [`SnapshotScan::remainder`] lets an ordinary scan finish the keyspace. An [`ExactScan`]
//! reads only the keys that have changed since a round of the change feed.

mod exact;
mod keys;
mod pieces;
mod pins;
mod remainder;

use super::source::{FetchOptions, ScannedKeyspace, denied};
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result, unexpected};
use crate::operations::delivery::{Delivery, Subject};
use anser_model::ring::Record;
use anser_model::{KeyspaceId, KeyspaceName};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::drivers::feed::FeedCursor;
use anser_proto::drivers::retry::OpError;
use anser_proto::queries::pin::{PIN_LEASE_US, PinObstacle};
use anser_proto::queries::snapshot::{Cut, NoCut, Pin, SnapshotReply, SnapshotRequest};
use bytes::Bytes;
pub use exact::{ExactEntry, ExactScan};
pub use keys::SnapshotScan;
pub use pieces::SnapshotPieces;
use pins::Pins;
pub use remainder::Remainder;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Most attempts to take a cut.
const CUTS_MAX: u32 = 3;
/// The pause before another attempt. Holds that were not resumed have ended by then.
const CUT_PAUSE: Duration = Duration::from_millis(1200);
/// The interval between renewals. Several in a row can be lost before a pin ends.
const RENEWAL_INTERVAL: Duration = Duration::from_micros(PIN_LEASE_US / 6);
/// The timeout of a release. Pins that it misses end with their leases.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The pinned state of some keyspaces at one instant. Dropping it leaves the pins to end with their leases.
#[derive(Debug)]
pub struct Snapshot {
    client: Client,
    /// The ring record that names the keyspaces of the cut.
    record: Record,
    cut: Arc<Cut>,
    timeout: Duration,
    /// The task that renews the pins. It ends when this is dropped.
    renewal: JoinSet<()>,
}

impl Client {
    /// Takes one snapshot of those of the keyspaces that exist and are linearizable. Writes to them pause
    /// briefly. `timeout` applies to each request of the snapshot, including its retries.
    #[doc(hidden)]
    pub async fn snapshot(&self, keyspaces: &[KeyspaceName], timeout: Duration) -> Result<Snapshot> {
        let mut attempts = 1;
        let (record, cut) = loop {
            match take_cut(self, keyspaces, timeout).await {
                Ok(taken) => break taken,
                Err(error) if attempts == CUTS_MAX || !may_pass(&error) => return Err(error),
                Err(_) => tokio::time::sleep(CUT_PAUSE).await,
            }
            attempts += 1;
        };
        let mut renewal = JoinSet::new();
        renewal.spawn(renew(self.clone(), cut.pins.clone()));
        Ok(Snapshot { client: self.clone(), record, cut: Arc::new(cut), timeout, renewal })
    }
}

impl Snapshot {
    /// The time of the cut, as Unix time in milliseconds.
    pub fn time_ms(&self) -> u64 {
        self.cut.time_ms
    }

    /// Starts to read a keyspace. Sends no request.
    pub fn scan(&self, keyspace: &KeyspaceName) -> Result<SnapshotScan> {
        let handle = self.client.keyspace(keyspace.as_str()).with_timeout(self.timeout);
        SnapshotScan::new(self.pins(keyspace)?, handle)
    }

    /// Starts to read a keyspace's difference from what its feed has reported. `cursor` must have ended a
    /// round of the whole keyspace before the cut. Sends no request.
    pub fn changes_since(&self, keyspace: &KeyspaceName, cursor: &FeedCursor) -> Result<ExactScan> {
        let handle = self.client.keyspace(keyspace.as_str()).with_timeout(self.timeout);
        ExactScan::new(self.pins(keyspace)?, cursor, handle)
    }

    fn pins(&self, keyspace: &KeyspaceName) -> Result<Pins> {
        let options = FetchOptions {
            prefix: Bytes::new(),
            has_values: true,
            is_typed: true,
            level: None,
            all_reachable: false,
            timeout: self.timeout,
        };
        let scope =
            ScannedKeyspace::new(self.client.clone(), keyspace.clone(), options, self.record.clone())?;
        if !scope.is_linearizable() {
            return Err(denied(Failure::UnknownKeyspace, keyspace));
        }
        Ok(Pins { scope, cut: Arc::clone(&self.cut) })
    }

    /// Ends the pins, so that the nodes can free their disk space.
    pub async fn release(mut self) {
        self.renewal.abort_all();
        let release = SnapshotRequest::Release(self.cut.pins.clone());
        let _best_effort = send(&self.client, release, RELEASE_TIMEOUT).await;
    }
}

/// One attempt. It reads the ring again, since a keyspace may have been dropped.
async fn take_cut(client: &Client, keyspaces: &[KeyspaceName], timeout: Duration) -> Result<(Record, Cut)> {
    let record = client.newest_ring().await?.record;
    let known = keyspaces.iter().filter_map(|name| Some((record.keyspace(name)?.id, name.clone())));
    let selected: Vec<(KeyspaceId, KeyspaceName)> =
        known.filter(|(id, _)| record.is_linearizable(*id)).collect();
    let Some((_, first)) = selected.first().cloned() else {
        return Err(Error::new(ErrorKind::UnknownKeyspace, "no selected keyspace is linearizable"));
    };
    let outcome = send(client, SnapshotRequest::Take(selected), timeout).await;
    match outcome.map_err(|last| Error::of_read(last, &first))? {
        Outcome::Snapshot(reply) => match *reply {
            SnapshotReply::Taken(cut) => Ok((record, cut)),
            SnapshotReply::NotTaken(why) => Err(Error::new(ErrorKind::Unavailable, explain(why, &record))),
            other => Err(unexpected(&other, false)),
        },
        other => Err(unexpected(&other, false)),
    }
}

/// Whether a later attempt can succeed. Other errors have had their retries, or are final.
fn may_pass(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::UnknownKeyspace)
}

fn explain(why: NoCut, record: &Record) -> String {
    let (node, obstacle) = match why {
        NoCut::OlderMember => return "not every member is known to run release 0.5.0 or later".to_owned(),
        NoCut::NoQuorum => {
            return "some partition had no majority of replicas that paused in time".to_owned();
        }
        NoCut::Declined(node, obstacle) => (node, obstacle),
    };
    let node = record.entry(&node).map_or_else(|| node.to_string(), |entry| entry.name.to_string());
    match obstacle {
        PinObstacle::Busy => format!("node {node} was too busy to pause its replicas"),
        PinObstacle::TooManyPins => format!("node {node} serves too many other backups"),
        PinObstacle::LowDiskSpace => format!("node {node} is short of disk space"),
    }
}

/// Renews the pins until the task is aborted. A pin that has ended shows in the reads.
async fn renew(client: Client, pins: Vec<Pin>) {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        let _best_effort = send(&client, SnapshotRequest::Renew(pins.clone()), RENEWAL_INTERVAL).await;
    }
}

async fn send(client: &Client, request: SnapshotRequest, timeout: Duration) -> Result<Outcome, OpError> {
    let delivery = Delivery { subject: Subject::Snapshot, bytes: 0, timeout };
    let request = ClientRequest::Snapshot(Box::new(request));
    client.shared.execute(delivery, |_, _, _| request.clone()).await
}
