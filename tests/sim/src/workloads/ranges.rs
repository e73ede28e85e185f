//! A client that runs one random range query after another with the SDK's [`RangeQuery`]. It repeats a page
//! until it succeeds.
//!
//! Some queries read the head of a queue: the first key of a whole group, which a consumer may then delete.

use super::env::Env;
use super::pages;
use crate::clients::{ContextKind, DeliveryPlan, Intent, KeyRange, OpKind, RegisterIntent, Workload, owner};
use crate::cluster::Cluster;
use crate::invariants::pages_are_bounded;
use crate::invariants::ranges_are_complete::{self, Cursor};
use crate::invariants::scans_are_complete::Requested;
use crate::kernel::MS;
use crate::recorder::{Invariant, Situation};
use anser_model::types::operation::{Command, Condition};
use anser_model::{Level, RingVersion};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::range::RangeQuery;
use anser_proto::drivers::retry::OpError;
use anser_proto::queries::range::{RangeOptions, RangeReply, RangeRequest};

/// Mean time between two pages during the faults, and after them.
const THINK_US: u64 = 8 * MS;
const HEALED_THINK_US: u64 = 50 * MS;
/// The timeout of a consumer's delete.
const DELETE_TIMEOUT_US: u64 = 500 * MS;

/// The state of the querying client.
#[derive(Debug, Default)]
pub(crate) struct Ranges {
    current: Option<Query>,
    /// The slot that the last page has found at the head of a queue.
    head: Option<usize>,
}

/// A query in progress.
#[derive(Debug)]
struct Query {
    machine: RangeQuery,
    cursor: Cursor,
    limit: u64,
    reads_head: bool,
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
            let query = self.current.as_mut().expect("a query in flight");
            query.page_done(env, &page);
            if let (true, Some(slot), Some(entry)) = (query.reads_head, query.slot, page.entries.first()) {
                self.head = env.oracle.find_slot(env.oracle.slots[slot].keyspace, &entry.key);
            }
            self.current.take_if(|query| query.machine.request().is_none());
        }
        env.client.rng.wait(if env.is_healed { HEALED_THINK_US } else { THINK_US })
    }

    /// Has a writing client delete the head that the last page has found, unless it is busy with another.
    pub(super) fn consume_head(&mut self, cluster: &mut Cluster) {
        let Some(slot) = self.head.take() else { return };
        if !cluster.profile.has_group_consumer || cluster.is_healed {
            return;
        }
        let clients = cluster.clients.len();
        let is_register = cluster.oracle.slots[slot].is_register;
        // Only its owner may write an owned key, and the first client has no registers.
        let writer = owner(slot, clients).filter(|_| !is_register).unwrap_or(clients - 1);
        let client = &mut cluster.clients[writer];
        match &mut client.registers {
            Some(registers) if registers.script.is_empty() => {
                let delete = Command::Delete { condition: Condition::None };
                registers.script.push_back(RegisterIntent::new(slot, delete, DELETE_TIMEOUT_US));
            }
            None if client.script.is_empty() && !is_register => client.script.push_back(Intent {
                slot,
                kind: OpKind::Delete(ContextKind::Blind),
                level: None,
                timeout_us: DELETE_TIMEOUT_US,
                must_succeed: false,
                single_attempt: false,
                drop_first_ack: false,
            }),
            Some(_) | None => return,
        }
        cluster.recorder.sometimes(Situation::QueueHeadConsumed);
    }
}

impl Query {
    fn draw(env: &mut Env<'_>) -> Query {
        let rng = &mut env.client.rng;
        let grouped = &env.oracle.slots[env.oracle.grouped_slots()];
        let known = &grouped[rng.index(grouped.len())];
        let reads_head = rng.below(4) < if env.profile.has_group_consumer { 3 } else { 1 };
        let KeyRange { keys, slots } = match reads_head {
            true => KeyRange::whole(env.oracle, known.keyspace),
            false => KeyRange::draw(env.oracle, known.keyspace, rng),
        };
        let options = RangeOptions {
            is_reverse: rng.below(2) == 0,
            has_values: true,
            is_typed: false,
            level: (rng.below(8) == 0).then_some(Level::Count(1)),
        };
        let limit = match rng.below(3) {
            _ if reads_head => 1,
            0 => u64::MAX,
            _ => rng.between(1, 5),
        };
        Query {
            machine: RangeQuery::new(known.keyspace_name.clone(), keys, options, limit),
            slot: slots.first().copied(),
            cursor: Cursor::new(slots, options.is_reverse),
            limit,
            reads_head,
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
