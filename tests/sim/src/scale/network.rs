//! The network of the scale simulation: delay, loss, bandwidth and connections, and the bytes that each node
//! sends.
//!
//! As in the real transport, small gossip is a datagram once the peer is connected, and all else travels on a
//! stream that retransmits. The first message for a peer dials it, and is dropped if that takes too long.
//!
//! Deliberately absent: congestion control, the order within a stream, and the bytes of TLS handshakes.

use super::wire;
use crate::SimRng;
use anser_proto::frame::{self, LENGTH_BYTES};
use anser_proto::{Envelope, Tick, TrafficClass};
use bytes::BytesMut;

/// 1 Gbit/s per node.
const BYTES_PER_US: u64 = 125;
/// QUIC's probe timeout exceeds the round trip by the peer's acknowledgement delay and a variance term.
const RETRANSMIT_MARGIN_US: u64 = 30_000;
/// The one-way trips of a TLS handshake and the exchange of hellos.
const HANDSHAKE_TRIPS: u64 = 4;
/// How long a message waits for a connection.
const UNCONNECTED_WAIT_US: u64 = 500_000;

/// One node's connection to another.
#[derive(Clone, Copy, PartialEq)]
enum Link {
    Closed,
    /// The peer's process has ended. The next message is lost, and a stateless reset closes the connection.
    Stale,
    OpenAt(u64),
}

/// The consequences of sending a message.
#[derive(Default)]
pub struct Transit {
    /// The completion of the handshake that the message has started.
    pub connects_at: Option<u64>,
    pub arrives_at: Option<u64>,
}

pub struct ScaleNetwork {
    pub loss_per_million: u64,
    /// The bytes that each node has sent, including retransmissions and acknowledgements.
    pub sent_bytes: Vec<u64>,
    round_trip_us: u64,
    /// The time at which each node will have sent the stream data that it has queued.
    busy_until: Vec<u64>,
    links: Vec<Vec<Link>>,
    frame: BytesMut,
    rng: SimRng,
}

impl ScaleNetwork {
    pub fn new(seed: u64, nodes: usize, round_trip_us: u64) -> ScaleNetwork {
        ScaleNetwork {
            loss_per_million: 0,
            sent_bytes: vec![0; nodes],
            round_trip_us,
            busy_until: vec![0; nodes],
            links: vec![vec![Link::Closed; nodes]; nodes],
            frame: BytesMut::new(),
            rng: SimRng::new(seed, "network"),
        }
    }

    /// Ends a node's connections without notifying its peers.
    pub fn crash(&mut self, node: usize) {
        self.links[node].fill(Link::Closed);
        for links in self.links.iter_mut().filter(|links| links[node] != Link::Closed) {
            links[node] = Link::Stale;
        }
    }

    /// Sends a message to a running node.
    pub fn send(&mut self, now: u64, from: usize, to: usize, envelope: &Envelope) -> Transit {
        self.frame.clear();
        frame::encode(envelope, Tick(now), &mut self.frame).expect("the message fits a frame");
        let (open_at, connects_at) = match self.links[from][to] {
            Link::OpenAt(at) => (at, None),
            Link::Stale => {
                self.links[from][to] = Link::Closed;
                return Transit::default();
            }
            Link::Closed => {
                let at = now + (0..HANDSHAKE_TRIPS).map(|_| self.deliver_packet().1).sum::<u64>();
                self.links[from][to] = Link::OpenAt(at);
                self.links[to][from] = Link::OpenAt(at);
                (at, Some(at))
            }
        };
        let arrives_at = if open_at <= now && envelope.body.class() == TrafficClass::Datagram {
            self.send_datagram(now, from, to)
        } else {
            let start = now.max(open_at);
            let is_in_time =
                start <= now + UNCONNECTED_WAIT_US && self.busy_until[from] <= envelope.deadline.0;
            is_in_time.then(|| self.send_on_stream(now, from, to) + (start - now))
        };
        Transit { connects_at, arrives_at }
    }

    fn send_datagram(&mut self, now: u64, from: usize, to: usize) -> Option<u64> {
        self.sent_bytes[from] += wire::datagram_bytes((self.frame.len() - LENGTH_BYTES) as u64);
        if self.rng.chance(self.loss_per_million) {
            return None;
        }
        self.sent_bytes[to] += wire::ACK_BYTES;
        Some(now + self.delay_us())
    }

    /// Returns the time at which the last packet arrives.
    fn send_on_stream(&mut self, now: u64, from: usize, to: usize) -> u64 {
        let (packets, packet_bytes) = wire::stream_packets(self.frame.len() as u64);
        let mut bytes = 0;
        let mut slowest_us = 0;
        for _ in 0..packets {
            let (transmissions, took_us) = self.deliver_packet();
            bytes += transmissions * packet_bytes;
            slowest_us = slowest_us.max(took_us);
        }
        self.sent_bytes[from] += bytes;
        self.sent_bytes[to] += wire::stream_ack_bytes(packets);
        self.busy_until[from] = self.busy_until[from].max(now) + bytes / BYTES_PER_US;
        self.busy_until[from] + slowest_us
    }

    /// Retransmits a packet with exponential backoff. Returns the transmissions, and the time until arrival.
    fn deliver_packet(&mut self) -> (u64, u64) {
        let mut transmissions = 1_u64;
        let mut took_us = self.delay_us();
        while self.rng.chance(self.loss_per_million) {
            took_us += (self.round_trip_us + RETRANSMIT_MARGIN_US) << (transmissions - 1).min(16);
            transmissions += 1;
        }
        (transmissions, took_us)
    }

    fn delay_us(&mut self) -> u64 {
        self.rng.between(self.round_trip_us / 4, self.round_trip_us * 3 / 4)
    }
}
