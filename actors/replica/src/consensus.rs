//! The replica's steps of consensus on a key of a linearizable keyspace: proposing, voting and reading.
//!
//! Invariant (I-31): a proposal is made and appended in one step, under an owner ID that changes whenever the
//! shard may have lost one.
//!
//! Invariant (I-35): a vote or a read reports only durable state. `Preparing` and `Proposed` precede the
//! sync, and are not votes: the proposer's own vote is the `Durable` that follows.
//!
//! Invariant (I-321): while disk space is low, a register grows only in a proposal that needs this replica.
//!
//! Deliberately absent: quorums, batching and retries, which belong to the coordinator.

use crate::quorum::admission::admit_confirm;
use crate::quorum::merge::fits_mode;
use crate::quorum::operation::{KeyOperation, OperationError, decode, encoded};
use crate::requester::Requester;
use crate::shard::disk_space::SpaceEffect;
use crate::shard::{Shard, StoredState};
use alloc::borrow::Cow;
use anser_machine::{LargeCollection, Now, Outbox};
use anser_model::merkle::TreeId;
use anser_model::state::register::{
    Ballot, Paging, Proposal, ProposalId, ProposeStep, ProposingReplica, Register, Request, Room,
};
use anser_model::types::operation::{Entry, Kind, PAGED_BYTES_MAX};
use anser_model::types::pages::{PageSizes, Pages, is_page_key};
use anser_model::{Hlc, KeyState};
use anser_proto::Refusal;
use anser_proto::consensus::register::{RegisterAction, RegisterReply, RegisterRequest};
use anser_proto::replicate::ReplicaReply;
use anser_storage::StoreKey;
use bytes::Bytes;
use core::cmp::Ordering;

/// The time for which a renewal delays tombstone GC. It covers several renewals, in case one is late.
const GC_DELAY_MS: u64 = 10_000;
/// The further time that a proposer gives its round for each KiB of the proposal.
const PROPOSAL_US_PER_KIB: u64 = 4_000;

/// Tells a coordinator whether the replica has lost nothing since it reported `owner`. Needs no key lookup.
pub(super) fn confirm(
    shard: &Shard,
    requester: &Requester,
    request: &RegisterRequest,
    owner: u64,
    out: &mut Outbox,
) {
    let tree = TreeId { partition: request.place.partition, keyspace: request.place.keyspace };
    let reply = match admit_confirm(shard, requester, request) {
        Err(refusal) => return shard.refuse(requester, refusal, out),
        Ok(()) if owner == shard.owner(tree) => RegisterReply::Confirmed,
        Ok(()) => RegisterReply::OwnerChanged,
    };
    requester.reply(ReplicaReply::Register(reply), out);
}

/// Tells the local proposer whether a watch awaits a change of a key. Needs no key lookup.
pub(super) fn find_waiters(
    shard: &Shard,
    requester: &Requester,
    request: &RegisterRequest,
    out: &mut Outbox,
) {
    let ring = match admit_confirm(shard, requester, request).and_then(|()| shard.serving()) {
        Ok(ring) => ring,
        Err(refusal) => return shard.refuse(requester, refusal, out),
    };
    let stored = || ring.store_key(request.place.partition, request.place.keyspace, &request.key);
    let exist = shard.waiters.len() > 0 && shard.waiters.is_watched(&stored());
    requester.reply(ReplicaReply::Register(RegisterReply::Waiters { exist }), out);
}

/// An admitted operation on a register whose stored state has been looked up.
pub(super) struct RegisterStep<'a> {
    pub shard: &'a mut Shard,
    pub operation: &'a KeyOperation,
    pub key: &'a StoreKey,
    pub stored: &'a mut StoredState,
    pub out: &'a mut Outbox,
}

/// The parts of a `Propose` besides its requests.
struct ProposalBasis<'a> {
    learned: Option<&'a Bytes>,
    prepared: Option<Ballot>,
    pages: &'a Pages,
    lacks_room: bool,
    supersedes: bool,
}

/// Whether a proposal can be decided without this replica.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    Dispensable,
    Needed,
    /// It cannot be superseded either.
    Unavoidable,
}

