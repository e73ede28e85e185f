//! A scan's requests to the cluster: the checks before it starts, and each page with its retries.

use super::by_key;
use super::cursor::{HashSpace, PARTITION_WIDTH, locate};
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result, RingError};
use crate::operations::delivery::{Delivery, Subject};
use crate::operations::trace::TraceSpan;
use anser_model::group::KeyGroup;
use anser_model::ring::Record;
use anser_model::{KeyspaceName, Level, NodeId, PartitionId};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::drivers::prefetch::Fetch;
use anser_proto::drivers::range::InvalidPage;
use anser_proto::drivers::retry::{Cause, OpError};
use anser_proto::queries::range::{Boundary, PageOrder, RangeReply};
use anser_proto::queries::scan::{KeySelection, ScanRequest, ScannedKey};
use bytes::Bytes;
use std::time::{Duration, Instant};

/// The pause before the nodes are asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// The options that apply to every page.
#[derive(Clone, Debug)]
pub(super) struct FetchOptions {
    pub prefix: Bytes,
    pub has_values: bool,
    pub is_typed: bool,
    pub level: Option<Level>,
    pub all_reachable: bool,
    pub timeout: Duration,
}

/// A page of entries of type `E`.
pub(super) struct Fetched<E> {
    pub entries: Vec<E>,
    /// The start of the next page; `None` if this one reached the end of its fetch.
    pub next: Option<Boundary>,
    pub unread: Vec<NodeId>,
    pub payload_bytes: usize,
}

/// Fetches the pages of a scan: from the replicas, or from the pins of a snapshot.
pub(super) trait PageSource: Send + Sync + 'static {
    type Entry: Send + 'static;

    /// The keyspace and the options.
    fn scope(&self) -> &ScannedKeyspace;

    /// An entry's position in its partition.
    fn position(entry: &Self::Entry) -> u32;

    /// Fetches a page, with retries.
    fn page(&self, fetch: &Fetch) -> impl Future<Output = Result<Fetched<Self::Entry>>> + Send;
}

/// A keyspace that is being scanned, and the source of its current keys.
pub(super) struct ScannedKeyspace {
    pub client: Client,
    pub name: KeyspaceName,
    options: FetchOptions,
    /// The ring record at the scan's start.
    pub record: Record,
    pub space: HashSpace,
}

impl ScannedKeyspace {
    /// Looks up the keyspace. Retries until the timeout.
    pub async fn open(client: Client, name: KeyspaceName, options: FetchOptions) -> Result<ScannedKeyspace> {
        let record = fetch_record(&client, &name, options.timeout).await?;
        ScannedKeyspace::new(client, name, options, record)
    }

    /// Looks up the keyspace in a given ring record.
    pub fn new(
        client: Client,
        name: KeyspaceName,
        options: FetchOptions,
        record: Record,
    ) -> Result<ScannedKeyspace> {
        let keyspace = record.keyspace(&name).ok_or_else(|| denied(Failure::UnknownKeyspace, &name))?;
        Ok(ScannedKeyspace { space: HashSpace::new(&record, keyspace.id), client, name, options, record })
    }

    /// Whether the keyspace is linearizable.
    pub fn is_linearizable(&self) -> bool {
        self.record.is_linearizable(self.space.keyspace)
    }

    /// The name of a current member, or of one at the scan's start.
    pub fn name_of(&self, node: &NodeId) -> String {
        let view = self.client.shared.view();
        name_in(if view.record.entry(node).is_some() { &view.record } else { &self.record }, node)
    }

    /// Sends a request about one partition, with the retries of a page.
    pub async fn send(
        &self,
        partition: PartitionId,
        fetch: Option<&Fetch>,
        request: ClientRequest,
    ) -> Result<Outcome> {
        let subject = Subject::Page {
            keyspace: &self.name,
            partition,
            level: self.options.level,
            segment: fetch.map_or(0, |fetch| fetch.segment),
            is_prefetch: fetch.is_some_and(|fetch| fetch.is_prefetch),
        };
        let delivery = Delivery { subject, bytes: 0, timeout: self.options.timeout };
        let outcome = self.client.shared.execute(delivery, |_, _, _| request.clone()).await;
        outcome.map_err(|last| self.client.shared.explain_site(subject, Error::of_read(last, &self.name)))
    }

