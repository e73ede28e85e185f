//! The links between data centres, and the connections that share them.

use super::link::{Link, Purpose};
use crate::rng::SimRng;
use anser_proto::frame::LANE_FRAME_BYTES_MAX;
use anser_proto::{Body, Envelope, TrafficClass};
use std::collections::BTreeMap;

/// The range of a link's bandwidth, in bytes per second. Like the queues, it is scaled to the small workload.
const BANDWIDTH: (u64, u64) = (500_000, 4_000_000);
/// The range of the capacity of a data connection's queue.
const QUEUE_BYTES: (u64, u64) = (2_000, 32_000);
/// The other queues are larger by this factor.
const LARGE_QUEUE_FACTOR: usize = 32;
/// Messages other than requests may fill a queue to this multiple of its capacity.
const NON_REQUEST_FACTOR: usize = 4;
/// Larger pages take the bulk connection.
const LANE_PAGE_BYTES_MAX: usize = 8 * 1024;

/// A direction between two data centres.
pub(crate) type LinkId = (usize, usize);

/// A message in a link's queue.
#[derive(Debug)]
pub(crate) struct Queued {
    pub from: usize,
    pub to: usize,
    pub envelope: Envelope,
    pub queued_at: u64,
    /// The virtual time of a request's deadline.
    pub expires_at: Option<u64>,
    /// When a page is next reported as in transit.
    pub notice_at: u64,
}

/// The links between the data centres.
#[derive(Debug, Default)]
pub(crate) struct Wan {
    /// Empty if the bandwidth is unlimited.
    links: BTreeMap<LinkId, Link<Queued>>,
    /// The links for which a job is pending.
    pub scheduled: Vec<LinkId>,
    queue_bytes: usize,
    /// The nodes at which a backlog is arriving, each with the time at which that ends.
    pub backlogs: BTreeMap<usize, u64>,
    /// Whether the fault `SlowLink` is active.
    pub is_slow: bool,
    /// The bytes of the frames that crossed, by kind of message.
    pub bytes: BTreeMap<&'static str, u64>,
}

impl Wan {
    /// Links of limited bandwidth between all of `dcs` data centres.
    pub fn limited(mut rng: SimRng, dcs: usize) -> Wan {
        let ids = (0..dcs).flat_map(|from| (0..dcs).filter(move |to| *to != from).map(move |to| (from, to)));
        let links = ids.map(|id| (id, Link::new(rng.between(BANDWIDTH.0, BANDWIDTH.1)))).collect();
        let queue_bytes = usize::try_from(rng.between(QUEUE_BYTES.0, QUEUE_BYTES.1)).expect("a small queue");
        Wan { links, queue_bytes, ..Wan::default() }
    }

    /// Limits a link to `bandwidth` bytes per second.
    pub fn begin_overload(&mut self, id: LinkId, bandwidth: u64) {
        self.link(id).overloads.push(bandwidth);
    }

    /// Lifts the limit of [`Wan::begin_overload`].
    pub fn end_overload(&mut self, id: LinkId, bandwidth: u64) {
        self.link(id).overloads.retain(|limit| *limit != bandwidth);
    }

    /// Empties the queues of a process that has exited.
    pub fn drop_queues_of(&mut self, node: usize) {
        self.backlogs.remove(&node);
        self.links.values_mut().for_each(|link| _ = link.remove(|queued| queued.from == node));
    }

    pub fn link(&mut self, id: LinkId) -> &mut Link<Queued> {
        self.links.get_mut(&id).expect("a link of limited bandwidth")
    }

    /// The connection that carries a message, and the bytes to which it may fill the queue.
    pub fn connection_for(&self, body: &Body) -> (Purpose, usize) {
        let lane_bytes_max = if body.is_page() { LANE_PAGE_BYTES_MAX } else { LANE_FRAME_BYTES_MAX };
        let (purpose, factor) = match body.class() {
            TrafficClass::Datagram | TrafficClass::Control => (Purpose::Control, LARGE_QUEUE_FACTOR),
            TrafficClass::Data if body.payload_bytes() > lane_bytes_max => {
                (Purpose::Bulk, LARGE_QUEUE_FACTOR)
            }
            TrafficClass::Data => (Purpose::Data, 1),
            TrafficClass::Backlog => (Purpose::Backlog, 1),
        };
        (purpose, self.queue_bytes * factor * if body.is_request() { 1 } else { NON_REQUEST_FACTOR })
    }
}