impl RegisterStep<'_> {
    /// Applies the action to the stored state, and replies.
    pub fn execute(mut self, now: Now, request: &RegisterRequest) -> Result<(), OperationError> {
        match &request.action {
            RegisterAction::Propose { requests, learned, prepared, pages, lacks_room, supersedes } => {
                let basis = ProposalBasis {
                    learned: learned.as_ref(),
                    prepared: *prepared,
                    pages,
                    lacks_room: *lacks_room,
                    supersedes: *supersedes,
                };
                self.propose(now, requests, basis)?;
            }
            RegisterAction::Read => {
                let state = encoded(self.shard, self.stored)?;
                let gc_generation = self.shard.gc_generation();
                let owner = self.shard.owner(self.operation.tree());
                self.return_when_synced(RegisterReply::State { state, owner, gc_generation });
            }
            RegisterAction::Confirm { owner } => {
                confirm(self.shard, &self.operation.requester, request, *owner, self.out);
            }
            RegisterAction::FindWaiters => {
                find_waiters(self.shard, &self.operation.requester, request, self.out);
            }
            RegisterAction::Prepare { ballot, known } => self.prepare(*ballot, *known)?,
            RegisterAction::Accept { state } => self.accept(state, Need::Dispensable)?,
            RegisterAction::AcceptFromReserve { state, is_last_resort } => {
                self.accept(state, if *is_last_resort { Need::Unavoidable } else { Need::Needed })?;
            }
        }
        Ok(())
    }

    fn propose(
        &mut self,
        now: Now,
        requests: &[Request],
        basis: ProposalBasis<'_>,
    ) -> Result<(), OperationError> {
        let ProposalBasis { learned, prepared, pages, lacks_room, supersedes } = basis;
        // The register itself refuses the requests that add data, since it may have their results.
        self.shard.check_capacity(|| true)?;
        let mut register = decode(self.stored)?.into_register();
        let learned = learned.map(|encoded| decode_sent(encoded).map(|sent| (sent, encoded))).transpose()?;
        if let Some((sent, encoded)) = &learned {
            self.check_room(&register, sent, encoded, Need::Unavoidable)?;
        }
        // Only while the promise holds, so that this step stores a later proposal in its place (I-420).
        let promised = register.promised();
        if supersedes
            && prepared == Some(promised)
            && promised.owner == self.shard.owner(self.operation.tree())
        {
            register = Register::promise(promised);
        }
        if let Some((sent, _)) = &learned {
            register.merge(sent);
        }
        let requests = self.without_oversized_moves(requests);
        if requests.iter().any(Request::delays_gc) {
            self.shard.gc_delayed_until = now.tick.plus_ms(GC_DELAY_MS);
        }
        let paging = Paging { sizes: Some(self.page_sizes()), pages };
        let proposer = self.proposer(now, &register, lacks_room);
        let step = register.propose_paged(&proposer, prepared, &requests, paging);
        let id = register.accepted_id();
        let gc_generation = self.shard.gc_generation();
        let reply = match step {
            ProposeStep::Faulted(pages) => {
                self.operation
                    .requester
                    .reply(ReplicaReply::Register(RegisterReply::Faulted(pages)), self.out);
                return Ok(());
            }
            ProposeStep::Preparing(ballot) => {
                self.append(register, None);
                RegisterReply::Preparing { ballot, known: id, gc_generation }
            }
            ProposeStep::Proposed(verdicts) => {
                self.warn_if_large(&register);
                self.append(register, None);
                let state = encoded(self.shard, self.stored)?;
                RegisterReply::Proposed { state, id, verdicts, gc_generation }
            }
        };
        // The round of a large proposal outlives its calls, and needs the second reply to end.
        let state_kib =
            if let RegisterReply::Proposed { state, .. } = &reply { state.len() / 1024 } else { 0 };
        let mut requester = self.operation.requester;
        // Sent before the sync, so that the other replicas vote in parallel with it.
        requester.reply(ReplicaReply::Register(reply), self.out);
        requester.deadline = requester.deadline.plus_us(state_kib as u64 * PROPOSAL_US_PER_KIB);
        self.shard.log.reply_when_synced(&requester, ReplicaReply::Durable, self.stored.lsn, self.out);
        Ok(())
    }

    /// Turns the moves that this replica has no room for into additions, which the register refuses.
    fn without_oversized_moves<'r>(&self, requests: &'r [Request]) -> Cow<'r, [Request]> {
        let space = &self.shard.disk_space;
        if !space.is_low() || !requests.iter().any(Request::is_move) {
            return Cow::Borrowed(requests);
        }
        let mut requests = requests.to_vec();
        for request in &mut requests {
            let fits = request.payload_bytes() as u64 <= space.movable_bytes();
            if let Some(extension) = &mut request.extension {
                extension.is_move &= fits;
            }
        }
        Cow::Owned(requests)
    }

    /// The configured thresholds, without the extensions until every member can decode them.
    fn page_sizes(&self) -> PageSizes {
        let sizes = self.shard.config.limits.paging;
        PageSizes { extensions: sizes.extensions.filter(|_| self.shard.may_extend_pages), ..sizes }
    }

    fn warn_if_large(&mut self, register: &Register) {
        let Some(entry) = register.entry().filter(|entry| entry.value.kind() != Kind::String) else { return };
        if entry.value.kind() == Kind::Stream && self.page_sizes().extensions.is_some() {
            return;
        }
        let keyspace = self.operation.tree().keyspace;
        let bytes = entry.value.payload_bytes();
        if let Some(warning) = LargeCollection::warning(keyspace, &self.operation.key, bytes, PAGED_BYTES_MAX)
        {
            self.out.count(warning);
        }
    }

    fn proposer(&self, now: Now, register: &Register, lacks_room: bool) -> ProposingReplica {
        let shard = &*self.shard;
        let tree = self.operation.tree();
        let fence = shard.status.fence().unwrap_or_default();
        let floor = fence.floor;
        let clock = Hlc::from_ms(now.wall_ms);
        // A key that was written while a clock ran ahead must remain writable, with a later timestamp.
        let latest = clock.max(register.latest_clock()).max(floor);
        ProposingReplica {
            owner: shard.owner(tree),
            clock,
            tick_ms: now.tick.0 / 1000,
            floor,
            gc_generation: fence.gc_generation,
            issued_max: Hlc(latest.0.saturating_add(Hlc::from_ms(shard.config.limits.max_drift_ms).0)),
            default_ttl_ms: shard.assignment.as_ref().and_then(|ring| ring.ttl_ms(tree.keyspace)),
            value_bytes_max: shard.config.limits.value_bytes_max,
            confirmed_ms: shard.confirmed_ms(now),
            reply_silence_ms: shard.config.limits.retry_window_ms,
            room: Room::of(lacks_room, !shard.disk_space.is_enough()),
        }
    }

    fn prepare(&mut self, ballot: Ballot, known: ProposalId) -> Result<(), OperationError> {
        let promise = Register::promise(ballot);
        if promise.is_empty() {
            return Err(Refusal::NotAllowed.into());
        }
        // Deletes and reads need promises too, and must work while disk space is low.
        self.shard.check_capacity(|| true)?;
        let register = decode(self.stored)?.into_register();
        self.vote(register, &promise, known, None)
    }

    fn accept(&mut self, state: &Bytes, need: Need) -> Result<(), OperationError> {
        let sent = decode_sent(state)?;
        if !sent.is_clean() {
            return Err(Refusal::NotAllowed.into());
        }
        let proposal = sent.accepted().ok_or(Refusal::NotAllowed)?;
        let register = decode(self.stored)?.into_register();
        self.check_room(&register, &sent, state, need)?;
        self.vote(register, &sent, proposal.id(), Some(state))
    }

    /// Checks that the shard may replace its register with another replica's.
    fn check_room(
        &mut self,
        stored: &Register,
        sent: &Register,
        encoded: &Bytes,
        need: Need,
    ) -> Result<(), Refusal> {
        if !self.shard.disk_space.is_low() {
            return self.shard.check_capacity(|| true);
        }
        // Removals from a paged collection free their space only through a flush, which writes pages. Before
        // protocol 7, a proposer does not say whether it needs this replica.
        let may_be_needed = need != Need::Dispensable || !self.shard.disk_space.is_reported;
        let is_needed_page = may_be_needed && is_page_key(self.operation.key.as_bytes());
        if is_needed_page || !adds_data(stored, sent) {
            return self.shard.check_capacity(|| true);
        }
        if need == Need::Dispensable {
            return Err(Refusal::DiskFull);
        }
        let growth = encoded.len().saturating_sub(KeyState::from(stored.clone()).encode().len()) as u64;
        self.shard.check_capacity_for(|| match need {
            Need::Unavoidable => SpaceEffect::UnavoidableGrowth(growth),
            Need::Needed | Need::Dispensable => SpaceEffect::NeededGrowth(growth),
        })
    }

    /// Merges a promise or a proposal, and reports the result once it is durable. The proposer has the
    /// proposal `known`.
    fn vote(
        &mut self,
        mut register: Register,
        sent: &Register,
        known: ProposalId,
        encoding: Option<&Bytes>,
    ) -> Result<(), OperationError> {
        let has_changed = register.merge(sent);
        let promised = register.promised();
        let accepted = register.accepted_id();
        if has_changed {
            let equals_sent = (promised, accepted) == (sent.promised(), sent.accepted_id());
            self.append(register, if equals_sent { encoding } else { None });
        }
        let newer = (accepted > known).then(|| encoded(self.shard, self.stored)).transpose()?;
        let space = &self.shard.disk_space;
        self.return_when_synced(match space.is_reported && !space.is_enough() {
            true => RegisterReply::VotedWithoutRoom { promised, newer, movable_bytes: space.movable_bytes() },
            false => RegisterReply::Voted { promised, newer },
        });
        Ok(())
    }

    /// Stores a register. Its `encoding` is reused if it is known.
    fn append(&mut self, register: Register, encoding: Option<&Bytes>) {
        let state = KeyState::from(register);
        let encoding = encoding.cloned().unwrap_or_else(|| state.encode());
        if self.shard.disk_space.is_low() {
            self.note_space(&state, encoding.len());
        }
        self.shard.append(self.key, &state, &encoding, self.stored, self.out);
    }

    /// Accounts for the replacement of the stored register.
    fn note_space(&mut self, new: &KeyState, encoded_bytes: usize) {
        let space = &mut self.shard.disk_space;
        space.note_logged(encoded_bytes as u64);
        // The data of a page has counted as the edits of its collection.
        if is_page_key(self.operation.key.as_bytes()) {
            return;
        }
        let Ok(old) = decode(self.stored) else { return };
        let key_bytes = self.operation.key.as_bytes().len();
        let data_bytes = |state: &KeyState| {
            let entry = state.register().and_then(Register::accepted).and_then(Proposal::tentative_entry);
            entry.map_or(0, |entry| key_bytes + entry.value.payload_bytes())
        };
        let old_bytes = data_bytes(&old);
        let new_bytes = data_bytes(new);
        if new_bytes >= old_bytes {
            space.note_growth((new_bytes - old_bytes) as u64);
        } else {
            // Data that is removed from pages stays on the disk.
            let freed_bytes = old.encode().len().saturating_sub(encoded_bytes);
            let removed_bytes = old_bytes - new_bytes;
            space.note_shrinkage(removed_bytes as u64, freed_bytes.min(removed_bytes) as u64);
        }
    }

    fn return_when_synced(&mut self, reply: RegisterReply) {
        let requester = &self.operation.requester;
        let reply = ReplicaReply::Register(reply);
        self.shard.log.return_when_synced(requester, reply, self.stored.lsn, self.out);
    }
}

