//! A client that scans one keyspace after another, in profiles that have one. It tries the members in random
//! order, and repeats a page until it succeeds.
//!
//! Its endpoint and session follow those of the other clients.

use super::env::Env;
use super::pages;
use crate::clients::{DeliveryPlan, Workload};
use crate::invariants::groups_have_one_position::group_of;
use crate::invariants::scans_are_complete::{self, Requested};
use crate::kernel::MS;
use crate::recorder::{Invariant, Situation};
use anser_model::{Level, PartitionId, RingVersion};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::retry::OpError;
use anser_proto::queries::range::RangeReply;
use anser_proto::queries::scan::{KeySelection, ScanRequest, ScannedKey};
use bytes::Bytes;

/// Mean time between two pages, and the same in the profiles where scans are a side load.
const THINK_US: u64 = 5 * MS;
const SIDE_LOAD_THINK_US: u64 = 30 * MS;

/// The state of the scanning client.
#[derive(Debug, Default)]
pub(crate) struct Scanner {
    /// The next page, with the time of its first attempt. `None` between two scans.
    page: Option<(ScanRequest, u64)>,
    /// In a grouped keyspace, the key at which that page starts within its first position.
    from: Bytes,
    /// The newest ring version at the scan's start.
    ring_version: RingVersion,
}

impl Scanner {
    /// The request of the next attempt.
    pub(super) fn next_attempt(&self, env: &Env<'_>) -> ClientRequest {
        let (request, _) = self.page.as_ref().expect("a page in flight");
        let is_grouped = env.oracle.initial.is_grouped(request.keys.keyspace);
        ClientRequest::scan_page(request.clone(), is_grouped, self.from.clone())
    }

    /// Requests the next page.
    pub(super) fn begin(&mut self, env: &mut Env<'_>) -> DeliveryPlan {
        if self.page.is_none() {
            self.page = Some((self.first_page(env), env.recorder.now()));
        }
        pages::plan(env, Workload::Scans)
    }

    fn first_page(&mut self, env: &mut Env<'_>) -> ScanRequest {
        self.ring_version = env.oracle.newest.ring_version;
        let rng = &mut env.client.rng;
        let first = if env.profile.has_registers { env.oracle.register_slots().start } else { 0 };
        let slot = &env.oracle.slots[first + rng.index(env.oracle.slots.len() - first)];
        let prefix = match rng.below(5) {
            0 if env.profile.has_groups => slot.key.as_bytes().slice(..=rng.index(slot.key.as_bytes().len())),
            0 => Bytes::from_static(b"key-1"),
            _ => Bytes::new(),
        };
        let keys = KeySelection {
            keyspace: slot.keyspace,
            partition: PartitionId(0),
            first: 0,
            last: u32::MAX,
            prefix,
            has_values: true,
            defers_large: false,
        };
        let level = (rng.below(8) == 0).then_some(Level::Count(1));
        ScanRequest {
            keyspace: slot.keyspace_name.clone(),
            keys,
            level,
            all_reachable: rng.below(4) == 0,
            is_typed: false,
        }
    }

    /// Ends the request for a page, and returns the pause before the next one.
    pub(super) fn end(&mut self, env: &mut Env<'_>, result: Result<Outcome, OpError>) -> u64 {
        if let Some(page) = result.ok().and_then(Outcome::into_page) {
            self.page_done(env, &page);
        }
        let is_side_load = env.profile.has_registers || env.profile.has_groups;
        env.client.rng.wait(if is_side_load { SIDE_LOAD_THINK_US } else { THINK_US })
    }

    /// Checks a page, and advances the cursor.
    fn page_done(&mut self, env: &mut Env<'_>, page: &RangeReply) {
        let Some((mut request, at)) = self.page.take() else { return };
        let requested = Requested { at, level: request.level, has_fallbacks: false };
        let result = scans_are_complete::contents(env.oracle, &request.keys, &self.from, page)
            .and_then(|contents| pages::check_keys(env, contents, requested));
        env.recorder.verify(Invariant::ScansAreComplete, result);
        env.recorder.sometimes_if(Situation::ScanLeftUnread, !page.unread.is_empty());
        env.recorder.sometimes_if(Situation::GroupsSharedPosition, has_collision(page));
        env.recorder.sometimes_if(
            Situation::ScanSplitGroup,
            !self.from.is_empty()
                && page.entries.first().is_some_and(|entry| entry.position == request.keys.first),
        );
        let next = page.next.clone().unwrap_or_default();
        self.from = next.key;
        let keys = &mut request.keys;
        keys.first = next.position;
        keys.partition.0 += u16::from(page.next.is_none());
        if keys.partition.0 < env.oracle.initial.partitions {
            self.page = Some((request, env.recorder.now()));
        } else if env.oracle.slots.iter().any(|slot| slot.moved > self.ring_version) {
            env.recorder.sometimes(Situation::ScanSpannedMove);
        }
    }
}

/// Whether a page has keys of two groups at one position.
fn has_collision(page: &RangeReply) -> bool {
    let collide = |pair: &[ScannedKey]| {
        pair[0].position == pair[1].position && group_of(&pair[0].key) != group_of(&pair[1].key)
    };
    page.entries.windows(2).any(collide)
}
