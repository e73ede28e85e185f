//! Dispatches the requests of coordinators and other replicas to the core and to the features.
//!
//! A request for one key is admitted, has its key's state [looked up](lookup), and is then applied. A request
//! for many keys is a [`page`], which [`scans`] reads for transfers, queries and feeds alike.

mod lookup;
mod page;
mod scans;

use crate::consensus::{self, RegisterStep};
use crate::feed::changes::ChangeFilter;
use crate::feed::lookups::{BatchedLookups, LookupRequest, LookupTarget};
use crate::feed::polls::ShardPolls;
use crate::queries::held::HeldOperations;
use crate::queries::pins;
use crate::quorum::execution::{StoreOutcome, erase, trim};
use crate::quorum::fetches::Fetches;
use crate::quorum::hints::Hints;
use crate::quorum::merkle_nodes;
use crate::quorum::mint::is_outdated;
use crate::quorum::operation::OperationError;
use crate::quorum::operation::{KeyAction, KeyOperation};
use crate::quorum::peer_reads::PeerReads;
use crate::requester::Requester;
use crate::shard::{Shard, StoredState};
use crate::types::UpdateStep;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::{Damage, FetchId, Now, Outbox, PinEnd};
use anser_model::merkle::TreeId;
use anser_proto::Role;
use anser_proto::consensus::register::RegisterAction;
use anser_proto::feed::changes::{ChangeListing, ListChanges, LookUpChanges};
use anser_proto::queries::pin::{PinAction, PinReply};
use anser_proto::queries::range::KeyBounds;
use anser_proto::replicate::{ReadMode, ReplicaReply, ReplicaRequest};
use anser_storage::StoreKey;
use bytes::Bytes;
pub(crate) use lookup::prefetch;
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
            ReplicaRequest::TrimContext { place, key, extinct } => (place, key, KeyAction::Trim(extinct)),
            ReplicaRequest::Register(request) => match request.action {
                RegisterAction::Confirm { owner } => {
                    return consensus::confirm(shard, &requester, &request, owner, out);
                }
                RegisterAction::FindWaiters => {
                    return consensus::find_waiters(shard, &requester, &request, out);
                }
                _ => (request.place, request.key.clone(), KeyAction::Register(request)),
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
                let filter = PageFilter::Range { range: *range, except: except.into_iter().collect() };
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
        let Some(position) = self.admit(shard, now, &operation, out) else { return };
        // A snapshot needs an instant at which no replica changes. The write is submitted again afterwards.
        if HeldOperations::must_wait(shard, &operation) {
            return self.held.push(shard, operation, out);
        }
        self.look_up(shard, now, operation, position, out);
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
        self.resume_lookup(shard, now, search, blocks, out);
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

/// Applies an operation to the stored state of its key, and replies.
fn apply(
    operation: &KeyOperation,
    shard: &mut Shard,
    now: Now,
    key: &StoreKey,
    stored: &mut StoredState,
    out: &mut Outbox,
) -> Result<(), OperationError> {
    match &operation.action {
        KeyAction::Read(want) => operation.read(shard, now, *want, stored, out),
        KeyAction::MintRemote { write, is_unread: true } if is_outdated(stored, write)? => {
            operation.read(shard, now, ReadMode::Stamp, stored, out)
        }
        KeyAction::Mint(write) | KeyAction::MintRemote { write, .. } => {
            operation.mint(shard, now, write, key, stored, out)
        }
        KeyAction::Adopt(adopt) => {
            match operation.store(shard, now, &adopt.state, key, stored, out)? {
                StoreOutcome::Merged => operation.return_minted(shard, stored, out)?,
                StoreOutcome::Hidden => operation.report_hidden(shard, stored, out),
            }
            Ok(())
        }
        KeyAction::Store(sent) => {
            match operation.store(shard, now, sent, key, stored, out)? {
                StoreOutcome::Merged => operation.acknowledge(shard, stored, out),
                StoreOutcome::Hidden => operation.report_hidden(shard, stored, out),
            }
            Ok(())
        }
        KeyAction::Erase(dead) => {
            erase(shard, now, dead, key, stored, out)?;
            operation.acknowledge(shard, stored, out);
            Ok(())
        }
        KeyAction::Trim(extinct) => {
            trim(shard, now, extinct, key, stored, out)?;
            operation.acknowledge(shard, stored, out);
            Ok(())
        }
        KeyAction::Register(request) => {
            RegisterStep { shard, operation, key, stored, out }.execute(now, request)
        }
        KeyAction::Update(request) => {
            UpdateStep { shard, requester: &operation.requester, key, stored, out }.execute(now, request)
        }
    }
}

// Scans, snapshots and change feeds each go to the reader whose limits apply to them.
impl ShardRequests {
    fn list(&mut self, shard: &mut Shard, now: Now, request: PageRequest, out: &mut Outbox) {
        if request.is_foreground() {
            self.listings.throttle.on_foreground_request(now.tick);
            self.ranges.on_request(shard, now, request, out);
        } else {
            self.listings.on_request(shard, now, request, out);
        }
    }

    fn on_pin_request(
        &mut self,
        shard: &mut Shard,
        now: Now,
        requester: Requester,
        action: PinAction,
        out: &mut Outbox,
    ) {
        if let Err(refusal) = pins::admit(shard, &requester) {
            return shard.refuse(&requester, refusal, out);
        }
        // The timer may be late. The writes that it frees must not wait for a new hold too.
        if shard.pins.due_at().is_some_and(|at| at <= now.tick) {
            shard.expire_pins(now, out);
            self.release_held(shard, now, out);
        }
        let status = |exists| if exists { PinReply::Kept } else { PinReply::Gone };
        let reply = match action {
            PinAction::CountShards => {
                PinReply::Shards(u16::try_from(shard.config.shards).unwrap_or(u16::MAX))
            }
            // Nobody would resume this hold. A duplicate is not answered with the existing pin, since a
            // restarted coordinator may reuse the ID for a later cut.
            PinAction::Hold(_) if requester.has_expired(now) || shard.pins.has_pin_for(&requester) => return,
            PinAction::Hold(keyspaces) => {
                match pins::hold(shard, &self.hints, now, &requester, &keyspaces, out) {
                    Ok(reply) => reply,
                    Err(refusal) => return shard.refuse(&requester, refusal, out),
                }
            }
            PinAction::Resume(token) => status(shard.resume(token)),
            PinAction::Renew(token) => status(shard.pins.renew(now, token)),
            PinAction::Release(token) => {
                shard.end_pin(token, PinEnd::Released, out);
                PinReply::Gone
            }
            PinAction::List(token, range) => {
                return self.list(shard, now, PageRequest::pinned(requester, token, *range), out);
            }
            PinAction::ReadPages { token, keyspace, keys } => {
                let target = LookupTarget::Pages { token, keyspace, keys };
                return self.lookups.on_request(shard, LookupRequest { requester, target }, out);
            }
        };
        requester.reply(ReplicaReply::Pin(reply), out);
    }

    fn list_changes(
        &mut self,
        shard: &mut Shard,
        now: Now,
        requester: Requester,
        request: ListChanges,
        out: &mut Outbox,
    ) {
        let ListChanges { list, bounds, checkpoint, is_full, pin } = request;
        if pin.is_some()
            && let Err(refusal) = pins::admit(shard, &requester)
        {
            return shard.refuse(&requester, refusal, out);
        }
        let tree = TreeId { partition: list.keys.partition, keyspace: list.keys.keyspace };
        let omits_through = if is_full { None } else { shard.continuous_after(tree, checkpoint.as_ref()) };
        if let Some(token) = pin
            && !is_full
            && omits_through.is_none()
        {
            if let Err(unreadable) = pins::admit_read(shard, token, tree) {
                return unreadable.answer(shard, &requester, out);
            }
            // The changes of a snapshot are read only from continuous replicas.
            let owner = shard.owner(tree);
            let listing = ChangeListing { entries: Vec::new(), next: None, owner, is_continuous: false };
            return requester.reply(ReplicaReply::Changes(Box::new(listing)), out);
        }
        let bounds = bounds.map(|bounds| KeyBounds { is_reverse: false, is_foreground: false, ..bounds });
        let changes = Some(ChangeFilter { tree, checkpoint, omits_through });
        let request = PageRequest { pin, changes, ..PageRequest::listing(requester, list, bounds) };
        let scans = if request.omits_unchanged() { &mut self.changes } else { &mut self.listings };
        scans.on_request(shard, now, request, out);
    }

    fn look_up_changes(
        &mut self,
        shard: &mut Shard,
        requester: Requester,
        request: Box<LookUpChanges>,
        out: &mut Outbox,
    ) {
        if request.pin.is_some()
            && let Err(refusal) = pins::admit(shard, &requester)
        {
            return shard.refuse(&requester, refusal, out);
        }
        shard.follow_gc_generation(&requester.from.node, request.gc_generation, out);
        self.lookups.on_request(
            shard,
            LookupRequest { requester, target: LookupTarget::Changes(request) },
            out,
        );
    }
}
