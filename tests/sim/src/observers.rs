//! Observes the machines' effects: updates the oracle, counts coverage, and checks the safety invariants.
//!
//! Observers borrow a [`View`], so they can neither schedule a job nor change a node.

mod collections;
mod consensus;
mod contexts;
mod cuts;
pub(crate) mod facts;
mod failures;
mod feeds;
mod gossip;
mod holes;
pub(crate) mod job_queues;
pub(crate) mod losses;
pub(crate) mod merkle;
mod mints;
mod pins;
pub(crate) mod queues;
pub(crate) mod storage;
mod transactions;
pub(crate) mod types;
mod unflushed;

use crate::actor::{MEMBERSHIP, is_coordinator};
use crate::callers::Callers;
use crate::clients::Client;
use crate::invariants::{
    failed_disks_stop_shards, misrouting_is_refused, pages_are_bounded, stale_directories_are_detected,
};
use crate::node::Node;
use crate::oracle::Oracle;
use crate::profile::Profile;
use crate::recorder::{Invariant, Recorder, Situation};
use anser_machine::{ChannelCount, Count, RegisterCount, TicketEnd, UpdateCount};
use anser_model::{Key, KeyspaceId};
use anser_proto::client::{Failure, Outcome};
use anser_proto::objection::Objection;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope, Refusal, Role};
use collections::PagedKeys;
use consensus::Consensus;
pub(crate) use failures::observe_failure;
use gossip::Announcements;
use holes::Holes;
use mints::Mints;
use pins::Pins;
use queues::Queues;
use types::TypedKeys;

/// Marks misrouted requests. No actor has this generation.
pub(crate) const MISROUTED_GENERATION: u32 = u32::MAX;

/// The parts of a cluster that observers borrow.
pub(crate) struct View<'a> {
    pub oracle: &'a mut Oracle,
    pub recorder: &'a mut Recorder,
    pub nodes: &'a [Node],
    pub clients: &'a [Client],
    pub callers: &'a Callers,
    pub profile: &'a Profile,
}

/// The observers that have state of their own.
#[derive(Default)]
pub(crate) struct Observers {
    consensus: Consensus,
    gossip: Announcements,
    pub holes: Holes,
    pub mints: Mints,
    paged_keys: PagedKeys,
    pub pins: Pins,
    pub queues: Queues,
    pub typed_keys: TypedKeys,
    /// Whether the next `StoreState` message is a read repair.
    repairing: bool,
}

impl Observers {
    /// Observes the start of a process.
    pub fn observe_start(&mut self, n: usize) {
        self.mints.forget(n);
        self.holes.forget(n);
    }

    /// Observes a message that an actor sends.
    pub fn observe_send(&mut self, view: &mut View<'_>, n: usize, actor: usize, envelope: &Envelope) {
        if std::mem::take(&mut self.repairing)
            && let Body::Replicate(ReplicaRequest::StoreState { place, key, .. }) = &envelope.body
        {
            cover_repair(view, place.keyspace, key);
        }
        feeds::log_message(view, n, envelope);
        losses::observe_rebuilding_replica(view, n, envelope);
        if envelope.from.role == Role::Replica {
            self.holes.observe_reply(view, n, envelope);
        }
        if !view.oracle.initial.linearizable.is_empty() {
            self.consensus.observe_message(view, n, envelope);
        }
        if view.profile.has_collections {
            self.paged_keys.observe_message(view, n, envelope);
        }
        if view.profile.has_snapshots {
            self.pins.observe_message(view, n, envelope);
        }
        if view.profile.has_types {
            self.typed_keys.observe_message(view, n, envelope);
        }
        if is_coordinator(actor) {
            self.mints.observe_coordinator(view, n, envelope);
        }
        if envelope.op.generation == MISROUTED_GENERATION {
            view.recorder.verify(Invariant::MisroutingIsRefused, misrouting_is_refused::check(envelope));
        }
        if view.nodes[n].hosts[actor].disk_failed && envelope.from.role == Role::Replica {
            view.recorder
                .verify(Invariant::FailedDisksStopShards, failed_disks_stop_shards::check_sent(envelope));
        }
        if let Body::ClientReply(reply) = &envelope.body {
            let refusal = Outcome::Failed(Failure::Declined(Objection::ExtensionUnsupported));
            view.recorder.sometimes_if(Situation::ExtensionRefused, reply.outcome == refusal);
        }
        if let Body::Refused(Refusal::DiskFull) = envelope.body {
            view.recorder.sometimes(Situation::RefusedLowSpace);
        }
        if let Body::Replicated(ReplicaReply::State { .. }) = envelope.body
            && !view.nodes[n].disk.takes_writes()
        {
            view.recorder.sometimes(Situation::ReadWhenFull);
        }
        observe_listing(view, n, envelope);
        contexts::observe_sent(view, envelope);
        observe_stale_replica(view, n, envelope);
        if actor == MEMBERSHIP && envelope.to.role == Role::Membership {
            self.gossip.observe(view, n, envelope);
        }
    }

