//! A transfer session: reads one tree or partition from one source, and merges it page by page.
//!
//! A session either compares Merkle trees and fetches the differences ([`MerkleDiff`]), or reads every key
//! of a span. The full read covers all keyspaces, and proves that the source can read all its data.
//!
//! For each page, the session passes through three states:
//!
//! 1. `Paused`: it waits until the transfer budget allows a request to the source.
//! 2. `Reading`: it waits for the reply. The *reader*, a diff or a full read, has chosen the request.
//! 3. `Merging`: it has submitted the page's states as writes to its own shard, and waits for their sync.
//!
//! Invariant: fetched states pass the same admission as a coordinator's writes, under the GC generation in
//! which they were requested. A page is durable before the next is requested. Merged pages stay, however the
//! session ends.
//!
//! Invariant (I-143): a session that has met a hole of its source does not succeed, and cannot be resumed
//! behind the hole.

use super::budget::Link;
use super::full_read::FullRead;
use super::merkle_diff::{MerkleDiff, Side};
use super::wanted_keys::WantedKeys;
use crate::ids::OpTag;
use crate::quorum::operation::{KeyAction, KeyOperation};
use crate::request::ShardRequests;
use crate::shard::Shard;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use anser_machine::{Lsn, Now, Outbox};
use anser_model::merkle::TreeId;
use anser_model::{GcGeneration, NodeId, PartitionId, RingVersion};
use anser_proto::replicate::{KeyLocation, PageEntry, PageKey, ReplicaReply};
use anser_proto::{Body, OpId, Refusal, Tick};

/// Timeout for each reply and each merge of a Merkle diff. Progress notices extend the wait for a page.
const DIFF_TIMEOUT_MS: u64 = 10_000;

/// Most consecutive repetitions of a request that tombstone GC has overtaken.
const REPEATS_MAX: u32 = 8;

/// The data that a session reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    /// One keyspace of a partition, by Merkle diff.
    Tree(TreeId),
    /// All keyspaces of a partition, or its keys in a span, in full.
    Partition(PartitionId),
}

impl Scope {
    /// Whether this is a tree of a grouped keyspace, whose leaves can be of any size.
    pub fn is_grouped(self, shard: &Shard) -> bool {
        let Scope::Tree(tree) = self else { return false };
        shard.assignment.as_ref().is_some_and(|ring| ring.is_grouped(tree.keyspace))
    }

    fn partition(self) -> PartitionId {
        match self {
            Scope::Tree(TreeId { partition, .. }) | Scope::Partition(partition) => partition,
        }
    }

    fn epoch(self, shard: &Shard) -> RingVersion {
        match self {
            Scope::Tree(tree) => shard.epoch(tree),
            Scope::Partition(at) => {
                shard.assignment.as_ref().map_or(RingVersion(0), |ring| ring.partition_epoch(at))
            }
        }
    }
}

/// `Ok` if the whole scope was read and is durable.
pub(super) type Outcome = Result<(), Failure>;

/// Why a session ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The source did not reply in time.
    SourceTimeout,
    /// The source refused, or sent an invalid reply.
    Source(Refusal),
    /// The source has a hole in the scope. Its other keys were merged, in this session or an earlier one.
    SourceHole,
    /// The local replica could not continue.
    Local(Refusal),
}

impl Failure {
    pub const ABORTED: Failure = Failure::Local(Refusal::NotServing);

    /// The refusal for the session's requester, to which `Lost` would describe this replica.
    pub fn refusal(self) -> Refusal {
        match self {
            Failure::SourceTimeout | Failure::SourceHole | Failure::Source(Refusal::Lost) => {
                Refusal::NotServing
            }
            Failure::Source(refusal) | Failure::Local(refusal) => refusal,
        }
    }

    fn of(side: Side, refusal: Refusal) -> Failure {
        match side {
            Side::Source => Failure::Source(refusal),
            Side::Local => Failure::Local(refusal),
        }
    }
}

