//! Serves requests from coordinators and other replicas.
//!
//! A request for a key passes [`admission`], has its key looked up (waiting in [`fetches`] if a block must be
//! read), and is executed by [`execution`], by [`update`] if it has typed commands, or by [`register`] in a
//! linearizable keyspace. If the state is in a value table, the request is first attempted on its head.
//!
//! Other replicas also read pages of keys ([`scans`]) and Merkle
//! tree nodes ([`merkle_nodes`]), and quorum scans list keys ([`listing`]). Writes accepted as a fallback
//! node are tracked in [`hints`].
//!
//! Snapshots create and read [`pins`]. While they hold a keyspace, its writes wait in [`held`].
//! Change feeds send [`polls`], and read [`changes`] with listings and [`lookups`].

mod page;
mod routing;
mod scans;

use crate::consensus;
use crate::damage::holes::on_corruption;
use crate::feed::lookups::BatchedLookups;
use crate::feed::polls::ShardPolls;
use crate::queries::held::HeldOperations;
use crate::quorum::fetches::Fetches;
pub(crate) use crate::quorum::hints::Hints;
use crate::quorum::operation::OperationError;
pub(crate) use crate::quorum::operation::{KeyAction, KeyOperation};
use crate::quorum::peer_reads::PeerReads;
use crate::quorum::{admission, merkle_nodes};
use crate::requester::Requester;
use crate::shard::{Shard, ShardNotice, StoredState};
use alloc::vec::Vec;
use anser_machine::{Count, Damage, FetchId, Now, Outbox, PinEnd};
use anser_proto::consensus::register::RegisterAction;
use anser_proto::replicate::ReplicaRequest;
use anser_proto::{Body, Envelope, Refusal, Role};
use anser_storage::{Lookup, PendingLookup, StoreKey, Stored};
use bytes::Bytes;
pub(crate) use page::partition_end;
use page::{PageFilter, PageRequest};
pub(crate) use scans::Scans;

/// The requests in progress.
#[derive(Default)]
pub(crate) struct ShardRequests {
    pub scans: Scans,
    /// Quorum scans have their own limits, so that they never crowd out transfers. Only they are throttled
    /// here: a transfer is throttled by its receiver.
    pub listings: Scans,
    /// The foreground pages of range queries, which are not throttled.
    ranges: Scans,
    /// The listings of only changed entries. They are not throttled, since they must keep up with the writes.
    changes: Scans,
    pub polls: ShardPolls,
    pub hints: Hints,
    fetches: Fetches,
    held: HeldOperations,
    peer_reads: PeerReads,
    lookups: BatchedLookups,
}

/// The outcome of one step of a key lookup.
enum LookupStep {
    /// The entry of the key. If it is a head, the search continues to the complete state.
    Found(StoredState, Option<PendingLookup>),
    NeedsBlock(PendingLookup),
    /// An SSTable was corrupt. If the loss was recorded, a new lookup avoids the damage.
    Corrupt {
        is_recorded: bool,
    },
}

impl LookupStep {
    fn new(shard: &mut Shard, lookup: Lookup, out: &mut Outbox) -> LookupStep {
        let stored = match lookup {
            Lookup::Memory { state, lsn, fingerprint } => StoredState {
                entry: Some(Stored::State(state)),
                lsn: Some(lsn),
                fingerprint: Some(fingerprint),
            },
            Lookup::Table { state } => StoredState::flushed(Stored::State(state)),
            Lookup::Absent => StoredState::default(),
            Lookup::Fetch(search) => {
                // A head is a state whose values are in a value table. Many operations need no more, such as
                // a digest read or an overwrite, and so save the second read.
                let Some(head) = search.head().cloned() else { return LookupStep::NeedsBlock(search) };
                return LookupStep::Found(StoredState::flushed(Stored::Head(head)), Some(search));
            }
            Lookup::Corrupt(damage) => {
                return LookupStep::Corrupt { is_recorded: on_corruption(shard, &[damage], out) };
            }
        };
        LookupStep::Found(stored, None)
    }
}

/// The outcome of an attempt to execute an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
enum Execution {
    /// The operation was applied or refused.
    Finished,
    /// Nothing happened, since the head does not suffice.
    NeedsValues,
}

/// Warms the CPU cache for the key lookups of a batch of messages.
pub(crate) fn prefetch(shard: &Shard, messages: &[Envelope]) {
    let Some(ring) = &shard.assignment else { return };
    let mut words = Vec::with_capacity(messages.len());
    for message in messages {
        if let Body::Replicate(
            ReplicaRequest::ReadState { place, key, .. }
            | ReplicaRequest::StoreState { place, key, .. }
            | ReplicaRequest::MintRemote { place, key, .. }
            | ReplicaRequest::MintVersion { place, key, .. },
        ) = &message.body
        {
            words.push(ring.first_word(place.keyspace, key));
        } else if let Body::Replicate(ReplicaRequest::Register(request)) = &message.body {
            words.push(ring.first_word(request.place.keyspace, &request.key));
        }
    }
    shard.engine.prefetch(&words);
}

