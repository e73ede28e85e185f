//! The client's loop of the watch of a range: learn which keys have changed, and read only those. The SDK,
//! the gateway and the simulator all run it.
//!
//! A *round* is one wait and the reads that follow it. A *rescan* reads all keys between two bounds, and may
//! take several rounds.
//!
//! Invariant (I-83): a key whose state may differ from the last report is in the [`UnreadKeys`], or after the
//! watcher's position in a journal, or has an expiry time that is not due yet.

mod backlog;
mod expiries;
mod replicas;
#[cfg(test)]
mod tests;

use super::marker::{earliest_expiry_ms, key_memory_bytes};
use super::{ARMING_TIMEOUT, KeyDifference, WatchMarker, WatchStep, WatchSteps, Watcher};
use crate::drivers::range::{InvalidPage, RangeQuery};
use crate::queries::range::{RangeOptions, RangeReply, RangeRequest};
use crate::queries::watch::{ChangesReply, WaitReply, WatchSelection};
use alloc::vec::Vec;
use anser_model::group::GroupRange;
use anser_model::{Key, KeyspaceName, Level, NodeId};
use backlog::{UnreadKeys, UnreadSpan};
use core::time::Duration;
use expiries::Expiries;
use replicas::WatchedReplicas;

/// A rescan pauses after this time to fetch the changes, so that they are not delayed and do not overflow.
const ROUND_MAX: Duration = Duration::from_secs(1);
/// A clock that goes back by more may revive values that were read as expired.
const CLOCK_REVERSAL_MS_MAX: u64 = 1_000;

/// The state of the watch of one range. Its methods take the time since any fixed moment.
#[derive(Clone, Debug)]
pub struct RangeWatcher {
    keyspace: KeyspaceName,
    range: GroupRange,
    level: Option<Level>,
    watcher: Watcher,
    marker: WatchMarker,
    expiries: Expiries,
    replicas: WatchedReplicas,
    backlog: UnreadKeys,
    /// `None` if the last wait did not name the changes.
    round: Option<Round>,
    listing: Listing,
}

/// A round whose wait has named the changes.
#[derive(Clone, Copy, Debug)]
struct Round {
    /// The node that holds the ticket.
    node: NodeId,
    started_at: Duration,
    /// That node's clock at the same moment.
    started_at_ms: u64,
}

/// The progress of the first rescan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Listing {
    Unfinished,
    Finished,
    Announced,
}

/// A page that was compared with the reports so far.
#[derive(Clone, Debug)]
pub struct ComparedPage {
    /// The keys to report, in order.
    pub differences: Vec<KeyDifference>,
    covered: GroupRange,
    /// The requested keys after the page.
    rest: Option<GroupRange>,
    /// The expiry times that the marker lacks, as a saved marker does even for unchanged keys.
    expiries: Vec<(Key, Option<u64>)>,
}

/// The node that has read a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadBy {
    /// [`RangeWatcher::node`], or any node if there is none.
    Preferred,
    /// Another node, which may have read replicas whose journals the watcher does not follow.
    Other,
}

impl RangeWatcher {
    /// Starts a watch.
    pub fn new(keyspace: KeyspaceName, range: GroupRange, level: Option<Level>) -> RangeWatcher {
        RangeWatcher {
            watcher: Watcher::new(keyspace.clone(), WatchSelection::Range(range.clone()), level),
            keyspace,
            range,
            level,
            marker: WatchMarker::default(),
            expiries: Expiries::default(),
            replicas: WatchedReplicas::default(),
            backlog: UnreadKeys::default(),
            round: None,
            listing: Listing::Unfinished,
        }
    }

    /// A new watch of the same range, which reports only the differences from a marker.
    #[must_use]
    pub fn after(&self, mut marker: WatchMarker) -> RangeWatcher {
        marker.restrict(&WatchSelection::Range(self.range.clone()));
        let expiries = Expiries::of(&marker);
        RangeWatcher {
            marker,
            expiries,
            ..RangeWatcher::new(self.keyspace.clone(), self.range.clone(), self.level)
        }
    }

    /// The marker of all recorded reports.
    pub fn marker(&self) -> &WatchMarker {
        &self.marker
    }

    /// The approximate size in memory, once these differences are recorded.
    pub fn memory_bytes_with(&self, differences: &[KeyDifference]) -> usize {
        let mut bytes = self.marker.memory_bytes() + self.backlog.memory_bytes();
        let mut expiring = 0;
        for KeyDifference { key, versions } in differences {
            match (self.marker.own_key(key), versions.as_slice()) {
                (None, [_, ..]) => bytes += key_memory_bytes(key),
                (Some(_), []) => bytes = bytes.saturating_sub(key_memory_bytes(key)),
                _ => {}
            }
            expiring += usize::from(earliest_expiry_ms(versions).is_some());
        }
        bytes + self.expiries.memory_bytes_with(expiring)
    }

    /// Frees the memory of many changed keys that are not read yet, by rescanning them instead. That changes
    /// the next request, so none may be in flight.
    pub fn shrink_backlog(&mut self) {
        self.backlog.hurry(&self.range);
    }

    /// The node that should read the next page, if it matters.
    pub fn node(&self) -> Option<NodeId> {
        self.round.map(|round| round.node)
    }

    /// The request of a [`WatchStep::Read`].
    pub fn request(&self) -> Option<RangeRequest> {
        let UnreadSpan { keys, limit, is_foreground } = self.backlog.next(&self.range, &self.marker)?;
        let request = self.query(keys, limit).request()?;
        Some(RangeRequest { is_foreground, ..request })
    }

