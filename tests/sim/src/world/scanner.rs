//! A client that scans one keyspace after another, in profiles that have one. It tries the members in random
//! order, and repeats a page until it succeeds.
//!
//! Its endpoint and session follow those of the other clients.

use super::World;
use crate::clients::{Client, Plan, Workload};
use crate::invariants::scans_are_complete;
use crate::kernel::MS;
use crate::profile::Profile;
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Situation;
use crate::rng::SimRng;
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
#[derive(Debug)]
pub(crate) struct Scanner {
    pub client: Client,
    /// The next page, with the time of its first attempt. `None` between two scans.
    page: Option<(ScanRequest, u64)>,
    /// The newest ring version at the scan's start.
    ring_version: RingVersion,
}

impl Scanner {
    pub fn new(seed: u64, profile: &Profile) -> Scanner {
        let client = Client::new(0, None, profile, SimRng::new(seed, "scanner"));
        Scanner { client, page: None, ring_version: RingVersion(0) }
    }

    /// The request of the next attempt.
    pub fn request(&self) -> ClientRequest {
        let (request, _) = self.page.as_ref().expect("a page in flight");
        ClientRequest::Scan(Box::new(request.clone()))
    }
}

impl World {
    /// Schedules the scanning client's next page, if the profile has that client.
    pub(crate) fn scan_after(&mut self, us: u64) {
        if self.profile.has_scanner {
            self.wake_client_after(self.clients.len(), us);
        }
    }

    /// Requests the next page.
    pub(super) fn begin_page(&mut self) {
        if self.scanner.page.is_none() {
            self.scanner.page = Some((self.first_page(), self.now()));
        }
        let plan = Plan {
            workload: Workload::Scans,
            kind: Kind::Page,
            bytes: 0,
            timeout_us: self.scanner.client.rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1) * MS,
            candidates: self.page_candidates(),
            delay_us: 0,
        };
        self.submit(self.clients.len(), plan);
    }

    /// The coordinators to try.
    pub(super) fn page_candidates(&mut self) -> Vec<usize> {
        let mut members = self.members();
        self.scanner.client.rng.shuffle(&mut members);
        members
    }

    fn first_page(&mut self) -> ScanRequest {
        self.scanner.ring_version = self.oracle.newest.ring_version;
        let rng = &mut self.scanner.client.rng;
        let first = if self.profile.has_registers { self.oracle.register_slots().start } else { 0 };
        let slot = &self.oracle.slots[first + rng.index(self.oracle.slots.len() - first)];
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

    /// Ends the request for a page, and schedules the next one.
    pub(super) fn end_page(&mut self, result: Result<Outcome, OpError>) {
        if let Ok(Outcome::Scan(page)) = result {
            self.page_done(&page);
        }
        let think_us = self.scanner.client.rng.wait(if self.profile.has_registers {
            REGISTER_THINK_US
        } else {
            THINK_US
        });
        self.scan_after(think_us);
    }

    /// Checks a page, and advances the cursor.
    fn page_done(&mut self, page: &ScanReply) {
        let Some((mut request, at)) = self.scanner.page.take() else { return };
        let result = match self.oracle.initial.is_linearizable(request.keys.keyspace) {
            false => scans_are_complete::check(&self.oracle, &request, page, at),
            true => scans_are_complete::contents(&self.oracle, &request, page).map(|contents| {
                contents.iter().for_each(|(slot, versions)| self.record_scanned(*slot, versions, at));
            }),
        };
        self.verify(Invariant::ScansAreComplete, result);
        if !page.unread.is_empty() {
            self.coverage.sometimes(Situation::ScanLeftUnread);
        }
        let keys = &mut request.keys;
        keys.first = page.next.unwrap_or(0);
        keys.partition.0 += u16::from(page.next.is_none());
        if keys.partition.0 < self.oracle.initial.partitions {
            self.scanner.page = Some((request, self.now()));
        } else if self.oracle.slots.iter().any(|slot| slot.moved > self.scanner.ring_version) {
            self.coverage.sometimes(Situation::ScanSpannedMove);
        }
    }
}