/// Whether merging a register gives the stored one more data.
fn adds_data(stored: &Register, sent: &Register) -> bool {
    let Some(proposal) = sent.accepted().filter(|sent| sent.id() > stored.accepted_id()) else {
        return false;
    };
    // A transaction needs space when it stages a value, and none to install or discard it.
    let keeps_value =
        stored.accepted().map(Proposal::tentative_revision) >= Some(proposal.tentative_revision());
    let stored_entry = stored.accepted().and_then(Proposal::tentative_entry);
    !(keeps_value || is_removal(stored_entry, proposal.tentative_entry()) || consumes_stream(stored, sent))
}

/// Whether a proposal deletes the value, shrinks it, or changes only its expiry time.
fn is_removal(stored: Option<&Entry>, proposed: Option<&Entry>) -> bool {
    let Some((stored, proposed)) = stored.zip(proposed) else { return proposed.is_none() };
    match proposed.value.payload_bytes().cmp(&stored.value.payload_bytes()) {
        Ordering::Less => true,
        // Freezing changes a paged value's form, but not its elements.
        Ordering::Equal => proposed.value.is_paged() || proposed.value == stored.value,
        Ordering::Greater => false,
    }
}

/// Whether a proposal adds no entry to a stored stream. It is accepted while disk space is low, since a
/// stream's groups must grow before its entries can be removed.
fn consumes_stream(stored: &Register, proposed: &Register) -> bool {
    let ids = stored.last_unflushed_id().zip(proposed.last_unflushed_id());
    ids.is_some_and(|(stored, proposed)| proposed <= stored)
}

/// Decodes a register that a coordinator sent.
fn decode_sent(encoded: &Bytes) -> Result<Register, Refusal> {
    let state = KeyState::decode_shared(encoded).ok().filter(|state| fits_mode(state, true));
    state.map(KeyState::into_register).ok_or(Refusal::NotAllowed)
}
