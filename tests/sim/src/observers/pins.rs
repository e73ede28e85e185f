//! Observes the holds and pins of snapshots: their cuts, their listings and their timers.

use super::{View, cuts};
use crate::invariants::pins_end_in_time::{self, PinTimes};
use crate::invariants::{pins_form_quorums, pins_show_the_cut};
use crate::oracle::snapshots::{CutHistory, PinId};
use crate::recorder::{Invariant, Situation};
use anser_machine::PinEnd;
use anser_model::PartitionId;
use anser_proto::client::{ClientReply, Outcome};
use anser_proto::queries::pin::{PinAction, PinReply, PinToken};
use anser_proto::queries::range::{ListRange, RangeListing};
use anser_proto::queries::snapshot::{Cut, NoCut, SnapshotReply};
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Address, Body, Envelope, OpId};
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Debug, Default)]
pub(crate) struct Pins {
    /// By the coordinator's node and the ID of its `Resume` requests.
    cuts: BTreeMap<(usize, OpId), Rc<CutHistory>>,
    /// The last request for a listing, by the pin's node, the coordinator and the operation ID. One operation
    /// asks a node for only one range.
    listings: BTreeMap<(usize, Address, OpId), (PinToken, ListRange)>,
    times: BTreeMap<PinId, PinTimes>,
}

impl Pins {
    /// Observes a request that is delivered to an actor of node `n`.
    pub fn observe_request(&mut self, view: &View<'_>, n: usize, envelope: &Envelope) {
        let Body::Replicate(ReplicaRequest::Pin(request)) = &envelope.body else { return };
        match &request.action {
            PinAction::Renew(token) => {
                let now = view.nodes[n].tick(view.recorder.now());
                self.times.entry((n, *token)).and_modify(|times| times.renewed = now);
            }
            PinAction::List(token, range) => {
                self.listings.insert((n, envelope.from, envelope.op), (*token, (**range).clone()));
            }
            _ => {}
        }
    }

    /// Observes a message that an actor of node `n` sends.
    pub(super) fn observe_message(&mut self, view: &mut View<'_>, n: usize, envelope: &Envelope) {
        match &envelope.body {
            Body::Replicate(ReplicaRequest::Pin(request)) => {
                if let PinAction::Resume(token) = &request.action {
                    let pin = (view.oracle.node(&envelope.to.node), *token);
                    let cut =
                        self.cuts.entry((n, envelope.op)).or_insert_with(|| Rc::new(cuts::record(view, n)));
                    view.oracle.snapshots.cuts.insert(pin, Rc::clone(cut));
                }
            }
            Body::Replicated(ReplicaReply::Pin(PinReply::Held(held))) => {
                view.oracle.snapshots.ring_versions.insert((n, held.token), held.ring_version);
            }
            Body::Replicated(ReplicaReply::Listed(listing)) => {
                if let Some((token, request)) = self.listings.get(&(n, envelope.to, envelope.op)) {
                    observe_listing(view, (n, *token), request, listing);
                }
            }
            Body::ClientReply(ClientReply { outcome: Outcome::Snapshot(reply), .. }) => match &**reply {
                SnapshotReply::Taken(cut) => observe_cut(view, cut),
                SnapshotReply::NotTaken(NoCut::NoQuorum) => {
                    view.recorder.sometimes(Situation::CutLackedQuorum)
                }
                SnapshotReply::NotTaken(NoCut::Declined(..)) => {
                    view.recorder.sometimes(Situation::CutDeclined)
                }
                _ => {}
            },
            _ => {}
        }
    }

