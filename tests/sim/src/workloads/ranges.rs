//! A client that runs one random range query after another with the SDK's [`RangeQuery`]. It repeats a page
//! until it succeeds.

use super::env::Env;
use super::pages;
use crate::clients::{DeliveryPlan, KeyRange, Workload};
use crate::invariants::pages_are_bounded;
use crate::invariants::ranges_are_complete::{self, Cursor};
use crate::invariants::scans_are_complete::Requested;
use crate::kernel::MS;
use crate::recorder::{Invariant, Situation};
use anser_model::{Level, RingVersion};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::range::RangeQuery;
use anser_proto::drivers::retry::OpError;
use anser_proto::queries::range::{RangeOptions, RangeReply, RangeRequest};

/// Mean time between two pages during the faults, and after them.
const THINK_US: u64 = 8 * MS;
const HEALED_THINK_US: u64 = 50 * MS;

/// The state of the querying client.
#[derive(Debug, Default)]
pub(crate) struct Ranges {
    current: Option<Query>,
}

/// A query in progress.
#[derive(Debug)]
struct Query {
    machine: RangeQuery,
    cursor: Cursor,
    limit: u64,
    pages: usize,
    /// When the next page was first requested.
    requested_at: u64,
    /// One of the selected slots, and the newest ring version at the query's start.
    slot: Option<usize>,
    ring_version: RingVersion,
}

impl Ranges {
    /// Requests the next page.
    pub(super) fn begin(&mut self, env: &mut Env<'_>) -> DeliveryPlan {
        self.current.get_or_insert_with(|| Query::draw(env));
        pages::plan(env, Workload::Ranges)
    }

    /// The request of the next attempt.
    pub(super) fn next_attempt(&self) -> ClientRequest {
        ClientRequest::ScanRange(Box::new(self.current.as_ref().expect("a query in flight").request()))
    }

    /// Ends the request for a page, and returns the pause before the next one.
    pub(super) fn end(&mut self, env: &mut Env<'_>, result: Result<Outcome, OpError>) -> u64 {
        if let Some(page) = result.ok().and_then(Outcome::into_page) {
            self.current.as_mut().expect("a query in flight").page_done(env, &page);
            self.current.take_if(|query| query.machine.request().is_none());
        }
        env.client.rng.wait(if env.is_healed { HEALED_THINK_US } else { THINK_US })
    }
}

impl Query {
    fn draw(env: &mut Env<'_>) -> Query {
        let rng = &mut env.client.rng;
        let grouped = &env.oracle.slots[env.oracle.grouped_slots()];
        let known = &grouped[rng.index(grouped.len())];
        let KeyRange { keys, slots } = KeyRange::draw(env.oracle, known.keyspace, rng);
        let options = RangeOptions {
            is_reverse: rng.below(2) == 0,
            has_values: true,
            is_typed: false,
            level: (rng.below(8) == 0).then_some(Level::Count(1)),
        };
        let limit = if rng.below(3) == 0 { u64::MAX } else { rng.between(1, 5) };
        Query {
            machine: RangeQuery::new(known.keyspace_name.clone(), keys, options, limit),
            slot: slots.first().copied(),
            cursor: Cursor::new(slots, options.is_reverse),
            limit,
            pages: 0,
            requested_at: env.recorder.now(),
            ring_version: env.oracle.newest.ring_version,
        }
    }

    fn request(&self) -> RangeRequest {
        self.machine.request().expect("an unfinished query")
    }

    /// Checks a page, and advances the query.
    fn page_done(&mut self, env: &mut Env<'_>, page: &RangeReply) {
        let request = self.request();
        let advanced = self.machine.advance(page).map(drop).map_err(|error| error.to_string());
        env.recorder
            .verify(Invariant::PagesAreBounded, pages_are_bounded::check(&request, page).and(advanced));
        let requested =
            Requested { at: self.requested_at, level: request.options.level, has_fallbacks: false };
        let result = ranges_are_complete::check(env.oracle, &mut self.cursor, page)
            .and_then(|contents| pages::check_keys(env, contents, requested));
        let recorder = &mut *env.recorder;
        recorder.verify(Invariant::RangesAreComplete, result);
        self.requested_at = recorder.now();
        self.pages += 1;
        if self.machine.request().is_some() {
            return recorder.sometimes_if(Situation::EmptyPagePassed, page.entries.is_empty());
        }
        recorder
            .verify(Invariant::RangesAreComplete, ranges_are_complete::check_end(&self.cursor, self.limit));
        recorder.sometimes_if(Situation::GroupSpannedPages, self.limit == u64::MAX && self.pages > 3);
        recorder
            .sometimes_if(Situation::RangeReversed, request.options.is_reverse && self.cursor.returned > 1);
        recorder.sometimes_if(Situation::RangeLimited, !self.machine.is_complete());
        let has_moved = self.slot.is_some_and(|slot| env.oracle.slots[slot].moved > self.ring_version);
        recorder.sometimes_if(Situation::RangeSpannedMove, has_moved);
    }
}
