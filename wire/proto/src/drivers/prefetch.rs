//! Decides which pages a scan or a feed fetches, and buffers them until their turn. Performs no I/O.
//!
//! The hash space ahead of the reader is cut into *segments* of a few pages each. The pages of one segment
//! are fetched in sequence, since each starts where the previous one ended; segments are fetched
//! concurrently.
//!
//! Invariant: pages leave in order, without gap or overlap. Only the page that the reader needs next may
//! exceed the budget or, in a scan, hold a large value.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use anser_model::PartitionId;
use bytes::Bytes;
use core::ops::Range;

/// The number of positions in a partition. An *offset* is a partition followed by the 32 bits of a position.
pub const PARTITION_WIDTH: u64 = 1 << 32;
/// Most pages in flight. A scan starts with one, and adds one with each page that arrives.
const FETCHES_MAX: usize = 8;
/// Most segments.
const SEGMENTS_MAX: usize = 32;
/// Prefetching stops while the buffered pages have this size.
const BUFFER_BYTES_MAX: usize = 16 << 20;
/// The intended number of pages in a segment. The last one is partly empty.
const SEGMENT_PAGES: u64 = 4;

/// A page to fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// The number of its segment.
    pub segment: usize,
    /// The offsets that the page may cover, within one partition.
    pub offsets: Range<u64>,
    /// The key at which it starts within the first offset. Only a grouped keyspace has one.
    pub from: Bytes,
    /// Whether the reader needs another page first.
    pub is_prefetch: bool,
}

#[derive(Debug)]
struct Segment<P> {
    number: usize,
    /// The offsets that no fetched page covers yet.
    left: Range<u64>,
    /// The [`Fetch::from`] of the next page.
    from: Bytes,
    /// The fetched pages, with their sizes.
    pages: VecDeque<(P, usize)>,
    has_advanced: bool,
    is_fetching: bool,
    /// A prefetch failed or met a large value, so the next page waits until the reader needs it.
    is_held: bool,
}

/// The pages of type `P` ahead of a reader.
#[derive(Debug)]
pub struct PrefetchWindow<P> {
    segments: VecDeque<Segment<P>>,
    /// The offsets that belong to no segment yet.
    left: Range<u64>,
    /// The key at which the first segment starts within the first offset.
    first_key: Bytes,
    /// The partitions to read, sorted; `None` for all.
    partitions: Option<Vec<PartitionId>>,
    /// The width of the next segment.
    width: u64,
    fetches_max: usize,
    buffered_bytes: usize,
    segments_created: usize,
}

impl<P> PrefetchWindow<P> {
    /// Reads all these offsets.
    pub fn new(offsets: Range<u64>) -> PrefetchWindow<P> {
        PrefetchWindow {
            segments: VecDeque::new(),
            left: offsets,
            first_key: Bytes::new(),
            partitions: None,
            width: PARTITION_WIDTH,
            fetches_max: 1,
            buffered_bytes: 0,
            segments_created: 0,
        }
    }

    /// Reads only the sorted `partitions`, and at the first offset only the keys from `first_key` on.
    pub fn sparse(offsets: Range<u64>, first_key: Bytes, partitions: Vec<PartitionId>) -> PrefetchWindow<P> {
        PrefetchWindow { first_key, partitions: Some(partitions), ..PrefetchWindow::new(offsets) }
    }

    /// Whether the reader has taken the last page.
    pub fn is_finished(&self) -> bool {
        self.segments.is_empty() && self.next_start().is_none()
    }

    /// The first offset of the next segment.
    fn next_start(&self) -> Option<u64> {
        let mut start = self.left.start;
        if let Some(partitions) = &self.partitions {
            let passed =
                partitions.partition_point(|partition| u64::from(partition.0) < start / PARTITION_WIDTH);
            start = start.max(u64::from(partitions.get(passed)?.0) * PARTITION_WIDTH);
        }
        (start < self.left.end).then_some(start)
    }

    /// The next page to fetch now, if any. Its result must be reported to [`PrefetchWindow::add`] or
    /// [`PrefetchWindow::hold`].
    pub fn next_fetch(&mut self) -> Option<Fetch> {
        let in_flight = self.segments.iter().filter(|segment| segment.is_fetching).count();
        let may_prefetch = in_flight < self.fetches_max && self.buffered_bytes < BUFFER_BYTES_MAX;
        let is_needed = |at: usize, segment: &Segment<P>| at == 0 && segment.pages.is_empty();
        let is_due = |(at, segment): (usize, &Segment<P>)| {
            let may_start = is_needed(at, segment) || (may_prefetch && !segment.is_held);
            may_start && !segment.is_fetching && !segment.left.is_empty()
        };
        let due = self.segments.iter().enumerate().position(is_due);
        let at = match due {
            Some(at) => at,
            None if may_prefetch => self.add_segment()?,
            None => return None,
        };
        let segment = self.segments.get_mut(at)?;
        segment.is_fetching = true;
        Some(Fetch {
            segment: segment.number,
            offsets: segment.left.clone(),
            from: segment.from.clone(),
            is_prefetch: !is_needed(at, segment),
        })
    }

