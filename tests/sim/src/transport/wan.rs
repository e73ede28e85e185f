//! Traffic between data centres: counts its bytes, and sends it over links of limited bandwidth.
//!
//! A sender behaves like the real transport. A full queue refuses requests as busy, and drops replies and
//! asynchronous writes. An expired request is not sent, a slow page is announced and can be cancelled, and a
//! crash empties the node's queues. Deliberately absent: compression; keeping a backlog while the link is
//! cut; and clients, whose messages see only the latency.

use super::{NOTICE_US, backlog, deliver, notice_of, propagate};
use crate::cluster::Cluster;
use crate::faults::Faults;
use crate::job::Job;
use crate::network::link::Purpose;
use crate::network::wan::{LinkId, Queued};
use crate::recorder::Situation;
use anser_proto::quorum::sync::SyncReply;
use anser_proto::{Body, Envelope, Refusal, TrafficClass};

/// The direction in which a message between two endpoints crosses the WAN, if it does.
fn crossing(cluster: &Cluster, from: usize, to: usize) -> Option<LinkId> {
    let id = (cluster.network.dc_of(from), cluster.network.dc_of(to));
    (from < cluster.nodes.len() && id.0 != id.1).then_some(id)
}

/// The link of limited bandwidth between two endpoints, if there is one.
pub(super) fn link_between(cluster: &Cluster, from: usize, to: usize) -> Option<LinkId> {
    if cluster.profile.has_links { crossing(cluster, from, to) } else { None }
}

/// Counts a frame if it crosses the WAN.
pub(super) fn count_wan_bytes(cluster: &mut Cluster, from: usize, to: usize, body: &Body, bytes: usize) {
    if crossing(cluster, from, to).is_some() {
        *cluster.wan.bytes.entry(body.name()).or_default() += bytes as u64;
    }
}

/// Queues a node's message on a link.
pub(super) fn enqueue(
    cluster: &mut Cluster,
    faults: &mut Faults,
    id: LinkId,
    from: usize,
    to: usize,
    envelope: &Envelope,
) {
    if envelope.body == Body::Synced(SyncReply::PageCancelled) {
        let page = (envelope.from, envelope.op);
        let is_cancelled =
            |Queued { envelope, .. }: &Queued| envelope.body.is_page() && (envelope.to, envelope.op) == page;
        cluster.wan.link((id.1, id.0)).remove(is_cancelled);
    }
    let at = cluster.now();
    let bytes = cluster.network.encode(envelope, cluster.nodes[from].tick(at)).len();
    let (purpose, bytes_max) = cluster.wan.connection_for(&envelope.body);
    let expires_at = envelope.body.is_request().then(|| cluster.nodes[from].when(envelope.deadline));
    let queued =
        Queued { from, to, envelope: envelope.clone(), queued_at: at, expires_at, notice_at: at + NOTICE_US };
    if cluster.wan.link(id).push((from, to, purpose), queued, bytes, bytes_max) {
        serve_link(cluster, faults, id);
    } else if purpose == Purpose::Backlog {
        cluster.recorder.sometimes(Situation::BacklogFull);
    } else if envelope.body.is_request() {
        cluster.recorder.sometimes(Situation::LinkQueueFull);
        deliver(cluster, faults, from, envelope.refusal(Refusal::Busy));
    }
}

/// Handles a [`Job::Link`].
pub(crate) fn wake_link(cluster: &mut Cluster, faults: &mut Faults, id: LinkId) {
    cluster.wan.scheduled.retain(|scheduled| *scheduled != id);
    let at = cluster.now();
    if cluster.wan.link(id).remove(|queued| queued.expires_at.is_some_and(|deadline| deadline < at)) {
        cluster.recorder.sometimes(Situation::ExpiredInLinkQueue);
    }
    serve_link(cluster, faults, id);
    announce_slow_pages(cluster, faults, id);
}

/// Sends a packet if the link is free, and schedules the next.
fn serve_link(cluster: &mut Cluster, faults: &mut Faults, id: LinkId) {
    if cluster.wan.scheduled.contains(&id) {
        return;
    }
    let at = cluster.now();
    let link = cluster.wan.link(id);
    let sent = if link.free_at <= at { link.send_packet(at) } else { None };
    let free_at = link.free_at;
    if !link.is_idle() {
        cluster.wan.scheduled.push(id);
        cluster.schedule.at(free_at, Job::Link(id));
    }
    if let Some(Queued { from, to, envelope, queued_at, .. }) = sent {
        let arrives =
            propagate(cluster, faults, from, to, &envelope, cluster.nodes[from].tick(at), free_at - at);
        if arrives && envelope.body.class() == TrafficClass::Backlog {
            backlog::note_backlog(cluster, to, free_at - queued_at);
        }
    }
}

fn announce_slow_pages(cluster: &mut Cluster, faults: &mut Faults, id: LinkId) {
    let at = cluster.now();
    let is_due = |queued: &&mut Queued| queued.notice_at <= at && queued.envelope.body.is_page();
    let announce = |queued: &mut Queued| {
        queued.notice_at = at + NOTICE_US;
        (queued.from, queued.to, notice_of(&queued.envelope))
    };
    let notices: Vec<_> = cluster.wan.link(id).bulk_messages().filter(is_due).map(announce).collect();
    for (from, to, notice) in notices {
        enqueue(cluster, faults, id, from, to, &notice);
    }
}