    /// Observes a metric event.
    pub fn observe_count(&mut self, view: &mut View<'_>, count: &Count) {
        match count {
            Count::RelayBypassed => view.recorder.sometimes(Situation::RelayBypassed),
            Count::ValueReadAvoided => view.recorder.sometimes(Situation::ExecutedOnHead),
            Count::RetryKnown => view.recorder.sometimes(Situation::RetryKnown),
            Count::Register(RegisterCount::FastRead) => view.recorder.sometimes(Situation::FastRead),
            Count::Register(RegisterCount::SlowRead) => view.recorder.sometimes(Situation::SlowRead),
            Count::Register(RegisterCount::BallotRejected) => {
                view.recorder.sometimes(Situation::BallotRejected)
            }
            Count::Register(RegisterCount::Blocked) => view.recorder.sometimes(Situation::RequestBlocked),
            Count::Register(RegisterCount::IntentExpired) => {
                view.recorder.sometimes(Situation::IntentExpired)
            }
            Count::Register(RegisterCount::IntentWounded) => {
                view.recorder.sometimes(Situation::IntentWounded)
            }
            Count::Register(RegisterCount::Failover) => view.recorder.sometimes(Situation::ProposerFailover),
            Count::Update(UpdateCount::Failover) => view.recorder.sometimes(Situation::ExecutorSkipped),
            Count::Channel(ChannelCount::Dropped(_)) => view.recorder.sometimes(Situation::MessagesDropped),
            Count::Channel(ChannelCount::Gap) => view.recorder.sometimes(Situation::MessagesMissed),
            Count::Register(RegisterCount::Page(count)) => collections::observe_count(view, *count),
            Count::Ticket(TicketEnd::Changed) => view.recorder.sometimes(Situation::TicketChanged),
            Count::Ticket(TicketEnd::Expired) => view.recorder.sometimes(Situation::TicketExpired),
            Count::Ticket(TicketEnd::Rerouted) => view.recorder.sometimes(Situation::TicketRerouted),
            Count::PinEnded { cause, .. } => pins::observe_end(view, *cause),
            Count::ReadRepair => {
                view.recorder.sometimes(Situation::ReadRepair);
                self.repairing = true;
            }
            _ => {}
        }
    }
}

fn cover_repair(view: &mut View<'_>, keyspace: KeyspaceId, key: &Key) {
    let Some(slot) = view.oracle.find_slot(keyspace, key) else { return };
    view.recorder.sometimes_if(Situation::StrictRepair, view.oracle.slots[slot].strict);
    let writes = |client: &Client| {
        client
            .current
            .as_ref()
            .is_some_and(|operation| operation.write.is_some() && operation.intent.slot == slot)
    };
    view.recorder.sometimes_if(Situation::RepairRacesWrite, view.clients.iter().any(writes));
}

/// Checks a message if it is a replica's listing with key bounds.
fn observe_listing(view: &mut View<'_>, n: usize, envelope: &Envelope) {
    let listing = match &envelope.body {
        Body::Replicated(ReplicaReply::Listed(listing)) => listing.as_ref(),
        Body::Replicated(ReplicaReply::ListedWithResume(reply)) => {
            let is_skipped_to_end = reply.listing.next.is_some() && reply.resume.is_none();
            view.recorder.sometimes_if(Situation::DeadSpanReported, is_skipped_to_end);
            &reply.listing
        }
        _ => return,
    };
    let result = pages_are_bounded::check_listing(listing, view.nodes[n].bounds.replica.page_bytes);
    view.recorder.verify(Invariant::PagesAreBounded, result);
}

/// Checks a message if it comes from a replica in a stale directory.
fn observe_stale_replica(view: &mut View<'_>, n: usize, envelope: &Envelope) {
    if view.nodes[n].is_stale && envelope.from.role == Role::Replica {
        let result = stale_directories_are_detected::check_sent(envelope);
        view.recorder.verify(Invariant::StaleDirectoriesAreDetected, result);
    }
}