impl ShardRequests {
    pub fn on_request(
        &mut self,
        shard: &mut Shard,
        now: Now,
        requester: Requester,
        request: ReplicaRequest,
        out: &mut Outbox,
    ) {
        self.peer_reads.on_request(&requester, now.tick);
        // A request that needs the state of one key becomes an operation. All others return from their arm.
        let (place, key, action) = match request {
            ReplicaRequest::MintVersion { place, key, write } => (place, key, KeyAction::Mint(write)),
            ReplicaRequest::MintRemote { place, key, write, is_unread } => {
                (place, key, KeyAction::MintRemote { write, is_unread })
            }
            ReplicaRequest::AdoptMint(adopt) => (adopt.place, adopt.key.clone(), KeyAction::Adopt(adopt)),
            ReplicaRequest::StoreState { place, key, state } => (place, key, KeyAction::Store(state)),
            ReplicaRequest::ReadState { place, key, want } => (place, key, KeyAction::Read(want)),
            ReplicaRequest::PurgeState { place, key, state } => (place, key, KeyAction::Erase(state)),
            ReplicaRequest::Register(request) => match request.action {
                RegisterAction::Confirm { owner } => {
                    return consensus::confirm(shard, &requester, &request, owner, out);
                }
                RegisterAction::Propose { .. }
                | RegisterAction::Read
                | RegisterAction::Prepare { .. }
                | RegisterAction::Accept { .. }
                | RegisterAction::AcceptFromReserve { .. } => {
                    (request.place, request.key.clone(), KeyAction::Register(request))
                }
            },
            ReplicaRequest::ApplyCommands(request) => {
                (request.place, request.key.clone(), KeyAction::Update(request))
            }
            ReplicaRequest::ReadPage { gc_generation, after, .. } => {
                let request = PageRequest::new(requester, gc_generation, PageFilter::After(after));
                return self.scans.on_request(shard, now, request, out);
            }
            ReplicaRequest::ReadSpan { gc_generation, span } => {
                let request = PageRequest::new(requester, gc_generation, PageFilter::Span(*span));
                return self.scans.on_request(shard, now, request, out);
            }
            ReplicaRequest::ReadHole(read) => {
                let request = PageRequest::new(requester, read.gc_generation, PageFilter::Hole(*read));
                return self.scans.on_request(shard, now, request, out);
            }
            ReplicaRequest::ReadRange { gc_generation, range, except, .. } => {
                let filter = PageFilter::Range { range, except: except.into_iter().collect() };
                let request = PageRequest::new(requester, gc_generation, filter);
                return self.scans.on_request(shard, now, request, out);
            }
            ReplicaRequest::ListKeys(list) => {
                return self.list(shard, now, PageRequest::listing(requester, *list, None), out);
            }
            ReplicaRequest::ListRange(range) => {
                let request = PageRequest::listing(requester, range.list, Some(range.bounds));
                return self.list(shard, now, request, out);
            }
            ReplicaRequest::PollShard(poll) => return self.polls.on_request(shard, requester, *poll, out),
            ReplicaRequest::ListChanges(list) => return self.list_changes(shard, now, requester, *list, out),
            ReplicaRequest::LookUpChanges(keys) => return self.look_up_changes(shard, requester, keys, out),
            ReplicaRequest::Pin(pin) => return self.on_pin_request(shard, now, requester, pin.action, out),
            ReplicaRequest::Arm(arm) => return shard.arm(now, requester, *arm, out),
            ReplicaRequest::Follow(follow) => return shard.follow(now, requester, *follow, out),
            ReplicaRequest::ReadNodes { gc_generation, keyspace, level, nodes, .. } => {
                shard.follow_gc_generation(&requester.from.node, gc_generation, out);
                return match merkle_nodes::read(shard, &requester, keyspace, gc_generation, level, &nodes) {
                    Ok(reply) => requester.reply(reply, out),
                    Err(refusal) => shard.refuse(&requester, refusal, out),
                };
            }
        };
        if requester.from.role == Role::Coordinator {
            self.listings.throttle.on_foreground_request(now.tick);
        }
        // Admission refuses only older GC generations, so the shard must adopt a newer one first.
        shard.follow_gc_generation(&requester.from.node, place.gc_generation, out);
        self.submit(shard, now, KeyOperation { requester, place, key, action, is_handoff: false }, out);
    }

