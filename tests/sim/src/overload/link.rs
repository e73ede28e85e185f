//! The packets that QUIC adds to the requests of a client's connection: keep-alives, and the probes that it
//! sends while a packet is unacknowledged (RFC 9002, section 6.2).
//!
//! The probes matter because they multiply the packets of a node whose queue grows faster than its clients'
//! estimates of the round-trip time. Deliberately absent: congestion control, handshakes, and the node's own
//! probes.

use super::job::{OverloadJob, Packet};
use crate::kernel::{MS, Schedule, Timer};
use anser_proto::Envelope;
use anser_proto::drivers::overload::CLIENT_ACK_DELAY_MS_MAX;
use anser_proto::keep_alive::CLIENT_KEEP_ALIVE_MS;

/// The delay of the network in one direction.
pub(super) const NETWORK_US: u64 = 100;
/// A single packet is acknowledged after this time.
const ACK_DELAY_US: u64 = 25 * MS;
const PROBES_PER_TIMEOUT: usize = 2;
/// The probe timeout doubles at most this often.
const DOUBLINGS_MAX: u32 = 8;

/// One client's end of its connection to one node.
pub(super) struct ClientLink {
    client: usize,
    node: usize,
    /// The delay of an acknowledgement that the probe timeout allows for.
    ack_delay_us_max: u64,
    rtt_us: u64,
    rtt_variation_us: u64,
    last_received: u64,
    /// When the newest packet was sent, unless it is acknowledged.
    unacknowledged: Option<u64>,
    probe_timeouts: u32,
    timer: Timer,
}

impl ClientLink {
    /// A connection whose first keep-alive is due at `first_at`. Unless it `is_patient`, it has quinn's
    /// default probe timeout.
    pub fn new(
        client: usize,
        node: usize,
        first_at: u64,
        is_patient: bool,
        schedule: &mut Schedule<OverloadJob>,
    ) -> ClientLink {
        let mut timer = Timer::default();
        timer.arm(first_at);
        schedule.at(first_at, OverloadJob::LinkTimeout { client, node });
        let rtt_us = 2 * NETWORK_US;
        let ack_delay_us_max =
            if is_patient { u64::from(CLIENT_ACK_DELAY_MS_MAX) * MS } else { ACK_DELAY_US };
        ClientLink {
            client,
            node,
            ack_delay_us_max,
            rtt_us,
            rtt_variation_us: 0,
            last_received: 0,
            unacknowledged: None,
            probe_timeouts: 0,
            timer,
        }
    }

    /// Sends a packet that the node acknowledges.
    pub fn send(&mut self, messages: Vec<Envelope>, schedule: &mut Schedule<OverloadJob>) {
        let now = schedule.now();
        self.unacknowledged = Some(now);
        let packet = Packet { messages, to_acknowledge: Some((self.client, now)) };
        schedule.after(NETWORK_US, OverloadJob::Arrival { node: self.node, packet });
        self.arm(schedule);
    }

    /// Handles the acknowledgement of the packet that was sent at `sent`.
    pub fn on_acknowledged(&mut self, sent: u64, schedule: &mut Schedule<OverloadJob>) {
        let sample_us = schedule.now() - sent;
        self.rtt_variation_us = (3 * self.rtt_variation_us + self.rtt_us.abs_diff(sample_us)) / 4;
        self.rtt_us = (7 * self.rtt_us + sample_us) / 8;
        self.last_received = schedule.now();
        self.unacknowledged = self.unacknowledged.filter(|newest| *newest > sent);
        self.probe_timeouts = 0;
    }

    /// Acknowledges a packet with replies.
    pub fn on_replies(&mut self, schedule: &mut Schedule<OverloadJob>) {
        self.last_received = schedule.now();
        schedule.after(ACK_DELAY_US, OverloadJob::Arrival { node: self.node, packet: Packet::default() });
    }

    pub fn on_timeout(&mut self, schedule: &mut Schedule<OverloadJob>) {
        if !self.timer.fire(schedule.now()) {
            return;
        }
        let is_first = self.last_received == 0 && self.unacknowledged.is_none();
        if schedule.now() < self.due_at() && !is_first {
            self.arm(schedule);
        } else if self.unacknowledged.is_some() {
            self.probe_timeouts = (self.probe_timeouts + 1).min(DOUBLINGS_MAX);
            (0..PROBES_PER_TIMEOUT).for_each(|_| self.send(Vec::new(), schedule));
        } else {
            self.send(Vec::new(), schedule);
        }
    }

    /// The time of the next probes, or else of the next keep-alive.
    fn due_at(&self) -> u64 {
        let probe_timeout_us =
            (self.rtt_us + 4 * self.rtt_variation_us + self.ack_delay_us_max) << self.probe_timeouts;
        self.unacknowledged
            .map_or(self.last_received + CLIENT_KEEP_ALIVE_MS * MS, |sent| sent + probe_timeout_us)
    }

    fn arm(&mut self, schedule: &mut Schedule<OverloadJob>) {
        let at = self.due_at();
        if self.timer.arm(at) {
            schedule.at(at, OverloadJob::LinkTimeout { client: self.client, node: self.node });
        }
    }
}
