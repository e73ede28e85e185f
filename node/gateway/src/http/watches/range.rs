//! The events of the watch of a range, and the memory of the keys that it knows.
//!
//! Invariant: the keys of all large watches together stay within one limit.

use super::event;
use crate::cause::Cause;
use crate::http::call::Api;
use crate::http::documents::ChangeJson;
use crate::http::problem::Problem;
use crate::store::{Scope, WatchLoop};
use anser_model::group::GroupRange;
use anser_proto::watch::{RangeWatcher, ReadBy};
use bytes::Bytes;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Follows the first listing. An `EventSource` needs its empty `data` field, which has no colon, so that
/// clients which parse every `data:` line as a change never see it.
const LISTED_EVENT: &[u8] = b"event: listed\ndata\n\n";
/// A watch of up to this many keys is not charged, since the limit on watches bounds those.
const UNCHARGED_KEYS_MAX: usize = 10_000;

pub(super) struct RangeWatch {
    api: Rc<Api>,
    waits: WatchLoop<RangeWatcher>,
    /// This watch's part of [`Api::watched_bytes`].
    charged_bytes: usize,
}

impl RangeWatch {
    pub fn new(api: &Rc<Api>, scope: &Scope, range: GroupRange) -> RangeWatch {
        let watcher = RangeWatcher::new(scope.keyspace.name.clone(), range, scope.level);
        RangeWatch { api: Rc::clone(api), waits: WatchLoop::new(watcher), charged_bytes: 0 }
    }

    /// Waits until a read is due, and returns the events of its page. Returns none after the first wait that
    /// ends beyond `idle_max`.
    pub async fn next_events(&mut self, scope: &Scope, idle_max: Duration) -> Result<Bytes, Problem> {
        if self.waits.watcher.take_listing_end() {
            return Ok(Bytes::from_static(LISTED_EVENT));
        }
        let started = Instant::now();
        while !self.waits.step(scope).await {
            // Failed reads must end the silence with their problem.
            if started.elapsed() >= idle_max && self.waits.watcher.request().is_none() {
                return Ok(Bytes::new());
            }
        }
        // Boxed, so that it does not enlarge every idle watch.
        let events = Box::pin(self.read_page(scope)).await;
        events.inspect_err(|_| self.waits.on_read_failed())
    }

    async fn read_page(&mut self, scope: &Scope) -> Result<Bytes, Problem> {
        let keyspace = &scope.keyspace.name;
        let request =
            self.waits.watcher.request().ok_or_else(|| Problem::bug("a watch has nothing to read"))?;
        let page = scope.range_page(&request).await?;
        let now = self.waits.now();
        let watcher = &mut self.waits.watcher;
        let page = watcher.compare(page).map_err(Problem::bug)?;
        let events: String = page
            .differences
            .iter()
            .map(|one| event(&ChangeJson::new(keyspace, &one.key, &one.versions)))
            .collect();
        let events = self.api.buffers.hold(events.into())?;
        for difference in watcher.advance(page, ReadBy::Preferred, now) {
            watcher.record(&difference);
        }
        self.charge()?;
        Ok(events)
    }

    /// Charges the known keys. Fails if they have grown beyond the limit.
    fn charge(&mut self) -> Result<(), Problem> {
        let marker = self.waits.watcher.marker();
        let bytes = if marker.key_count() > UNCHARGED_KEYS_MAX { marker.memory_bytes() } else { 0 };
        let total_bytes = self.api.watched_bytes.get() - self.charged_bytes + bytes;
        if total_bytes > self.api.store.config().buffer_bytes_max {
            let message = "the large watches at this node have too many keys; narrow the range with a prefix \
                           or a start, use another node, or raise `[limits] memory`";
            return Err(Problem::new(Cause::Limit, message));
        }
        self.api.watched_bytes.set(total_bytes);
        self.charged_bytes = bytes;
        Ok(())
    }
}

impl Drop for RangeWatch {
    fn drop(&mut self) {
        self.api.watched_bytes.update(|bytes| bytes - self.charged_bytes);
    }
}
