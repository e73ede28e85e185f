//! A client that scans one keyspace after another, in profiles that have one. It tries the members in random
//! order, and repeats a page until it succeeds.
//!
//! Its endpoint and session follow those of the other clients.

use super::env::Env;
use super::history;
use crate::clients::{Plan, Workload};
use crate::invariants::scans_are_complete;
use crate::kernel::MS;
use crate::recorder::{Invariant, Situation};
use anser_model::{Level, PartitionId, RingVersion};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::retry::{Kind, OpError};
use anser_proto::scan::{KeySelection, ScanReply, ScanRequest};
use bytes::Bytes;

/// Mean time between two pages, and the same in linearizable keyspaces, where scans are a side load.
const THINK_US: u64 = 5 * MS;
const REGISTER_THINK_US: u64 = 30 * MS;
/// The minimum and maximum timeout of a page.
const TIMEOUT_MS: (u64, u64) = (200, 1200);

/// The state of the scanning client.
#[derive(Debug, Default)]
pub(crate) struct Scanner {
    /// The next page, with the time of its first attempt. `None` between two scans.
    page: Option<(ScanRequest, u64)>,
    /// The newest ring version at the scan's start.
    ring_version: RingVersion,
}

impl Scanner {
    /// The request of the next attempt.
    pub(super) fn next_attempt(&self) -> ClientRequest {
        let (request, _) = self.page.as_ref().expect("a page in flight");
        ClientRequest::Scan(Box::new(request.clone()))
    }

    /// Requests the next page.
    pub(super) fn begin(&mut self, env: &mut Env<'_>) -> Plan {
        if self.page.is_none() {
            self.page = Some((self.first_page(env), env.recorder.now()));
        }
        Plan {
            workload: Workload::Scans,
            kind: Kind::Page,
            bytes: 0,
            timeout_us: env.client.rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1) * MS,
            candidates: candidates(env),
            delay_us: 0,
        }
    }

    fn first_page(&mut self, env: &mut Env<'_>) -> ScanRequest {
        self.ring_version = env.oracle.newest.ring_version;
        let rng = &mut env.client.rng;
        let first = if env.profile.has_registers { env.oracle.register_slots().start } else { 0 };
        let slot = &env.oracle.slots[first + rng.index(env.oracle.slots.len() - first)];
        let keys = KeySelection {
            keyspace: slot.keyspace,
            partition: PartitionId(0),
            first: 0,
            last: u32::MAX,
            prefix: Bytes::from_static(if rng.below(5) == 0 { b"key-1" } else { b"" }),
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
        if let Ok(Outcome::Scan(page)) = result {
            self.page_done(env, &page);
        }
        env.client.rng.wait(if env.profile.has_registers { REGISTER_THINK_US } else { THINK_US })
    }

    /// Checks a page, and advances the cursor.
    fn page_done(&mut self, env: &mut Env<'_>, page: &ScanReply) {
        let Some((mut request, at)) = self.page.take() else { return };
        let result = match env.oracle.initial.is_linearizable(request.keys.keyspace) {
            false => scans_are_complete::check(env.oracle, &request, page, at),
            true => scans_are_complete::contents(env.oracle, &request, page).map(|contents| {
                contents.iter().for_each(|(slot, versions)| {
                    history::record_scanned(env.oracle, env.recorder, *slot, versions, at)
                });
            }),
        };
        env.recorder.verify(Invariant::ScansAreComplete, result);
        env.recorder.sometimes_if(Situation::ScanLeftUnread, !page.unread.is_empty());
        let keys = &mut request.keys;
        keys.first = page.next.unwrap_or(0);
        keys.partition.0 += u16::from(page.next.is_none());
        if keys.partition.0 < env.oracle.initial.partitions {
            self.page = Some((request, env.recorder.now()));
        } else if env.oracle.slots.iter().any(|slot| slot.moved > self.ring_version) {
            env.recorder.sometimes(Situation::ScanSpannedMove);
        }
    }
}

/// The coordinators to try.
pub(super) fn candidates(env: &mut Env<'_>) -> Vec<usize> {
    let mut members = env.oracle.members();
    env.client.rng.shuffle(&mut members);
    members
}