    fn query(&self, keys: GroupRange, limit: u64) -> RangeQuery {
        let options = RangeOptions { has_values: true, level: self.level, ..RangeOptions::default() };
        RangeQuery::new(self.keyspace.clone(), keys, options, limit)
    }

    /// Compares the reply to [`RangeWatcher::request`] with the recorded reports.
    pub fn compare(&self, page: RangeReply) -> Result<ComparedPage, InvalidPage> {
        let UnreadSpan { keys, .. } = self.backlog.next(&self.range, &self.marker).ok_or(InvalidPage)?;
        let mut query = self.query(keys, u64::MAX);
        let covered = query.advance(&page)?;
        Ok(ComparedPage {
            expiries: self.marker.unknown_expiries(&page.entries),
            differences: self.marker.compare(&covered, page.entries),
            rest: query.request().map(|request| request.keys),
            covered,
        })
    }

    /// Advances past a page, and returns its differences. The caller must [record](RangeWatcher::record) all
    /// of them before its next step.
    pub fn advance(&mut self, page: ComparedPage, read_by: ReadBy, now: Duration) -> Vec<KeyDifference> {
        let ComparedPage { differences, covered, rest, expiries } = page;
        for (key, at_ms) in expiries {
            let previous_ms = self.marker.set_expiry(&key, at_ms);
            self.expiries.replace(&key, previous_ms, at_ms, &self.marker);
        }
        let was_rescanning = !self.backlog.has_named_keys();
        if was_rescanning && rest.is_none() && self.listing == Listing::Unfinished {
            self.listing = Listing::Finished;
        }
        self.backlog.advance(&covered, rest);
        if read_by == ReadBy::Other {
            self.backlog.doubt(covered);
        }
        let is_late = self.round.is_some_and(|round| now >= round.started_at + ROUND_MAX);
        if is_late {
            self.backlog.hurry(&self.range);
        }
        if self.backlog.is_empty() || read_by == ReadBy::Other || (is_late && was_rescanning) {
            self.watcher.on_read(None);
        }
        differences
    }

    /// Records that a difference was reported.
    pub fn record(&mut self, difference: &KeyDifference) {
        let key = &difference.key;
        let previous_ms = self.marker.expiry_ms(key);
        self.marker.record(difference);
        self.expiries.replace(key, previous_ms, self.marker.expiry_ms(key), &self.marker);
    }

    /// Returns `true` once, when every key that the range held at the start has been read.
    pub fn take_listing_end(&mut self) -> bool {
        let has_ended = self.listing == Listing::Finished;
        if has_ended {
            self.listing = Listing::Announced;
        }
        has_ended
    }

    fn on_changes(&mut self, reply: ChangesReply, now: Duration) {
        let ChangesReply { ticket, now_ms, replicas, keys } = reply;
        let has_clock_reversed =
            self.round.is_some_and(|last| last.started_at_ms.saturating_sub(now_ms) > CLOCK_REVERSAL_MS_MAX);
        self.round = Some(Round { node: ticket.node, started_at: now, started_at_ms: now_ms });
        let is_complete = self.replicas.on_reply(replicas, self.backlog.is_rescanning(), now);
        self.backlog.begin_round();
        match keys {
            Some(keys) if is_complete && !has_clock_reversed => {
                self.backlog.name(keys.into_iter().chain(self.expiries.due(now_ms)), &self.range)
            }
            _ => self.backlog.rescan(self.range.clone()),
        }
        self.watcher.on_ticket(Some(ticket), now);
        if self.backlog.is_empty() {
            self.watcher.on_read(None);
        }
    }

    /// When the ticket must fire without a notice, unless a value expires earlier.
    fn wakes_at(&self, round: Round) -> Option<Duration> {
        if self.backlog.is_empty() { self.replicas.asks_again_at() } else { Some(round.started_at) }
    }
}

impl WatchSteps for RangeWatcher {
    fn next(&self, now: Duration) -> WatchStep {
        let step = self.watcher.next(now);
        let WatchStep::Wait { mut request, mut timeout, .. } = step else { return step };
        request.expires_at_ms = self.expiries.earliest_ms();
        if let Some(round) = self.round
            && let Some(wakes_at) = self.wakes_at(round)
        {
            let after_ms = wakes_at.saturating_sub(round.started_at).as_millis() as u64;
            let wakes_at_ms = round.started_at_ms.saturating_add(after_ms + 1);
            request.expires_at_ms = request.expires_at_ms.into_iter().chain([wakes_at_ms]).min();
            timeout = timeout.min(wakes_at.saturating_sub(now) + ARMING_TIMEOUT);
        }
        let following = Some(self.replicas.following());
        WatchStep::Wait { request, following, timeout }
    }

    fn on_wait(&mut self, reply: Option<WaitReply>, now: Duration) {
        if let Some(WaitReply::Changes(changes)) = reply {
            return self.on_changes(*changes, now);
        }
        self.watcher.on_wait(reply, now);
        if self.watcher.next(now) == WatchStep::Read {
            // Any node may read this rescan, so the next journals cannot build on it.
            self.replicas = WatchedReplicas::default();
            self.round = None;
            self.backlog.rescan(self.range.clone());
        }
    }

    /// The backlog is kept, so a rescan continues where it failed.
    fn on_read_failed(&mut self, now: Duration) {
        self.watcher.on_read_failed(now);
    }
}