    async fn request_page(&self, fetch: &Fetch, keys: &KeySelection) -> Result<RangeReply> {
        let FetchOptions { is_typed, level, all_reachable, .. } = self.options;
        let scan =
            ScanRequest { keyspace: self.name.clone(), keys: keys.clone(), level, all_reachable, is_typed };
        let is_grouped = self.record.is_grouped(self.space.keyspace);
        let request = ClientRequest::scan_page(scan, is_grouped, fetch.from.clone());
        let span = TraceSpan::new("scan", &self.name);
        let done = span.instrument(self.send(keys.partition, Some(fetch), request)).await;
        span.finish_read(done.is_ok());
        done?.into_page().ok_or_else(|| Error::new(ErrorKind::Internal, InvalidPage))
    }

    /// Lists the keys of a page, and reads their values one by one.
    async fn page_by_key(&self, fetch: &Fetch) -> Result<RangeReply> {
        let keys = KeySelection { has_values: false, ..self.selection(fetch) };
        let listed = self.request_page(fetch, &keys).await?;
        let is_grouped = self.record.is_grouped(self.space.keyspace);
        let order = if is_grouped { PageOrder::Ascending } else { PageOrder::Positions };
        let keyspace = self.client.keyspace(self.name.as_str()).with_timeout(self.options.timeout);
        by_key::add_values(&keyspace, listed, order).await
    }

    /// The offset of the only group that can have keys with the scan's prefix, if there is one.
    pub fn group_offset(&self) -> Option<u64> {
        let keyspace = self.space.keyspace;
        if !self.record.is_grouped(keyspace) {
            return None;
        }
        let group = KeyGroup::of_prefix(&self.options.prefix)?;
        let (partition, position) = self.record.position_of(keyspace, group.as_key());
        Some(u64::from(partition.0) * PARTITION_WIDTH + u64::from(position.0))
    }

    /// The keys that a fetch may return.
    pub fn selection(&self, fetch: &Fetch) -> KeySelection {
        let (partition, first) = locate(fetch.offsets.start);
        let (_, last) = locate(fetch.offsets.end - 1);
        KeySelection {
            keyspace: self.space.keyspace,
            partition,
            first,
            last,
            prefix: self.options.prefix.clone(),
            has_values: self.options.has_values,
            defers_large: fetch.is_prefetch,
        }
    }
}

impl PageSource for ScannedKeyspace {
    type Entry = ScannedKey;

    fn scope(&self) -> &ScannedKeyspace {
        self
    }

    fn position(entry: &ScannedKey) -> u32 {
        entry.position
    }

    async fn page(&self, fetch: &Fetch) -> Result<Fetched<ScannedKey>> {
        let keys = self.selection(fetch);
        let page = match self.request_page(fetch, &keys).await {
            Err(error) if error.kind() == ErrorKind::DataLost && self.options.is_typed && keys.has_values => {
                Box::pin(self.page_by_key(fetch)).await?
            }
            page => page?,
        };
        check_end(page.next.as_ref(), &keys, &fetch.from)?;
        let payload_bytes = page.payload_bytes();
        Ok(Fetched { entries: page.entries, next: page.next, unread: page.unread, payload_bytes })
    }
}

/// Fetches the ring record for a read of the keyspace `name`. Retries until the timeout.
pub(crate) async fn fetch_record(client: &Client, name: &KeyspaceName, timeout: Duration) -> Result<Record> {
    let started = Instant::now();
    loop {
        match client.ring().await {
            Ok(ring) => return Ok(ring.record),
            Err(RingError::Unreachable) if started.elapsed() < timeout => {}
            Err(error) => return Err(of_ring(error, name)),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Checks that a page ends within its range, and advances unless it may defer a large value.
pub(super) fn check_end(next: Option<&Boundary>, keys: &KeySelection, from: &Bytes) -> Result<()> {
    let start = Boundary { position: keys.first, key: from.clone() };
    let has_advanced = |next: &Boundary| *next > start || (*next == start && keys.defers_large);
    let is_valid = next.is_none_or(|next| has_advanced(next) && next.position <= keys.last);
    if is_valid { Ok(()) } else { Err(Error::new(ErrorKind::Internal, InvalidPage)) }
}

fn name_in(record: &Record, node: &NodeId) -> String {
    record.entry(node).map_or_else(|| node.to_string(), |entry| entry.name.to_string())
}

/// A scan needs no operator's certificate, so a denial is reported as for a get.
fn of_ring(error: RingError, name: &KeyspaceName) -> Error {
    if error == RingError::NotAllowed { denied(Failure::NotAllowed, name) } else { error.into() }
}

pub(crate) fn denied(failure: Failure, name: &KeyspaceName) -> Error {
    Error::of_read(OpError { maybe_applied: false, acked: 0, needed: 0, cause: Cause::Denied(failure) }, name)
}
