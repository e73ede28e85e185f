//! The relay's side of a write from another data centre: passes it to the local replicas.
//!
//! Invariant (I-10, I-11): a relay acknowledges nothing, and changes neither the write's epoch nor its GC
//! generation. The replicas check both, and answer the originating coordinator themselves.

use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader, View};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::Outbox;
use anser_model::RingVersion;
use anser_proto::quorum::relay::{PEERS_MAX, Relay, RelayOrigin};
use anser_proto::replicate::ReplicaRequest;
use anser_proto::{Address, Body, Envelope, Role, Tick};

/// The time that local replicas get for an asynchronous write, however long it waited in a backlog.
const LOCAL_DELIVERY_MS: u64 = 10_000;

/// A relayed write, with the epoch and deadline of its envelope.
pub(crate) struct Relayed {
    pub relay: Relay,
    pub epoch: RingVersion,
    pub deadline: Tick,
}

impl Relayed {
    /// Passes the write to this node's replica and to the peers. `op` must belong to no operation, so that
    /// replies to this coordinator are ignored.
    pub fn forward(self, op: OpNumber, view: &View, now: Tick, out: &mut Outbox) {
        let Relay { place, key, state, peers, origin } = self.relay;
        let me = view.config.me;
        let peers = peers.into_iter().take(PEERS_MAX).filter(|peer| *peer != me);
        let store = || ReplicaRequest::StoreState { place, key: key.clone(), state: state.clone() };
        let header =
            RequestHeader { op, attempt: Attempt::default(), epoch: self.epoch, deadline: self.deadline };
        let Some(RelayOrigin { node, op: awaited }) = origin else {
            let header = RequestHeader {
                attempt: Attempt::RELAYED,
                deadline: now.plus_ms(LOCAL_DELIVERY_MS),
                ..header
            };
            return peers.chain([me]).for_each(|replica| view.ask(replica, header, store(), out));
        };
        let coordinator = |node| Address { node, role: Role::Coordinator, slot: 0 };
        for peer in peers {
            let relay = Relay { place, key: key.clone(), state: state.clone(), peers: Vec::new(), origin };
            out.send(view.envelope(coordinator(peer), header, Body::Relay(Box::new(relay))));
        }
        // The request bears the origin's address, so the replica replies there.
        let replica = Address { node: me, role: Role::Replica, slot: u32::from(place.partition.0) };
        let request = view.envelope(replica, header, Body::Replicate(store()));
        out.send(Envelope { from: coordinator(node), op: awaited, ..request });
    }
}
