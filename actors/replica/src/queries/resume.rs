//! Finds how far a range query may skip on this replica, and records the [dead spans](DeadSpan) that its
//! pages reveal.
//!
//! Invariant (I-51): the replica has only skippable entries between the start of a page and its resume
//! point. The listing still has all of its page's tombstones, since another replica may hold their values.
//!
//! Nothing is read for this: the span beyond a page was recorded by earlier pages.

use crate::shard::Shard;
use crate::shard::queries::dead_spans::{DeadSpan, skippable_from_ms};
use anser_machine::{Lsn, Now};
use anser_model::ring::KeyPosition;
use anser_proto::queries::range::{Boundary, KeyBounds};
use anser_proto::queries::scan::KeySelection;
use anser_storage::{EntryPage, StoreKey, Stored};
use bytes::Bytes;
use core::ops::Range;

/// The end of the skippable entries with which a page starts.
#[derive(Debug)]
pub(crate) struct Resume {
    /// `None` if they reach the end of the range.
    pub at: Option<Boundary>,
    /// Those entries are durable once the log is synced through this position.
    pub lsn: Option<Lsn>,
}

/// The resume point of a page of the current data. `None` if the listing implies it, since the page does not
/// start with a skippable entry, or if the page belongs to no range query.
pub(crate) fn of_page(
    shard: &mut Shard,
    now: Now,
    keys: &KeySelection,
    bounds: &KeyBounds,
    page: &EntryPage<Stored>,
) -> Option<Resume> {
    // A scan has an upper key bound only with a prefix.
    let to = bounds.to.as_ref().filter(|_| keys.prefix.is_empty() && keys.first == keys.last)?;
    // Entries beneath a hole read as purged, and can reappear without a write.
    let has_holes = !shard.status.holes.is_empty() || !shard.engine.masks().is_empty();
    if !shard.reports_resume_points || has_holes {
        return None;
    }
    let run = LeadingRun::of(page, shard.expired_by_ms(now))?;
    let stored = |key: &[u8]| StoreKey::bound(keys.partition, keys.keyspace, KeyPosition(keys.first), key);
    let range = stored(&bounds.from)..stored(to);
    let span = run.join_spans(shard, now, &range, bounds.is_reverse, page);
    let end = match (run.next, bounds.is_reverse) {
        (Some(live), false) => live.as_bytes().clone(),
        (Some(live), true) => live.behind(),
        (None, _) if !page.more => return Some(Resume { at: None, lsn: span.lsn }),
        (None, false) => span.keys.end,
        (None, true) => span.keys.start,
    };
    // A span may extend beyond the range, since a wider query has recorded it.
    let is_within = if bounds.is_reverse { end > range.start } else { end < range.end };
    let prefix_bytes = range.end.len() - to.len();
    let at = is_within.then(|| Boundary { position: keys.first, key: end.slice(prefix_bytes..) });
    Some(Resume { at, lsn: span.lsn })
}

/// The skippable entries at the start of a page.
struct LeadingRun<'a> {
    first: &'a StoreKey,
    last: &'a StoreKey,
    /// The first entry that is not skippable, if the page has one.
    next: Option<&'a StoreKey>,
    /// The latest expiry among the run's values, or 0 if it has none.
    expired_by_ms: u64,
}

impl LeadingRun<'_> {
    /// `None` if the run is empty. Values are skippable if they have expired by `expired_by_ms`.
    fn of(page: &EntryPage<Stored>, expired_by_ms: u64) -> Option<LeadingRun<'_>> {
        let mut run: Option<LeadingRun<'_>> = None;
        for (key, entry) in &page.entries {
            let from_ms = entry.without_values().ok().and_then(|state| skippable_from_ms(&state));
            let Some(from_ms) = from_ms.filter(|from_ms| *from_ms <= expired_by_ms) else {
                return run.map(|run| LeadingRun { next: Some(key), ..run });
            };
            let run = run.get_or_insert(LeadingRun { first: key, last: key, next: None, expired_by_ms: 0 });
            run.last = key;
            run.expired_by_ms = run.expired_by_ms.max(from_ms);
        }
        run
    }

    /// The run, joined with the spans that it touches. The shard remembers the result if there are any, or
    /// if the run fills its page.
    ///
    /// A span ends at its outermost keys, and not at the bounds of the range. Otherwise every message that is
    /// added to a queue would split it.
    fn join_spans(
        &self,
        shard: &mut Shard,
        now: Now,
        range: &Range<Bytes>,
        is_reverse: bool,
        page: &EntryPage<Stored>,
    ) -> DeadSpan {
        // The keys of a page share one buffer, which the span must not keep.
        let lowest = Bytes::copy_from_slice(self.first.min(self.last).as_bytes());
        let keys = lowest..self.first.max(self.last).behind();
        let examined = match is_reverse {
            false => range.start.clone()..keys.end.clone(),
            true => keys.start.clone()..range.end.clone(),
        };
        let run = DeadSpan { keys, lsn: page.lsn };
        shard.dead_spans.check_clock(shard.confirmed_ms(now).unwrap_or_default());
        let fills_page = page.more && self.next.is_none();
        if fills_page || shard.dead_spans.touches(&examined) {
            shard.dead_spans.record(run, &examined, self.expired_by_ms)
        } else {
            run
        }
    }
}