/// Decides which requests a session sends.
#[derive(Clone, Debug)]
enum Reader {
    Diff(MerkleDiff),
    Full(FullRead),
}

#[derive(Debug)]
enum State {
    /// The next request goes to the source, once the budget allows it.
    Paused { since: Tick },
    /// Awaits the reply to a request that was sent in `gc_generation`.
    Reading { op: OpId, side: Side, gc_generation: GcGeneration, is_slow: bool },
    /// Awaits the acknowledgements of a page's keys, or the sync that ends a diff.
    Merging { op: OpId, remaining: usize, unmerged: Option<Unmerged> },
}

/// The entries of a page that have not been submitted.
#[derive(Debug)]
struct Unmerged {
    entries: VecDeque<PageEntry>,
    /// The GC generation in which the page was requested.
    gc_generation: GcGeneration,
}

/// One transfer from one source. Its event handlers return the outcome when the session has ended.
#[derive(Debug)]
pub(super) struct Session {
    pub source: NodeId,
    pub scope: Scope,
    pub link: Link,
    /// When the current pause or wait ends.
    pub due_at: Tick,
    /// The number of keys that were missing or stale locally.
    pub repaired_keys: u64,
    /// The size of all keys and states fetched.
    pub fetched_bytes: u64,
    /// Whether the session ends at the source's first hole, because an earlier one has read the rest.
    pub stops_at_hole: bool,
    has_met_hole: bool,
    /// Whether the source holds the data as a hint.
    is_handoff: bool,
    reader: Reader,
    /// The reader as it was before the page that is being merged.
    reader_before: Option<Reader>,
    /// How often the current request has been repeated.
    repeats: u32,
    state: State,
    /// Whether the local replica is being rebuilt.
    is_rebuild: bool,
    timeout_ms: u64,
    /// No request is sent after this time. A page that arrives later is still merged, so that every attempt
    /// makes progress.
    deadline: Tick,
    /// The end of the last durable page of a full read, until the owner takes it.
    checkpoint: Option<PageKey>,
    /// The end of the log when a diff last compared hashes, if it was not synced then.
    compared_through: Option<Lsn>,
}

impl Session {
    /// A session that fetches the keys of `tree` that are missing or stale locally.
    pub fn merkle_diff(source: NodeId, tree: TreeId, is_rebuild: bool, now: Tick, deadline: Tick) -> Session {
        let reader = Reader::Diff(MerkleDiff::new(tree));
        let base = Session::new(source, Scope::Tree(tree), reader, DIFF_TIMEOUT_MS, now);
        Session { is_rebuild, deadline, ..base }
    }

    /// A session that reads all keys of a span.
    pub fn full_read(source: NodeId, read: FullRead, timeout_ms: u64, now: Tick) -> Session {
        Session::new(source, Scope::Partition(read.keys.partition), Reader::Full(read), timeout_ms, now)
    }

    fn new(source: NodeId, scope: Scope, reader: Reader, timeout_ms: u64, now: Tick) -> Session {
        Session {
            source,
            scope,
            link: Link::Local,
            due_at: now,
            repaired_keys: 0,
            fetched_bytes: 0,
            is_handoff: false,
            stops_at_hole: false,
            has_met_hole: false,
            reader,
            reader_before: None,
            repeats: 0,
            state: State::Paused { since: now },
            is_rebuild: true,
            timeout_ms,
            deadline: Tick(u64::MAX),
            checkpoint: None,
            compared_through: None,
        }
    }

    /// Makes a diff serve a handoff. A few hinted keys of a group must not cost a listing of the whole group.
    /// A replica has the whole group, however, and would send all its values without that listing.
    pub fn read_hints(&mut self, shard: &Shard) {
        self.is_handoff = true;
        let (Scope::Tree(tree), Ok(ring)) = (self.scope, shard.serving()) else { return };
        let is_replica = ring.current_replicas(tree).any(|node| node == self.source);
        if let Reader::Diff(diff) = &mut self.reader {
            diff.skips_local_keys = self.scope.is_grouped(shard) && !is_replica;
        }
    }