    /// Appends a segment, and returns its index.
    fn add_segment(&mut self) -> Option<usize> {
        if self.segments.len() >= SEGMENTS_MAX {
            return None;
        }
        let start = self.next_start()?;
        if start > self.left.start {
            self.first_key.clear();
        }
        let partition_end = (start / PARTITION_WIDTH + 1) * PARTITION_WIDTH;
        self.left.start = (start + self.width).min(partition_end).min(self.left.end);
        self.segments_created += 1;
        self.segments.push_back(Segment {
            number: self.segments_created,
            left: start..self.left.start,
            from: core::mem::take(&mut self.first_key),
            pages: VecDeque::new(),
            has_advanced: false,
            is_fetching: false,
            is_held: false,
        });
        Some(self.segments.len() - 1)
    }

    /// Buffers a fetched page, which covers the offsets before `next`, and at `next` the keys before `from`.
    pub fn add(&mut self, fetch: &Fetch, next: u64, from: Bytes, page: P, bytes: usize) {
        let is_last = self.segments_created == fetch.segment;
        let Some(segment) = self.segments.iter_mut().find(|segment| segment.number == fetch.segment) else {
            return;
        };
        // A page within one group says nothing about the density of the groups.
        if (fetch.offsets.start + 1..fetch.offsets.end).contains(&next) {
            self.width = ((next - fetch.offsets.start) * SEGMENT_PAGES).clamp(1, PARTITION_WIDTH);
        } else if next == fetch.offsets.end && !segment.has_advanced {
            self.width = (self.width * 2).min(PARTITION_WIDTH);
        }
        segment.left.start = next;
        segment.from = from;
        if is_last {
            // The first segment was cut before the density of the keys was known.
            segment.left.end = segment.left.end.min(next + self.width);
            self.left.start = segment.left.end;
        }
        segment.pages.push_back((page, bytes));
        segment.has_advanced = true;
        segment.is_fetching = false;
        segment.is_held = false;
        self.buffered_bytes += bytes;
        self.fetches_max = (self.fetches_max + 1).min(FETCHES_MAX);
    }

    /// Records a prefetch that yielded no page.
    pub fn hold(&mut self, fetch: &Fetch) {
        if let Some(segment) = self.segments.iter_mut().find(|segment| segment.number == fetch.segment) {
            segment.is_fetching = false;
            segment.is_held = true;
        }
    }

    /// Takes the next page in order, if it has arrived.
    pub fn pop(&mut self) -> Option<P> {
        let segment = self.segments.front_mut()?;
        let (page, bytes) = segment.pages.pop_front()?;
        self.buffered_bytes -= bytes;
        if segment.pages.is_empty() && segment.left.is_empty() {
            self.segments.pop_front();
        }
        Some(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE_BYTES: usize = 1 << 20;

    /// Reads `offsets` through a window whose fetches complete in random order. `serve` returns the end of a
    /// page, or `None` for a prefetch without one. Returns the number of fetches and the most in flight.
    fn read(offsets: Range<u64>, seed: u64, mut serve: impl FnMut(&Fetch) -> Option<u64>) -> (usize, usize) {
        let mut window = PrefetchWindow::new(offsets.clone());
        let mut random = fastrand::Rng::with_seed(seed);
        let mut in_flight = Vec::new();
        let mut position = offsets.start;
        let mut fetches = 0;
        let mut most = 0;
        while position < offsets.end {
            in_flight.extend(std::iter::from_fn(|| window.next_fetch()));
            most = most.max(in_flight.len());
            assert!(window.buffered_bytes <= BUFFER_BYTES_MAX + (FETCHES_MAX + 1) * PAGE_BYTES);
            // The reader is slow, unless there is nothing else to do.
            if in_flight.is_empty() || random.u8(..4) == 0 {
                match window.pop() {
                    Some(Range { start, end }) => assert_eq!(start, std::mem::replace(&mut position, end)),
                    None => assert!(!in_flight.is_empty(), "the scan is stuck"),
                }
                continue;
            }
            let fetch: Fetch = in_flight.swap_remove(random.usize(..in_flight.len()));
            let Range { start, end } = fetch.offsets;
            assert_eq!(start / PARTITION_WIDTH, (end - 1) / PARTITION_WIDTH);
            fetches += 1;
            match serve(&fetch).map(|next| next.min(end)) {
                Some(next) => window.add(&fetch, next, Bytes::new(), start..next, PAGE_BYTES),
                None => window.hold(&fetch),
            }
        }
        assert_eq!((position, window.next_fetch(), in_flight), (offsets.end, None, vec![]));
        (fetches, most)
    }

    #[test]
    fn pages_leave_in_order_within_the_budget_despite_held_prefetches() {
        for seed in 0..50 {
            let mut random = fastrand::Rng::with_seed(seed);
            let (_, most) = read(77..5 * PARTITION_WIDTH - 3, seed, |fetch| {
                let is_served = !fetch.is_prefetch || random.bool();
                is_served.then(|| fetch.offsets.start + random.u64(1..PARTITION_WIDTH / 10))
            });
            assert!(most <= FETCHES_MAX + 1, "{most}");
        }
    }

    #[test]
    fn one_large_partition_is_fetched_concurrently_without_extra_pages() {
        let (fetches, most) =
            read(0..PARTITION_WIDTH, 1, |fetch| Some(fetch.offsets.start + PARTITION_WIDTH / 512));
        assert!(fetches == 512 && most >= FETCHES_MAX, "{fetches} {most}");
    }

    #[test]
    fn segments_widen_again_after_a_very_narrow_page() {
        let (fetches, _) =
            read(0..PARTITION_WIDTH, 1, |fetch| Some(if fetch.offsets.start == 0 { 1 } else { u64::MAX }));
        assert!(fetches < 100, "{fetches}");
    }
}
