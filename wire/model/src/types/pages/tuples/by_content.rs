//! Searches consecutive tuples for a content, as `LREM` does for a list's item.
//!
//! Merging the layers costs far more per tuple than comparing them in place. A search therefore merges only
//! the leaves where some layer has the content. Otherwise a script that removes each of a job queue's
//! stalled jobs from a list would exceed its time.

use super::{Reading, Span, VisibleTuples};
use crate::types::pages::run::TupleRun;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// A larger leaf is always merged. Its tuples differ too much in size to count with their average.
const SKIPPED_LEAF_BYTES_MAX: usize = 16 << 10;

/// The result of a search.
#[derive(Debug, Default)]
pub(crate) struct ContentMatches {
    /// The indices and names of the tuples with the content, in order.
    pub found: Vec<(usize, Bytes)>,
    /// The number of compared tuples. It is less than the wanted number after a fault, or beyond the limit.
    pub compared: usize,
    /// The rest of the limit; `None` if it is exceeded.
    pub bytes_left: Option<usize>,
}

impl VisibleTuples<'_> {
    /// Finds a content among the tuples with these indices. It stops once their encoded size exceeds about
    /// `bytes_max`.
    pub fn find_content(&self, wanted: Range<usize>, content: &[u8], bytes_max: usize) -> ContentMatches {
        let mut matches = ContentMatches::default();
        let mut reading = Reading { wanted, bytes_left: Some(bytes_max), tuples: Vec::new() };
        self.visit_leaves(&mut reading, &mut |leaf, span, reading| {
            let indices = self.overlap(span, leaf.len(), &reading.wanted);
            if leaf.encoded_bytes() <= SKIPPED_LEAF_BYTES_MAX && !self.has_in_any_layer(leaf, span, content) {
                reading.spend(leaf.encoded_bytes() * indices.len().min(leaf.len()) / leaf.len().max(1));
                matches.compared += indices.len();
                return;
            }
            self.read_leaf(leaf, span, reading);
            matches.compared += reading.tuples.len();
            let equal = indices.zip(reading.tuples.drain(..)).filter(|(_, (_, other))| other == content);
            matches.found.extend(equal.map(|(index, (name, _))| (index, name)));
        });
        ContentMatches { bytes_left: reading.bytes_left, ..matches }
    }

    /// Whether a leaf or the edits of its span have a content, even if that is hidden.
    fn has_in_any_layer(&self, leaf: &TupleRun, span: Span<'_>, content: &[u8]) -> bool {
        leaf.has_content(0..leaf.len(), content)
            || self.layers.iter().any(|layer| {
                let edits = &layer.tuples;
                let end = span.to.map_or(edits.len(), |to| edits.rank(to));
                edits.has_content(edits.rank(span.from)..end, content)
            })
    }
}
