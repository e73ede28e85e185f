//! Builds a tree from left to right, out of tuples and of unchanged subtrees.
//!
//! Invariant (I-72): every page that it produces is part of the final tree. Its choices are part of the
//! stored format, since nodes of different releases must produce the same pages for one flush.

use super::name::{FlushId, PageRef};
use super::page::Page;
use super::run::{RunWriter, TUPLE_OVERHEAD_BYTES};
use crate::encoding::ByteReader;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;

/// A page below the full size divided by this number is joined with the next one.
const SMALL_PARTS: usize = 4;

#[derive(Debug)]
pub(super) struct Builder {
    flush: FlushId,
    page_bytes: usize,
    records_sizes: bool,
    /// The tuples that are in no page yet, by height. No level is empty, and a higher one has lesser names.
    levels: BTreeMap<u8, Level>,
    /// The separator of the next leaf.
    separator: Bytes,
    /// The pages that the caller has not taken yet.
    pub built: Vec<Page>,
}

#[derive(Debug, Default)]
struct Level {
    tuples: VecDeque<(Bytes, Bytes)>,
    bytes: usize,
}

impl Builder {
    pub fn new(flush: FlushId, page_bytes: usize, records_sizes: bool) -> Builder {
        Builder {
            flush,
            page_bytes,
            records_sizes,
            levels: BTreeMap::new(),
            separator: Bytes::new(),
            built: Vec::new(),
        }
    }

    /// Announces tuples from `separator` on, which is above all earlier tuples.
    pub fn begin_leaf(&mut self, separator: Bytes) {
        if !self.levels.contains_key(&0) {
            self.separator = separator;
        }
    }

    pub fn push_tuple(&mut self, tuple: (Bytes, Bytes)) {
        self.push(0, tuple);
    }

    /// Adds a whole subtree, unless the tuples before it are too few for a page. The caller then adds its
    /// parts.
    pub fn try_reuse(&mut self, separator: &Bytes, page: PageRef, data_bytes: Option<usize>) -> bool {
        while let Some((&height, level)) = self.levels.range(..=page.height).next() {
            if level.bytes < self.page_bytes / SMALL_PARTS || level.tuples.len() < tuples_min(height) {
                return false;
            }
            self.close(height);
        }
        self.push_child(separator.clone(), page, data_bytes);
        true
    }

    /// Builds the remaining pages, and returns the root. It may be repeated.
    pub fn finish(&mut self) -> Option<PageRef> {
        loop {
            let (&height, level) = self.levels.first_key_value()?;
            if height > 0 && self.levels.len() == 1 && level.tuples.len() == 1 {
                return PageRef::read(&mut ByteReader::new(&level.tuples.front()?.1));
            }
            self.close(height);
        }
    }

    fn push_child(&mut self, separator: Bytes, page: PageRef, data_bytes: Option<usize>) {
        let mut reference = Vec::with_capacity(PageRef::ENCODED_BYTES);
        page.encode_into(&mut reference);
        // The size of a leaf follows from its reference.
        if let Some(bytes) = data_bytes.filter(|_| self.records_sizes && page.height > 0) {
            reference.extend_from_slice(&(bytes as u64).to_le_bytes());
        }
        self.push(page.height + 1, (separator, reference.into()));
    }

    fn push(&mut self, height: u8, tuple: (Bytes, Bytes)) {
        let level = self.levels.entry(height).or_default();
        level.bytes += tuple_bytes(&tuple);
        level.tuples.push_back(tuple);
        // A page's worth stays behind, so that the last page is not small.
        while self.splittable_bytes(height) / 2 > self.page_bytes {
            self.cut(height, self.page_bytes, tuples_min(height));
        }
    }

    /// Puts all tuples of a level into one page, or into two of similar size.
    fn close(&mut self, height: u8) {
        let bytes = self.splittable_bytes(height);
        if bytes > self.page_bytes {
            self.cut(height, bytes / 2, tuples_min(height));
        }
        self.cut(height, usize::MAX, 0);
    }

    /// The size of a level; 0 if it has too few tuples for two pages.
    fn splittable_bytes(&self, height: u8) -> usize {
        self.levels
            .get(&height)
            .filter(|level| level.tuples.len() >= 2 * tuples_min(height))
            .map_or(0, |level| level.bytes)
    }

    /// Builds a page of about `bytes_max` from the first tuples of a level, and leaves at least
    /// `tuples_left`.
    fn cut(&mut self, height: u8, bytes_max: usize, tuples_left: usize) {
        let Some(mut level) = self.levels.remove(&height) else { return };
        let mut writer = RunWriter::with_capacity(level.tuples.len(), level.bytes.min(bytes_max));
        let mut count = 0;
        let mut bytes = 0;
        for tuple in level.tuples.iter().take(level.tuples.len() - tuples_left) {
            if count >= tuples_min(height) && bytes + tuple_bytes(tuple) > bytes_max {
                break;
            }
            writer.push(&tuple.0, &tuple.1);
            count += 1;
            bytes += tuple_bytes(tuple);
        }
        level.tuples.drain(..count);
        level.bytes -= bytes;
        let page = Page::new(self.flush, height, &writer.finish());
        let separator = if height == 0 { self.separator.clone() } else { page.tuples().shared_tuple(0).0 };
        if let Some((next, _)) = level.tuples.front() {
            if height == 0 {
                self.separator = shortest_separator(page.tuples().tuple(count - 1).0, next);
            }
            self.levels.insert(height, level);
        }
        self.push_child(separator, page.reference(), page.data_bytes());
        self.built.push(page);
    }
}

/// Two children per branch keep the height logarithmic, however long the separators are.
fn tuples_min(height: u8) -> usize {
    if height == 0 { 1 } else { 2 }
}

fn tuple_bytes((name, content): &(Bytes, Bytes)) -> usize {
    TUPLE_OVERHEAD_BYTES + name.len() + content.len()
}

/// The shortest prefix of `next` that is greater than `last`.
fn shortest_separator(last: &[u8], next: &[u8]) -> Bytes {
    let shared = last.iter().zip(next).take_while(|(left, right)| left == right).count();
    Bytes::copy_from_slice(next.get(..=shared).unwrap_or(next))
}