    /// The number of local keys that a diff has listed.
    pub fn listed_keys(&self) -> u64 {
        if let Reader::Diff(diff) = &self.reader { diff.listed_keys } else { 0 }
    }

    /// The keys that the session asks for, if its source counts for each separately.
    pub fn wanted(&self) -> Option<&WantedKeys> {
        if let Reader::Full(read) = &self.reader { read.wanted.as_ref() } else { None }
    }

    pub fn awaits(&self, id: OpId) -> bool {
        matches!(self.state, State::Reading { op, .. } | State::Merging { op, .. } if op == id)
    }

    /// Whether the source has reported a page as in transit.
    pub fn awaits_slow_page(&self) -> bool {
        matches!(self.state, State::Reading { is_slow: true, .. })
    }

    pub fn is_paused(&self) -> bool {
        matches!(self.state, State::Paused { .. })
    }

    /// Waits for a page in transit `until` a later time. Returns `false`, and times out immediately, if the
    /// page would be refused on arrival because the GC generation has advanced.
    pub fn extend_timeout(&mut self, shard: &Shard, now: Tick, until: Tick) -> bool {
        let State::Reading { gc_generation, is_slow, .. } = &mut self.state else { return false };
        let is_current = *gc_generation >= shard.gc_generation();
        *is_slow = true;
        self.due_at = if is_current { until } else { now };
        is_current
    }

    /// The cursor from which a later session can resume, if it has advanced since the last call.
    pub fn take_checkpoint(&mut self) -> Option<PageKey> {
        self.checkpoint.take()
    }

    /// Sends the next request to the local replica, pauses before one to the source, or ends the session.
    pub fn advance(&mut self, shard: &mut Shard, now: Now, out: &mut Outbox) -> Option<Outcome> {
        self.step(shard, now, false, out)
    }

    /// Continues a paused session. The pause does not count towards its deadline, or a low WAN cap could end
    /// every session before its first page.
    pub fn resume(&mut self, shard: &mut Shard, now: Now, out: &mut Outbox) -> Option<Outcome> {
        if let State::Paused { since } = self.state {
            self.deadline = self.deadline.plus_us(now.tick.since_us(since));
        }
        self.step(shard, now, true, out)
    }

    fn step(&mut self, shard: &mut Shard, now: Now, is_admitted: bool, out: &mut Outbox) -> Option<Outcome> {
        if !self.has_target(shard) {
            return Some(Err(Failure::ABORTED));
        }
        let partition = self.scope.partition();
        let gc_generation = shard.gc_generation();
        let next = match &mut self.reader {
            Reader::Diff(diff) => diff.next_request(shard),
            // An earlier session has read around the hole. This one only checked whether it is filled.
            Reader::Full(_) if self.has_met_hole && self.stops_at_hole => None,
            Reader::Full(read) => read.next_request(shard).map(|request| (Side::Source, request)),
        };
        let Some((side, request)) = next else { return self.finish(shard, now, out) };
        // A new session would start at the beginning of the leaf, and might never reach the end of a large
        // group.
        if self.deadline < now.tick && !self.scope.is_grouped(shard) {
            return Some(Err(Failure::ABORTED));
        }
        // The scheduler resumes the session once the budget allows. The request can be dropped here, since a
        // reader advances only on a reply.
        if side == Side::Source && !is_admitted {
            self.state = State::Paused { since: now.tick };
            return None;
        }
        let op = shard.ids.op(OpTag::Transfer);
        // The page will be merged under this GC generation. If GC advances meanwhile, the merge is refused,
        // since the page may contain keys that GC has erased.
        self.state = State::Reading { op, side, gc_generation, is_slow: false };
        self.due_at = now.tick.plus_ms(self.timeout_ms);
        let header = shard.requester(partition, op, self.scope.epoch(shard), self.due_at);
        Shard::send(header, self.node(shard, side), request, out);
        None
    }