    /// Submits the held operations again, after a hold may have ended.
    pub fn release_held(&mut self, shard: &mut Shard, now: Now, out: &mut Outbox) {
        shard.pins.on_hold_ended(now);
        for operation in self.held.take() {
            self.submit(shard, now, operation, out);
        }
    }

    /// The number of operations that wait for a hold.
    pub fn held(&self) -> usize {
        self.held.len()
    }

    /// Admits an operation and executes it: immediately, after a hold, or once its key is read from disk.
    pub fn submit(&mut self, shard: &mut Shard, now: Now, operation: KeyOperation, out: &mut Outbox) {
        if !self.admit(shard, now, &operation, out) {
            return;
        }
        // A snapshot needs an instant at which no replica changes. The write is submitted again afterwards.
        if HeldOperations::must_wait(shard, &operation) {
            return self.held.push(shard, operation, out);
        }
        let Some(ring) = &shard.assignment else { return };
        let key = ring.store_key(operation.place.partition, operation.place.keyspace, &operation.key);
        // Earlier operations on this key wait for a block. A write that overtook them would make the state in
        // that block outdated, so this operation queues behind them.
        if self.fetches.is_pending(&key) {
            self.fetches.enqueue(shard, key, operation, out);
            return;
        }
        let lookup = shard.engine.lookup(&key, out);
        let search = match LookupStep::new(shard, lookup, out) {
            LookupStep::Found(mut stored, rest) => {
                match self.execute(shard, now, &operation, &key, &mut stored, out) {
                    Execution::Finished => return,
                    Execution::NeedsValues => rest,
                }
            }
            LookupStep::NeedsBlock(search) => Some(search),
            // The key may now lie in a hole, so admission must decide again.
            LookupStep::Corrupt { is_recorded: true } => return self.submit(shard, now, operation, out),
            LookupStep::Corrupt { is_recorded: false } => {
                return shard.refuse(&operation.requester, Refusal::DiskFailed, out);
            }
        };
        // The queue refuses the operation if too many are pending. The block is then not needed.
        if let Some(search) = search
            && self.fetches.enqueue(shard, key, operation, out)
        {
            self.fetches.read_block(shard, search, out);
        }
    }

    /// Whether an operation may run now; refuses it if not. Repeated after a wait, since the ring may change.
    fn admit(&self, shard: &Shard, now: Now, operation: &KeyOperation, out: &mut Outbox) -> bool {
        !operation.requester.has_expired(now)
            && admission::admit_operation(shard, &self.hints, operation)
                .and_then(|()| admission::admit_adoption(&self.peer_reads, operation))
                .inspect_err(|refusal| shard.refuse(&operation.requester, *refusal, out))
                .is_ok()
    }

    /// Executes an admitted operation, and updates `stored` to the resulting state.
    fn execute(
        &mut self,
        shard: &mut Shard,
        now: Now,
        operation: &KeyOperation,
        key: &StoreKey,
        stored: &mut StoredState,
        out: &mut Outbox,
    ) -> Execution {
        let KeyOperation { requester, action, .. } = operation;
        let old_lsn = stored.lsn;
        let is_head = matches!(stored.entry, Some(Stored::Head(_)));
        let result = operation.execute(shard, now, key, stored, out);
        // A new log position means that the operation has changed the key.
        if let Some(lsn) = stored.lsn
            && stored.lsn != old_lsn
        {
            let tree = operation.tree();
            if shard.assignment.as_ref().is_some_and(|ring| ring.is_hinted(tree.keyspace, tree.partition)) {
                // A handoff that began before this write may have missed it, and must not drop the tree.
                self.hints.on_write(tree, lsn, matches!(action, KeyAction::Mint(_) | KeyAction::Update(_)));
            }
            if requester.from == requester.to {
                // A transfer merges by requests to its own shard, and counts the keys that were stale.
                shard.notify(ShardNotice::KeyRepaired(requester.op));
            }
        }
        match result {
            Ok(()) if is_head => out.count(Count::ValueReadAvoided),
            Ok(()) => {}
            Err(OperationError::NeedsValues) => return Execution::NeedsValues,
            Err(OperationError::Refused(refusal)) => requester.refuse(refusal, requester.ring_version, out),
            Err(OperationError::CorruptState) => {
                // A state with a log position is in a memtable. A hole can hide only a part of an SSTable.
                if stored.lsn.is_some() {
                    shard.stop(Refusal::DiskFailed, out);
                } else if let Some(damage) = shard.engine.damage_at(key) {
                    let _ = on_corruption(shard, &[damage], out);
                }
                shard.refuse(requester, Refusal::DiskFailed, out);
            }
            Err(OperationError::DuplicateInstance) => {
                // The shard has met one of its dots that it never minted. Further mints could repeat a dot.
                shard.stop(Refusal::NotServing, out);
                shard.refuse(requester, Refusal::NotServing, out);
            }
        }
        Execution::Finished
    }

