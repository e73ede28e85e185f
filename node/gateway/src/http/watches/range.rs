//! The events of the watch of a range, and the memory of the keys that it knows.
//!
//! Invariant (I-173): the keys of all watches together stay within one limit. A page is charged before its
//! keys are recorded. A watch that finds no room ends, since it would otherwise hold the room of others.

use super::{notice, push_event};
use crate::cause::Cause;
use crate::http::buffers::{Buffers, Charge};
use crate::http::documents::ChangeJson;
use crate::http::json_text::JsonBody;
use crate::http::json_writer::{JsonWriter, value_bytes};
use crate::http::problem::Problem;
use crate::store::{Scope, WatchLoop};
use anser_model::group::GroupRange;
use anser_proto::drivers::watch::{KeyDifference, RangeWatcher, ReadBy};
use std::time::{Duration, Instant};

/// Follows the first listing. Its data is a JSON object, since clients may parse the data of every event
/// without looking at its name. The optional space after the colon is omitted, so that clients which take
/// every line that starts with `data: ` for a change never see it.
const LISTED_EVENT: &[u8] = b"event: listed\ndata:{\"event\":\"listed\"}\n\n";
/// Watches that are still listing leave one in this many bytes free, so that they end no established watch.
const RESERVED_PARTS: usize = 8;

pub(super) struct HttpRangeWatch {
    waits: WatchLoop<RangeWatcher>,
    /// The memory of the watcher.
    charge: Charge,
    is_listed: bool,
    is_crowded_out: bool,
}

impl HttpRangeWatch {
    pub fn new(scope: &Scope, range: GroupRange, watched_keys: &Buffers) -> HttpRangeWatch {
        let watcher = RangeWatcher::new(scope.keyspace.name.clone(), range, scope.level);
        HttpRangeWatch {
            waits: WatchLoop::new(watcher),
            charge: watched_keys.no_charge(),
            is_listed: false,
            is_crowded_out: false,
        }
    }

    /// Whether other watches have left no room for its keys, so that it must end.
    pub fn is_crowded_out(&self) -> bool {
        self.is_crowded_out
    }

    /// Waits until a read is due, and returns the events of its page. Returns none after the first wait that
    /// ends beyond `idle_max`.
    pub async fn next_events(
        &mut self,
        buffers: &Buffers,
        scope: &Scope,
        idle_max: Duration,
    ) -> Result<JsonBody, Problem> {
        if self.waits.watcher.take_listing_end() {
            self.is_listed = true;
            return Ok(notice(buffers, LISTED_EVENT));
        }
        let started = Instant::now();
        while !self.waits.step(scope).await {
            // Failed reads must end the silence with their problem.
            if started.elapsed() >= idle_max && self.waits.watcher.request().is_none() {
                return Ok(notice(buffers, ""));
            }
        }
        // Boxed, so that it does not enlarge every idle watch.
        let events = Box::pin(self.read_page(buffers, scope)).await;
        events.inspect_err(|_| self.waits.on_read_failed())
    }

    async fn read_page(&mut self, buffers: &Buffers, scope: &Scope) -> Result<JsonBody, Problem> {
        // The names of changed keys only save reads, so they may not take the room that watches need.
        let bytes = self.waits.watcher.memory_bytes_with(&[]);
        if bytes > self.unreserved_bytes() || !self.charge.try_raise(bytes, self.unreserved_bytes()) {
            self.waits.watcher.shrink_backlog();
        }
        let request =
            self.waits.watcher.request().ok_or_else(|| Problem::bug("a watch has nothing to read"))?;
        let page = scope.range_page(&request).await?;
        let page = self.waits.watcher.compare(page).map_err(Problem::bug)?;
        self.reserve(self.waits.watcher.memory_bytes_with(&page.differences))?;
        let events = encode(buffers, scope, &page.differences).await?;
        // Only a page whose events will be sent counts as reported.
        let now = self.waits.now();
        let watcher = &mut self.waits.watcher;
        for difference in watcher.advance(page, ReadBy::Preferred, now) {
            watcher.record(&difference);
        }
        self.charge.set(watcher.memory_bytes_with(&[]));
        Ok(events)
    }

    /// The part of the limit that is not reserved for the growth of established watches.
    fn unreserved_bytes(&self) -> usize {
        self.charge.limit_bytes() - self.charge.limit_bytes() / RESERVED_PARTS
    }

    /// Raises the charge for the watcher to at least `bytes`.
    fn reserve(&mut self, bytes: usize) -> Result<(), Problem> {
        let limit_bytes = self.charge.limit_bytes();
        if bytes > limit_bytes {
            let message = "the range has too many keys for a watch at this node; narrow it with a prefix or a \
                           start, or raise `[limits] memory`";
            return Err(Problem::new(Cause::Limit, message));
        }
        let total_bytes_max = if self.is_listed { limit_bytes } else { self.unreserved_bytes() };
        if self.charge.try_raise(bytes, total_bytes_max) {
            return Ok(());
        }
        self.is_crowded_out = true;
        Err(Problem::unavailable(
            "the watches at this node have too many keys, so this one has ended; retry later, use another \
             node, narrow the range, or raise `[limits] memory`",
        ))
    }
}

async fn encode(
    buffers: &Buffers,
    scope: &Scope,
    differences: &[KeyDifference],
) -> Result<JsonBody, Problem> {
    let data_bytes = |one: &KeyDifference| one.key.as_bytes().len() + value_bytes(&one.versions);
    let mut writer = JsonWriter::new(buffers);
    writer.reserve(differences.iter().map(data_bytes).sum())?;
    for one in differences {
        push_event(&mut writer.text, ChangeJson::new(&scope.keyspace.name, &one.key, &one.versions));
        writer.end_item(data_bytes(one)).await?;
    }
    writer.finish()
}