    /// Ends a session that has read its whole scope. The local Merkle tree includes unsynced writes, so the
    /// keys that a diff skipped as equal may first have to become durable.
    fn finish(&mut self, shard: &mut Shard, now: Now, out: &mut Outbox) -> Option<Outcome> {
        let lsn = self.compared_through.take();
        if shard.log.is_durable(lsn) {
            return Some(if self.has_met_hole { Err(Failure::SourceHole) } else { Ok(()) });
        }
        let op = shard.ids.op(OpTag::Transfer);
        // The sync is awaited like a page of one key. Its acknowledgement leads back to this function.
        self.state = State::Merging { op, remaining: 1, unmerged: None };
        self.due_at = now.tick.plus_ms(self.timeout_ms);
        let requester = shard.requester(self.scope.partition(), op, self.scope.epoch(shard), self.due_at);
        shard.log.reply_when_synced(&requester, ReplicaReply::Durable, lsn, out);
        None
    }

    /// Whether the local replica can still receive the data. Only a rebuild may fill a lost one.
    fn has_target(&self, shard: &Shard) -> bool {
        let Scope::Tree(tree) = self.scope else { return true };
        shard.serving().is_ok_and(|ring| ring.accepts_writes(tree.keyspace, tree.partition))
            && (self.is_rebuild || shard.status.serves_tree(tree))
    }

    fn node(&self, shard: &Shard, side: Side) -> NodeId {
        if side == Side::Source { self.source } else { shard.node() }
    }

    /// Handles a reply to the operation that the session [awaits](Session::awaits).
    pub fn on_reply(
        &mut self,
        shard: &mut Shard,
        requests: &mut ShardRequests,
        now: Now,
        from: NodeId,
        reply: Body,
        out: &mut Outbox,
    ) -> Option<Outcome> {
        match (&mut self.state, reply) {
            (&mut State::Reading { side, gc_generation, .. }, Body::Replicated(reply)) => {
                if from != self.node(shard, side) {
                    return None;
                }
                // Reading moves the cursor behind the page. The copy allows a repetition if its merge is
                // refused.
                self.reader_before = (side == Side::Source).then(|| self.reader.clone());
                let has_values =
                    from != shard.node() || self.wanted().is_some_and(WantedKeys::is_loss_accepted);
                match self.read(shard, reply) {
                    None => Some(Err(Failure::of(side, Refusal::NotServing))),
                    Some(entries) if entries.is_empty() => self.on_page_durable(shard, now, out),
                    // The shard's other pages for itself omit large values, and must never be merged (I-104).
                    Some(_) if !has_values => Some(Err(Failure::ABORTED)),
                    Some(entries) => self.merge(
                        shard,
                        requests,
                        now,
                        Unmerged { entries: entries.into(), gc_generation },
                        out,
                    ),
                }
            }
            (State::Merging { remaining, unmerged, .. }, Body::Replicated(ReplicaReply::Durable)) => {
                *remaining = remaining.saturating_sub(1);
                if *remaining > 0 {
                    return None;
                }
                // The submitted entries are durable, which has made room for the rest of the page.
                match unmerged.take() {
                    Some(page) => self.merge(shard, requests, now, page, out),
                    None => self.on_page_durable(shard, now, out),
                }
            }
            // Not a new session, since any member's GC run advances the generation: one that takes several
            // round trips might never finish.
            (State::Reading { .. } | State::Merging { .. }, Body::Refused(Refusal::StaleGcGeneration(_)))
                if self.repeats < REPEATS_MAX =>
            {
                // The dispatcher has already adopted the newer generation, so the repetition carries it.
                self.repeats += 1;
                if let Some(before) = self.reader_before.take() {
                    self.reader = before;
                }
                self.advance(shard, now, out)
            }
            // A job reports a source as stalled only for the failures of that source.
            (State::Reading { side, .. }, Body::Refused(refusal)) => Some(Err(Failure::of(*side, refusal))),
            (State::Merging { .. }, Body::Refused(refusal)) => Some(Err(Failure::Local(refusal))),
            (State::Paused { .. } | State::Reading { .. } | State::Merging { .. }, _) => None,
        }
    }