    /// The damage, should the block that a lookup or scan reads with `ticket` be bad.
    pub fn damage_of(&self, ticket: FetchId) -> Option<Damage> {
        let all_scans = [&self.scans, &self.listings, &self.ranges, &self.changes];
        let scanned = || all_scans.iter().find_map(|scans| scans.damage_of(ticket));
        self.fetches.damage_of(ticket).or_else(scanned).or_else(|| self.lookups.damage_of(ticket))
    }

    /// Ends the pin for which a block was read with `ticket`, if any, since it cannot do without the block.
    pub fn end_pin_of(&self, shard: &mut Shard, ticket: FetchId, cause: PinEnd, out: &mut Outbox) {
        let listed = self.listings.pin_of(ticket).or_else(|| self.changes.pin_of(ticket));
        if let Some(token) = listed.or_else(|| self.lookups.pin_of(ticket)) {
            shard.end_pin(token, cause, out);
        }
    }

    /// The scans among which one may have issued `ticket`.
    fn scans_of(&mut self, ticket: FetchId) -> &mut Scans {
        let others = [&mut self.listings, &mut self.ranges, &mut self.changes];
        others.into_iter().find(|scans| scans.has_issued(ticket)).unwrap_or(&mut self.scans)
    }

    /// Resumes the lookup or scan that waited for `blocks`, which is empty if the SSTable no longer exists.
    pub fn on_fetched(
        &mut self,
        shard: &mut Shard,
        now: Now,
        ticket: FetchId,
        blocks: Vec<Bytes>,
        out: &mut Outbox,
    ) {
        // All readers draw their tickets from one sequence, so at most one of them knows this ticket.
        let Some(search) = self.fetches.take_search(ticket) else {
            return match self.lookups.has_issued(ticket) {
                true => self.lookups.on_fetched(shard, now, ticket, blocks, out),
                false => self.scans_of(ticket).on_fetched(shard, now, ticket, blocks, out),
            };
        };
        let key = search.key().clone();
        let mut lookup = match blocks.into_iter().next() {
            Some(block) if self.fetches.has_write(&key) => shard.engine.resume_for_write(search, block, out),
            Some(block) => shard.engine.resume(search, block, out),
            // The block was compacted away, or is now part of a hole. The search starts over.
            None => shard.engine.again(&search, out),
        };
        let (mut stored, rest) = loop {
            lookup = match LookupStep::new(shard, lookup, out) {
                LookupStep::Found(stored, rest) => break (stored, rest),
                LookupStep::NeedsBlock(search) => return self.fetches.read_block(shard, search, out),
                // Each repetition avoids one more of the key's few blocks.
                LookupStep::Corrupt { is_recorded: true } => shard.engine.lookup(&key, out),
                LookupStep::Corrupt { is_recorded: false } => return self.fetches.fail(shard, &key, out),
            };
        };
        let mut operations = self.fetches.dequeue(shard, &key);
        // A hold may have begun during the read, and its keyspace must not change.
        self.held.take_writes(shard, &mut operations, out);
        // The ring may have changed too, or a hole opened. Each operation that is still admitted updates
        // `stored`, so the next one builds on its result without another lookup.
        let finishes = |operation: &KeyOperation| {
            !self.admit(shard, now, operation, out)
                || self.execute(shard, now, operation, &key, &mut stored, out) == Execution::Finished
        };
        // The operations behind one that needs the values wait with it, which keeps their order.
        let waiting: Vec<KeyOperation> = operations.into_iter().skip_while(finishes).collect();
        if let Some(search) = rest
            && !waiting.is_empty()
        {
            self.fetches.requeue(shard, key, waiting);
            self.fetches.read_block(shard, search, out);
        }
    }

    /// Refuses the requests that waited for a block that cannot be read.
    pub fn on_fetch_failed(&mut self, shard: &mut Shard, ticket: FetchId, out: &mut Outbox) {
        match self.fetches.take_search(ticket) {
            Some(search) => self.fetches.fail(shard, search.key(), out),
            None if self.lookups.has_issued(ticket) => self.lookups.on_fetch_failed(shard, ticket, out),
            None => self.scans_of(ticket).on_fetch_failed(shard, ticket, out),
        }
    }

    /// Abandons all requests in progress, and returns their requesters.
    pub fn abort(&mut self, shard: &mut Shard) -> impl Iterator<Item = Requester> + use<> {
        self.fetches
            .abort(shard)
            .chain(self.scans.abort())
            .chain(self.listings.abort())
            .chain(self.ranges.abort())
            .chain(self.hints.abort())
            .chain(self.changes.abort())
            .chain(self.polls.abort())
            .chain(self.lookups.abort())
            .chain(self.held.take().into_iter().map(|operation| operation.requester))
    }
}
