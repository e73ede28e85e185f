//! The network between nodes and clients: long-tailed latency, distance between data centres, loss,
//! duplication, and cuts in either direction. Bandwidth is in [`wan`].

pub(crate) mod batches;
pub(crate) mod link;
pub(crate) mod wan;

use crate::kernel::MS;
use crate::rng::SimRng;
use anser_model::{Key, KeyspaceId};
use anser_proto::frame::{self, LENGTH_BYTES};
use anser_proto::replicate::ReplicaRequest;
use anser_proto::{Body, Envelope, Role, Tick, TrafficClass};
use bytes::{Buf, Bytes, BytesMut};

/// Nearly all frames are smaller than this.
const FRAME_BYTES_MOSTLY: usize = 512;
/// The size of the buffer from which frames are split. Allocating each frame would take longer than encoding
/// it.
const FRAMES_BYTES: usize = 16 * 1024;

/// The fate of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageFate {
    /// It arrives after `us` microseconds, and a duplicate after `again_us`.
    Arrives { us: u64, again_us: Option<u64>, late: bool },
    /// It never arrives.
    Lost,
}

/// The extra latency of all messages from and to one endpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Congestion {
    pub sending_us: u64,
    pub receiving_us: u64,
}

/// The links between all endpoints. Endpoint indices list the nodes first, then the clients.
#[derive(Debug)]
pub(crate) struct Network {
    rng: SimRng,
    /// The data centre of each endpoint.
    dcs: Vec<usize>,
    /// One-way latency between data centres.
    distance_us: u64,
    /// The number of active cuts on each directed link.
    cuts: Vec<Vec<u32>>,
    /// Indexed by endpoint.
    pub congestion: Vec<Congestion>,
    /// Probabilities, per million, of losing and of delaying a message.
    pub loss: u64,
    pub late: u64,
    /// Probability, per million, that the sender of an undeliverable request is notified.
    pub not_sent: u64,
    /// If set, the latency of every message.
    pub steady_us: Option<u64>,
    buffer: BytesMut,
}

impl Network {
    /// Creates a fully connected network of endpoints in the given data centres.
    pub fn new(mut rng: SimRng, dcs: Vec<usize>, loss: u64, late: u64) -> Network {
        let distance_us = rng.between(5, 60) * MS;
        let cuts = vec![vec![0; dcs.len()]; dcs.len()];
        Network {
            rng,
            congestion: vec![Congestion::default(); dcs.len()],
            dcs,
            distance_us,
            cuts,
            loss,
            late,
            not_sent: 500_000,
            steady_us: None,
            buffer: BytesMut::new(),
        }
    }

    /// Encodes a message as a frame, without its length.
    pub fn encode(&mut self, envelope: &Envelope, now: Tick) -> Bytes {
        if self.buffer.capacity() < FRAME_BYTES_MOSTLY {
            self.buffer.reserve(FRAMES_BYTES);
        }
        frame::encode(envelope, now, &mut self.buffer).expect("a machine's message encodes");
        self.buffer.advance(LENGTH_BYTES);
        self.buffer.split().freeze()
    }

    /// Adds a cut to a directed link, or removes one.
    pub fn cut(&mut self, from: usize, to: usize, cut: bool) {
        let cuts = &mut self.cuts[from][to];
        *cuts = if cut { *cuts + 1 } else { cuts.saturating_sub(1) };
    }

    /// Whether a directed link is cut.
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts[from][to] > 0
    }

    /// The data centre of an endpoint.
    pub fn dc_of(&self, end: usize) -> usize {
        self.dcs[end]
    }

    /// Whether two endpoints are in the same data centre.
    pub fn in_same_dc(&self, a: usize, b: usize) -> bool {
        self.dcs[a] == self.dcs[b]
    }

    /// Decides the fate of a message. A stream loses messages only when its connection ends. It never
    /// duplicates them, but a reply or a request other than a mint may be sent twice, which `may_duplicate`
    /// allows.
    pub fn pass(&mut self, from: usize, to: usize, class: TrafficClass, may_duplicate: bool) -> MessageFate {
        let loss = match class {
            TrafficClass::Datagram => self.loss,
            TrafficClass::Control | TrafficClass::Data | TrafficClass::Backlog => self.loss / 8,
        };
        if self.is_cut(from, to) || self.rng.chance(loss) {
            return MessageFate::Lost;
        }
        let late = self.rng.chance(self.late);
        let us = self.delay_us(from, to, late);
        let again = may_duplicate && self.rng.chance(self.loss / 4);
        let again_us = again.then(|| us + self.rng.wait(20 * MS));
        MessageFate::Arrives { us, again_us, late }
    }

    fn delay_us(&mut self, from: usize, to: usize, late: bool) -> u64 {
        if let Some(us) = self.steady_us {
            return us;
        }
        let far = if self.in_same_dc(from, to) { 0 } else { self.distance_us };
        let tail = if late { self.rng.wait(60 * MS).min(1500 * MS) } else { 0 };
        let queued = self.congestion[from].sending_us + self.congestion[to].receiving_us;
        far + 40 + self.rng.wait(120) + tail + queued
    }
}

/// The keyspace, key and state of a write that a coordinator replicates, directly or through a relay.
pub(crate) fn replicated_write(envelope: &Envelope) -> Option<(KeyspaceId, &Key, &Bytes)> {
    match &envelope.body {
        _ if envelope.from.role != Role::Coordinator => None,
        Body::Replicate(ReplicaRequest::StoreState { place, key, state }) => {
            Some((place.keyspace, key, state))
        }
        Body::Relay(relay) => Some((relay.place.keyspace, &relay.key, &relay.state)),
        _ => None,
    }
}
