//! A scan's requests to the cluster: the checks before it starts, and each page with its retries.

use super::cursor::{HashSpace, PARTITION_WIDTH, locate};
use super::window::Fetch;
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result, RingError};
use crate::operations::delivery::{Delivery, Subject};
use anser_model::group::KeyGroup;
use anser_model::ring::Record;
use anser_model::{KeyspaceName, Level, NodeId};
use anser_proto::client::{ClientRequest, Failure};
use anser_proto::range::{Boundary, InvalidPage, RangeReply};
use anser_proto::retry::{Cause, OpError};
use anser_proto::scan::{KeySelection, ScanRequest};
use bytes::Bytes;
use std::time::{Duration, Instant};

/// The pause before the nodes are asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// The options that apply to every page.
#[derive(Clone, Debug)]
pub(super) struct PageOptions {
    pub prefix: Bytes,
    pub has_values: bool,
    pub is_typed: bool,
    pub level: Option<Level>,
    pub all_reachable: bool,
    pub timeout: Duration,
}

/// The source of a scan's pages.
pub(super) struct Source {
    client: Client,
    name: KeyspaceName,
    options: PageOptions,
    /// The ring record at the scan's start.
    record: Record,
    pub space: HashSpace,
}

impl Source {
    /// Looks up the keyspace. Retries until the timeout.
    pub async fn open(client: Client, name: KeyspaceName, options: PageOptions) -> Result<Source> {
        let started = Instant::now();
        let record = loop {
            match client.ring().await {
                Ok(ring) => break ring.record,
                Err(RingError::Unreachable) if started.elapsed() < options.timeout => {}
                Err(error) => return Err(of_ring(error, &name)),
            }
            tokio::time::sleep(PAUSE).await;
        };
        let keyspace = record.keyspace(&name).ok_or_else(|| denied(Failure::UnknownKeyspace, &name))?;
        Ok(Source { space: HashSpace::new(&record, keyspace.id), client, name, options, record })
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

    /// Fetches a page.
    pub async fn page(&self, fetch: &Fetch) -> Result<RangeReply> {
        let request = self.request(fetch);
        let subject = Subject::Page {
            keyspace: &self.name,
            partition: request.keys.partition,
            segment: fetch.segment,
            is_prefetch: fetch.is_prefetch,
        };
        let delivery = Delivery { subject, bytes: 0, timeout: self.options.timeout };
        let is_grouped = self.record.is_grouped(self.space.keyspace);
        let attempt = |_, _, _| ClientRequest::scan_page(request.clone(), is_grouped, fetch.from.clone());
        let outcome = self.client.shared.execute(delivery, attempt).await;
        let page = outcome.map_err(|last| Error::of_read(last, &self.name))?.into_page();
        page.filter(|page| is_valid(page, &request.keys, &fetch.from))
            .ok_or_else(|| Error::new(ErrorKind::Internal, InvalidPage))
    }

    /// The offset of the only group that can have keys with the scan's prefix, if there is one.
    pub fn group_offset(&self) -> Option<u64> {
        let keyspace = self.space.keyspace;
        let group = KeyGroup::of_prefix(&self.options.prefix).filter(|_| self.record.is_grouped(keyspace))?;
        let (partition, position) = self.record.position_of(keyspace, group.as_key());
        Some(u64::from(partition.0) * PARTITION_WIDTH + u64::from(position.0))
    }

    fn request(&self, fetch: &Fetch) -> ScanRequest {
        let PageOptions { prefix, has_values, is_typed, level, all_reachable, .. } = self.options.clone();
        let (partition, first) = locate(fetch.offsets.start);
        let (_, last) = locate(fetch.offsets.end - 1);
        let keyspace = self.space.keyspace;
        let defers_large = fetch.is_prefetch;
        let keys = KeySelection { keyspace, partition, first, last, prefix, has_values, defers_large };
        ScanRequest { keyspace: self.name.clone(), keys, level, all_reachable, is_typed }
    }
}

/// Whether a page ends within its range, and advances unless it may defer a large value.
fn is_valid(page: &RangeReply, keys: &KeySelection, from: &Bytes) -> bool {
    let start = Boundary { position: keys.first, key: from.clone() };
    let has_advanced = |next: &Boundary| *next > start || (*next == start && keys.defers_large);
    page.next.as_ref().is_none_or(|next| has_advanced(next) && next.position <= keys.last)
}

fn name_in(record: &Record, node: &NodeId) -> String {
    record.entry(node).map_or_else(|| node.to_string(), |entry| entry.name.to_string())
}

/// A scan needs no operator's certificate, so a denial is reported as for a get.
fn of_ring(error: RingError, name: &KeyspaceName) -> Error {
    if error == RingError::NotAllowed { denied(Failure::NotAllowed, name) } else { error.into() }
}

fn denied(failure: Failure, name: &KeyspaceName) -> Error {
    Error::of_read(OpError { maybe_applied: false, acked: 0, needed: 0, cause: Cause::Denied(failure) }, name)
}
