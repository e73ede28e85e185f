//! A client that scans one keyspace after another, in profiles that have one. It sends each attempt to a
//! random member, and repeats a page until it succeeds.
//!
//! Its endpoint and session follow those of the other clients.

use super::route::CLIENT_BACKOFF_US;
use super::{Job, World};
use crate::checks::Invariant;
use crate::coverage::Situation;
use crate::invariants::scans_are_complete;
use crate::rng::SimRng;
use crate::schedule::MS;
use anser_model::{Level, PartitionId, RingVersion};
use anser_proto::client::{ClientReply, ClientRequest, Outcome};
use anser_proto::scan::{KeySelection, ScanReply, ScanRequest};
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick, frame};
use bytes::Bytes;

/// Mean time between two pages, and the same in linearizable keyspaces, where scans are a side load.
const THINK_US: u64 = 5 * MS;
const REGISTER_THINK_US: u64 = 30 * MS;

/// The state of the scanning client.
#[derive(Debug)]
pub(crate) struct Scanner {
    rng: SimRng,
    /// Incremented for each attempt and wait, which invalidates older replies and timers.
    generation: u64,
    /// The next page, with the time of its first attempt. `None` between two scans.
    page: Option<(ScanRequest, u64)>,
    /// The newest ring version at the scan's start.
    step: RingVersion,
}

impl Scanner {
    pub fn new(seed: u64) -> Scanner {
        Scanner { rng: SimRng::new(seed, "scanner"), generation: 0, page: None, step: RingVersion(0) }
    }
}

impl World {
    /// Whether a session belongs to the scanning client.
    pub(super) fn is_scanner(&self, client: usize) -> bool {
        client == self.clients.len()
    }

    /// Schedules the scanning client's next attempt, if the profile has that client.
    pub(crate) fn scan_after(&mut self, us: u64) {
        if self.profile.has_scanner {
            self.scanner.generation += 1;
            self.schedule
                .after(us, Job::Client { client: self.clients.len(), generation: self.scanner.generation });
        }
    }

    /// Sends the next attempt, unless the clients are stopping.
    pub(super) fn scanner_wakes(&mut self, generation: u64) {
        if generation != self.scanner.generation || self.clients[0].stopping {
            return;
        }
        let at = self.now();
        let members = self.members();
        let page = self.scanner.page.take().unwrap_or_else(|| (self.first_page(), at));
        let body = Body::Client(ClientRequest::Scan(Box::new(page.0.clone())));
        self.scanner.page = Some(page);
        let timeout_us = self.scanner.rng.between(100, 600) * MS;
        let n = members[self.scanner.rng.index(members.len())];
        self.scan_after(timeout_us);
        let node = self.nodes[n].id();
        let client = self.clients.len();
        let envelope = Envelope {
            from: Address { node, role: Role::Session, slot: client as u32 },
            to: Address { node, role: Role::Coordinator, slot: 0 },
            op: OpId { generation: client as u32, seq: self.scanner.generation },
            step: RingVersion(0),
            deadline: Tick(at + timeout_us),
            body,
        };
        if !self.transmit(self.nodes.len() + client, n, &envelope, Tick(at)) {
            self.scan_after(CLIENT_BACKOFF_US);
        }
    }

    fn first_page(&mut self) -> ScanRequest {
        self.scanner.step = self.oracle.newest.step;
        let rng = &mut self.scanner.rng;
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

    /// Handles a frame that arrives at the scanning client.
    pub(super) fn scanner_receives(&mut self, from: usize, bytes: &[u8]) {
        let id = self.nodes[from].id();
        let envelope = frame::decode(bytes, id, id, Tick(self.now())).expect("a machine's message decodes");
        self.log(|| format!("node {from} -> scanner: {:?}", envelope.body).chars().take(200).collect());
        if envelope.op.seq != self.scanner.generation {
            return;
        }
        let Body::ClientReply(ClientReply { outcome: Outcome::Scan(page), .. }) = envelope.body else {
            return self.scan_after(CLIENT_BACKOFF_US);
        };
        self.page_done(&page);
        let think_us =
            self.scanner.rng.wait(if self.profile.has_registers { REGISTER_THINK_US } else { THINK_US });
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
        } else if self.oracle.slots.iter().any(|slot| slot.moved > self.scanner.step) {
            self.coverage.sometimes(Situation::ScanSpannedMove);
        }
    }
}