    /// Passes a reply to the reader. Returns the entries to merge, or `None` if the reply is invalid.
    fn read(&mut self, shard: &Shard, reply: ReplicaReply) -> Option<Vec<PageEntry>> {
        // These hashes are compared with local ones that include unsynced writes: see `finish`.
        if matches!(reply, ReplicaReply::Nodes { .. }) && shard.log.unsynced() > 0 {
            self.compared_through = Some(shard.log.last());
        }
        // The keys around a hole are still merged, since the source may have their last copy.
        self.has_met_hole |= match &reply {
            ReplicaReply::PartialPage { .. } => true,
            ReplicaReply::HolePage(page) => !page.lacking.is_empty(),
            _ => false,
        };
        match &mut self.reader {
            Reader::Diff(diff) => diff.on_reply(shard, reply),
            Reader::Full(read) => read.on_reply(shard, reply),
        }
    }

    /// Submits the entries of a page as writes from the shard to itself.
    ///
    /// Those beyond the limits on pending requests wait for the others. A refusal would end the session, and
    /// every later one would fail at the same entry.
    fn merge(
        &mut self,
        shard: &mut Shard,
        requests: &mut ShardRequests,
        now: Now,
        mut page: Unmerged,
        out: &mut Outbox,
    ) -> Option<Outcome> {
        // The states would be admitted as hints for a replica set that this node has left.
        if !self.has_target(shard) {
            return Some(Err(Failure::ABORTED));
        }
        let partition = self.scope.partition();
        let op = shard.ids.op(OpTag::Transfer);
        self.due_at = now.tick.plus_ms(self.timeout_ms);
        let mut submitted = 0;
        while let Some(entry) = page.entries.pop_front() {
            let bytes = entry.place.key.as_bytes().len() + entry.state.len();
            // The first entry is always submitted. Otherwise no reply would continue the session.
            if submitted > 0 && !shard.log.budget.admits(bytes) {
                page.entries.push_front(entry);
                break;
            }
            submitted += 1;
            let PageEntry { place: PageKey { keyspace, key }, state } = entry;
            self.fetched_bytes += bytes as u64;
            let requester =
                shard.requester(partition, op, shard.epoch(TreeId { partition, keyspace }), self.due_at);
            let place = KeyLocation { keyspace, partition, gc_generation: page.gc_generation };
            let action = KeyAction::Store(state);
            let operation = KeyOperation { requester, place, key, action, is_handoff: self.is_handoff };
            requests.submit(shard, now, operation, out);
        }
        // All entries share one operation ID, so their acknowledgements are simply counted.
        let unmerged = (!page.entries.is_empty()).then_some(page);
        self.state = State::Merging { op, remaining: submitted, unmerged };
        None
    }

    fn on_page_durable(&mut self, shard: &mut Shard, now: Now, out: &mut Outbox) -> Option<Outcome> {
        self.reader_before = None;
        self.repeats = 0;
        // A session that resumed behind a hole would succeed without the keys in it. A diff needs no
        // checkpoint, since the next one finds the merged keys equal.
        if let Reader::Full(read) = &self.reader
            && !self.has_met_hole
        {
            self.checkpoint.clone_from(&read.cursor);
        }
        self.advance(shard, now, out)
    }

    /// Handles the timeout at [`Session::due_at`].
    pub fn on_timeout(&self) -> Option<Outcome> {
        match self.state {
            // The pause is over, and the scheduler asks the budget again.
            State::Paused { .. } => None,
            State::Reading { side: Side::Source, .. } => Some(Err(Failure::SourceTimeout)),
            State::Reading { side: Side::Local, .. } | State::Merging { .. } => Some(Err(Failure::ABORTED)),
        }
    }
}
