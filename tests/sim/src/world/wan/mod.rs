//! Traffic between data centres: counts its bytes, and sends it over [`link`]s of limited bandwidth.
//!
//! A sender behaves like the real transport. A full queue refuses requests as busy, and drops replies and
//! asynchronous writes. An expired request is not sent, a slow page is announced and can be cancelled, and a
//! crash empties the node's queues. Deliberately absent: compression; keeping a backlog while the link is
//! cut; and clients, whose messages see only the latency.

mod backlog;
mod link;
mod slow_link;
#[cfg(test)]
mod tests;

use super::{Job, World};
use crate::kernel::MS;
use crate::recorder::coverage::Situation;
use crate::rng::SimRng;
use anser_proto::frame::LANE_FRAME_BYTES_MAX;
use anser_proto::sync::{PAGE_NOTICE_INTERVAL_MS, SyncReply};
use anser_proto::{Body, Envelope, Refusal, TrafficClass};
use link::{Link, Purpose};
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
const NOTICE_US: u64 = PAGE_NOTICE_INTERVAL_MS * MS;

/// A direction between two data centres.
pub(crate) type LinkId = (usize, usize);

/// A message in a link's queue.
#[derive(Debug)]
struct Queued {
    from: usize,
    to: usize,
    envelope: Envelope,
    queued_at: u64,
    /// The virtual time of a request's deadline.
    expires_at: Option<u64>,
    /// When a page is next reported as in transit.
    notice_at: u64,
}

/// The links between the data centres.
#[derive(Debug, Default)]
pub(crate) struct Wan {
    /// Empty if the bandwidth is unlimited.
    links: BTreeMap<LinkId, Link<Queued>>,
    /// The links for which a [`Job::Link`] is pending.
    scheduled: Vec<LinkId>,
    queue_bytes: usize,
    /// The nodes at which a backlog is arriving, each with the time at which that ends.
    backlogs: BTreeMap<usize, u64>,
    /// Whether the fault of [`slow_link`] is active.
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
    pub(super) fn drop_queues_of(&mut self, node: usize) {
        self.backlogs.remove(&node);
        self.links.values_mut().for_each(|link| _ = link.remove(|queued| queued.from == node));
    }

    fn link(&mut self, id: LinkId) -> &mut Link<Queued> {
        self.links.get_mut(&id).expect("a link of limited bandwidth")
    }

    /// The connection that carries a message, and the bytes to which it may fill the queue.
    fn connection_for(&self, body: &Body) -> (Purpose, usize) {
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

/// The notice that a page is still on its way.
fn notice_of(page: &Envelope) -> Envelope {
    Envelope { body: Body::Synced(SyncReply::PageInTransit), ..*page }
}

impl World {
    /// The direction in which a message between two endpoints crosses the WAN, if it does.
    fn crossing(&self, from: usize, to: usize) -> Option<LinkId> {
        let id = (self.network.dc_of(from), self.network.dc_of(to));
        (from < self.nodes.len() && id.0 != id.1).then_some(id)
    }

    /// The link of limited bandwidth between two endpoints, if there is one.
    pub(super) fn link_between(&self, from: usize, to: usize) -> Option<LinkId> {
        self.crossing(from, to).filter(|_| !self.wan.links.is_empty())
    }

    /// Counts a frame if it crosses the WAN.
    pub(super) fn count_wan_bytes(&mut self, from: usize, to: usize, body: &Body, bytes: usize) {
        if self.crossing(from, to).is_some() {
            *self.wan.bytes.entry(body.name()).or_default() += bytes as u64;
        }
    }

    /// Queues a node's message on a link.
    pub(super) fn enqueue(&mut self, id: LinkId, from: usize, to: usize, envelope: &Envelope) {
        if envelope.body == Body::Synced(SyncReply::PageCancelled) {
            let page = (envelope.from, envelope.op);
            let is_cancelled = |Queued { envelope, .. }: &Queued| {
                envelope.body.is_page() && (envelope.to, envelope.op) == page
            };
            self.wan.link((id.1, id.0)).remove(is_cancelled);
        }
        let at = self.now();
        let bytes = self.encode(envelope, self.nodes[from].tick(at)).len();
        let (purpose, bytes_max) = self.wan.connection_for(&envelope.body);
        let expires_at = envelope.body.is_request().then(|| self.nodes[from].when(envelope.deadline));
        let queued = Queued {
            from,
            to,
            envelope: envelope.clone(),
            queued_at: at,
            expires_at,
            notice_at: at + NOTICE_US,
        };
        if self.wan.link(id).push((from, to, purpose), queued, bytes, bytes_max) {
            self.serve_link(id);
        } else if purpose == Purpose::Backlog {
            self.coverage.sometimes(Situation::BacklogFull);
        } else if envelope.body.is_request() {
            self.coverage.sometimes(Situation::LinkQueueFull);
            self.deliver(from, envelope.refusal(Refusal::Busy));
        }
    }

    /// Handles a [`Job::Link`].
    pub(super) fn wake_link(&mut self, id: LinkId) {
        self.wan.scheduled.retain(|scheduled| *scheduled != id);
        let at = self.now();
        if self.wan.link(id).remove(|queued| queued.expires_at.is_some_and(|deadline| deadline < at)) {
            self.coverage.sometimes(Situation::ExpiredInLinkQueue);
        }
        self.serve_link(id);
        self.announce_slow_pages(id);
    }

    /// Sends a packet if the link is free, and schedules the next.
    fn serve_link(&mut self, id: LinkId) {
        if self.wan.scheduled.contains(&id) {
            return;
        }
        let at = self.schedule.now();
        let link = self.wan.link(id);
        let sent = if link.free_at <= at { link.send_packet(at) } else { None };
        let free_at = link.free_at;
        if !link.is_idle() {
            self.wan.scheduled.push(id);
            self.schedule.at(free_at, Job::Link(id));
        }
        if let Some(Queued { from, to, envelope, queued_at, .. }) = sent {
            let arrives = self.propagate(from, to, &envelope, self.nodes[from].tick(at), free_at - at);
            if arrives && envelope.body.class() == TrafficClass::Backlog {
                self.note_backlog(to, free_at - queued_at);
            }
        }
    }

    fn announce_slow_pages(&mut self, id: LinkId) {
        let at = self.now();
        let is_due = |queued: &&mut Queued| queued.notice_at <= at && queued.envelope.body.is_page();
        let announce = |queued: &mut Queued| {
            queued.notice_at = at + NOTICE_US;
            (queued.from, queued.to, notice_of(&queued.envelope))
        };
        let notices: Vec<_> = self.wan.link(id).bulk_messages().filter(is_due).map(announce).collect();
        for (from, to, notice) in notices {
            self.enqueue(id, from, to, &notice);
        }
    }
}
