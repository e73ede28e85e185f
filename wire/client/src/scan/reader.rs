//! A started scan: runs the fetches that its [`PrefetchWindow`] asks for, and returns the keys in order.

use super::UnreadReplica;
use super::cursor::{Cursor, PARTITION_WIDTH};
use super::source::{Fetched, PageSource, ScannedKeyspace};
use crate::error::{Error, ErrorKind, Result};
use anser_model::NodeId;
use anser_proto::drivers::prefetch::{Fetch, PrefetchWindow};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::task::JoinSet;

/// The memory of a page or key, beyond its payload.
const OVERHEAD_BYTES: usize = 128;

struct Page<E> {
    /// The offset of the page's partition.
    base: u64,
    entries: VecDeque<E>,
    /// The offset at which the next page starts.
    next: u64,
    unread: Vec<NodeId>,
}

/// A fetch with its result.
type Completed<E> = (Fetch, Result<Fetched<E>>);

/// The state of a started scan. Dropping it cancels its fetches.
pub(super) struct ScanReader<S: PageSource = ScannedKeyspace> {
    source: Arc<S>,
    /// The offsets of the scanned part, including those before the initial cursor.
    part: Range<u64>,
    window: PrefetchWindow<Page<S::Entry>>,
    fetches: JoinSet<Completed<S::Entry>>,
    /// The page being returned.
    page: Page<S::Entry>,
    /// The offset of the last key returned.
    last: Option<u64>,
    /// For each unread replica, the number of its partitions, and the last of them.
    unread: BTreeMap<NodeId, (u32, Option<u64>)>,
}

impl<S: PageSource> ScanReader<S> {
    /// Starts at `after`, in one of several equal parts of the hash space.
    pub fn new(source: Arc<S>, index: u32, count: u32, after: Cursor) -> Result<ScanReader<S>> {
        let space = source.scope().space;
        let invalid = |message: String| Error::new(ErrorKind::InvalidInput, message);
        let part = space.part(index, count).ok_or_else(|| {
            invalid(format!("there is no part {index} of {count}; the index must be below the count"))
        })?;
        let start = if after == Cursor::START { Some(part.start) } else { space.offset(after) };
        let start = start.filter(|start| (part.start..=part.end).contains(start)).ok_or_else(|| {
            invalid(format!(
                "the cursor {after} is invalid, or belongs to another keyspace, cluster or part; copy it again, or \
                 scan without a cursor"
            ))
        })?;
        // A prefix that includes a whole group selects one offset.
        let part = source.scope().group_offset().map_or(part.clone(), |group| {
            group.clamp(part.start, part.end)..(group + 1).clamp(part.start, part.end)
        });
        let start = start.clamp(part.start, part.end);
        Ok(ScanReader {
            source,
            window: PrefetchWindow::new(start..part.end),
            part,
            fetches: JoinSet::new(),
            page: Page { base: 0, entries: VecDeque::new(), next: start, unread: Vec::new() },
            last: None,
            unread: BTreeMap::new(),
        })
    }

    /// The offset before which every key has been returned.
    fn offset(&self) -> u64 {
        self.page
            .entries
            .front()
            .map_or(self.page.next, |entry| self.page.base + u64::from(S::position(entry)))
    }

    pub fn cursor(&self) -> Cursor {
        self.source.scope().space.cursor(self.offset())
    }

    pub fn is_linearizable(&self) -> bool {
        self.source.scope().is_linearizable()
    }

    pub fn is_complete(&self) -> bool {
        self.offset() == self.part.end
    }

    /// Whether the next key has the same hash as the last one, so that no cursor can separate them.
    pub fn is_within_hash(&self) -> bool {
        self.last == Some(self.offset())
    }

    pub fn progress(&self) -> f64 {
        let Range { start, end } = self.part;
        if self.is_complete() { 1.0 } else { (self.offset() - start) as f64 / (end - start) as f64 }
    }

    pub fn unread(&self) -> Vec<UnreadReplica> {
        let replica = |(node, (partitions, _)): (&NodeId, &(u32, _))| UnreadReplica {
            node: *node,
            name: self.source.scope().name_of(node),
            partitions: *partitions,
        };
        let mut unread: Vec<UnreadReplica> = self.unread.iter().map(replica).collect();
        unread.sort_by(|a, b| a.name.cmp(&b.name));
        unread
    }

    /// Cancels the fetches and frees the buffered pages.
    pub fn stop(&mut self) {
        self.fetches = JoinSet::new();
        self.window = PrefetchWindow::new(0..0);
    }

    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<S::Entry>>> {
        let offset = self.offset();
        if let Some(entry) = self.page.entries.pop_front() {
            self.last = Some(offset);
            return Poll::Ready(Some(Ok(entry)));
        }
        if self.is_complete() {
            return Poll::Ready(None);
        }
        loop {
            self.start_fetches();
            let Poll::Ready(Some(fetched)) = self.fetches.poll_join_next(cx) else { break };
            let fetched = fetched
                .map_err(|error| Error::new(ErrorKind::Internal, format!("the scan stopped: {error}")));
            if let Err(error) = fetched.and_then(|(fetch, reply)| self.on_fetched(&fetch, reply)) {
                return Poll::Ready(Some(Err(error)));
            }
        }
        if let Some(page) = self.window.pop() {
            self.enter(page);
            self.start_fetches();
            // Yields once per page, so that on a single thread the fetches run while pages are buffered.
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    fn start_fetches(&mut self) {
        while let Some(fetch) = self.window.next_fetch() {
            let source = Arc::clone(&self.source);
            self.fetches.spawn(async move {
                let reply = source.page(&fetch).await;
                (fetch, reply)
            });
        }
    }

    /// Only the failure of the page that the reader needs ends the scan. A prefetch is repeated in its turn.
    fn on_fetched(&mut self, fetch: &Fetch, reply: Result<Fetched<S::Entry>>) -> Result<()> {
        let Range { start, end } = fetch.offsets;
        let base = start - start % PARTITION_WIDTH;
        let boundary = reply.as_ref().ok().and_then(|reply| reply.next.as_ref());
        let next = boundary.map_or(end, |next| base + u64::from(next.position));
        let from = boundary.map(|next| next.key.clone()).unwrap_or_default();
        match reply {
            Ok(reply) if next > start || from > fetch.from => {
                let bytes = reply.payload_bytes + OVERHEAD_BYTES * (reply.entries.len() + 1);
                let page = Page { base, entries: reply.entries.into(), next, unread: reply.unread };
                self.window.add(fetch, next, from, page, bytes);
            }
            Err(error) if !fetch.is_prefetch => return Err(error),
            Ok(_) | Err(_) => self.window.hold(fetch),
        }
        Ok(())
    }

    fn enter(&mut self, page: Page<S::Entry>) {
        for node in &page.unread {
            let (partitions, last) = self.unread.entry(*node).or_default();
            *partitions += u32::from(last.replace(page.base) != Some(page.base));
        }
        self.page = page;
    }
}