    /// Checks the pins of a shard after its step.
    pub fn check_shard(&mut self, view: &mut View<'_>, n: usize, actor: usize) {
        let node = &view.nodes[n];
        let Some(replica) = node.replica(actor) else { return };
        let now = node.tick(view.recorder.now());
        let waiting = replica.held_operations();
        let has_hold = replica.pins().any(|token| replica.is_holding(token));
        let result = replica.pins().try_for_each(|token| {
            let times = self.times.entry((n, token)).or_insert(PinTimes { created: now, renewed: now });
            pins_end_in_time::check_pin(*times, replica.is_holding(token), now)
        });
        let result = result.and_then(|()| pins_end_in_time::check_waiting(waiting, has_hold));
        view.recorder.verify(Invariant::PinsEndInTime, result);
        view.recorder.sometimes_if(Situation::WriteHeld, waiting > 0);
    }
}

fn observe_cut(view: &mut View<'_>, cut: &Cut) {
    let oracle = &*view.oracle;
    let history = oracle.history_of(cut);
    view.recorder.verify(Invariant::PinsShowTheCut, pins_show_the_cut::check_cut(oracle, history, cut));
    view.recorder.verify(Invariant::PinsFormQuorums, pins_form_quorums::check(oracle, cut));
    let partitions = || (0..oracle.initial.partitions).map(PartitionId);
    let is_moving = oracle.newest.linearizable.iter().any(|keyspace| {
        partitions().any(|partition| cut.quorum(*keyspace, partition).is_some_and(|it| it.sets.len() > 1))
    });
    let versions =
        cut.pins.iter().map(|pin| oracle.snapshots.ring_versions[&(oracle.node(&pin.node), pin.token)]);
    let has_intact = |n: usize| oracle.register_slots().all(|slot| history.states.contains_key(&(n, slot)));
    let members = oracle.members();
    view.recorder.sometimes(Situation::CutTaken);
    view.recorder.sometimes_if(Situation::CutInMove, is_moving);
    view.recorder.sometimes_if(Situation::CutAcrossRingVersions, versions.clone().min() != versions.max());
    view.recorder.sometimes_if(Situation::CutWithNodeDown, members.iter().any(|n| !view.nodes[*n].up));
    view.recorder.sometimes_if(Situation::CutBesideLoss, members.iter().any(|n| !oracle.lost[*n].is_empty()));
    let has_hole = |n: &usize| oracle.lost[*n].is_empty() && !has_intact(*n);
    view.recorder.sometimes_if(Situation::CutBesideHole, members.iter().any(has_hole));
}

fn observe_listing(view: &mut View<'_>, pin: PinId, request: &ListRange, listing: &RangeListing) {
    let oracle = &*view.oracle;
    let result = pins_show_the_cut::check_listing(oracle, pin, request, listing);
    view.recorder.verify(Invariant::PinsShowTheCut, result);
    let (n, _) = pin;
    let (_, unlisted_tables) = view.nodes[n].disk.pins();
    view.recorder.sometimes_if(Situation::PinOutlivedCompaction, unlisted_tables > 0);
    let keyspace = request.list.keys.keyspace;
    for slot in listing.entries.iter().filter_map(|entry| oracle.find_slot(keyspace, &entry.key)) {
        let is_replica = oracle.slots[slot].nodes.contains(&n);
        let is_collected = is_replica && oracle.stores[n].memory(slot).register().is_none();
        let has_moved =
            oracle.snapshots.cuts.get(&pin).is_some_and(|cut| oracle.slots[slot].moved > cut.ring_version);
        view.recorder.sometimes_if(Situation::PinOutlivedGc, is_collected);
        view.recorder.sometimes_if(Situation::PinOutlivedReplica, !is_replica && has_moved);
    }
}

pub(super) fn observe_end(view: &mut View<'_>, cause: PinEnd) {
    view.recorder.sometimes_if(Situation::HoldExpired, cause == PinEnd::HoldExpired);
    view.recorder.sometimes_if(Situation::HoldMetNewEpoch, cause == PinEnd::ReplicaChanged);
    view.recorder.sometimes_if(Situation::PinExpired, cause == PinEnd::LeaseExpired);
    view.recorder.sometimes_if(Situation::PinMetLowSpace, cause == PinEnd::LowDiskSpace);
    view.recorder.sometimes_if(Situation::PinMetCorruption, cause == PinEnd::Corruption);
}
