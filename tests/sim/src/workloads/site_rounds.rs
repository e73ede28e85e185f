//! The background work of clients that choose their site: probes of silent nodes, and queries of the home
//! nodes. The first client of each data centre, whose number is that of the data centre, sends them.

use super::sites::note_change;
use crate::clients::SharedClient;
use crate::cluster::Cluster;
use crate::faults::Faults;
use crate::job::Job;
use crate::transport;
use anser_model::RingVersion;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::retry::Attempt;
use anser_proto::drivers::site::QUERY_INTERVAL;
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};
use std::time::Duration;

/// Marks the requests of a round.
pub(super) const GENERATION: u32 = super::sampling::GENERATION - 1;
/// Rounds are this many times as frequent as the SDK's, since the faults are short.
const SPEEDUP: u32 = 2;

/// Gives the clients of each data centre their shared state, and starts their rounds.
pub(crate) fn start(cluster: &mut Cluster) {
    for dc in 0..cluster.profile.dcs.min(cluster.clients.len()) {
        let n =
            (0..cluster.nodes.len()).find(|n| cluster.network.dc_of(*n) == dc).expect("a node in each site");
        cluster.sites.push(SharedClient::new(cluster.nodes[n].entry.dc.clone()));
        cluster.schedule.after(0, Job::SiteRound(dc));
    }
}

/// Sends the requests of a round, and schedules the next one.
pub(crate) fn run(cluster: &mut Cluster, faults: &mut Faults, dc: usize) {
    if cluster.clients[dc].stopping {
        return;
    }
    let at = cluster.now();
    let interval_us = super::micros(QUERY_INTERVAL / SPEEDUP);
    cluster.schedule.after(interval_us, Job::SiteRound(dc));
    let home_nodes: Vec<usize> =
        (0..cluster.nodes.len()).filter(|n| cluster.network.dc_of(*n) == dc).collect();
    let shared = &mut cluster.sites[dc];
    let mut requests = Vec::new();
    for n in &shared.silent {
        requests.push((*n, Role::Membership, 0, ClientRequest::DescribeModes));
    }
    shared.queries.clear();
    for (name, site) in &shared.keyspaces {
        let Some(mut query) = site.choice.query(name, &cluster.oracle.newest, Duration::from_micros(at))
        else {
            continue;
        };
        shared.last_seq += 1;
        // The clients of the second data centre ask only one node, like those that list no other.
        query.request.is_for_site = dc == 1;
        let asked = if query.request.is_for_site { 1 } else { home_nodes.len() };
        for n in home_nodes.iter().take(asked) {
            let request = ClientRequest::CatchUp(Box::new(query.request.clone()));
            requests.push((*n, Role::Syncer, shared.last_seq, request));
        }
        shared.queries.insert(shared.last_seq, (query, Vec::new()));
    }
    for (n, role, seq, request) in requests {
        let node = cluster.nodes[n].id();
        let envelope = Envelope {
            from: Address { node, role: Role::Session, slot: dc as u32 },
            to: Address { node, role, slot: 0 },
            op: OpId { generation: GENERATION, seq },
            ring_version: RingVersion(0),
            deadline: Tick(at + interval_us),
            body: Body::Client(request),
        };
        transport::propagate(cluster, faults, cluster.nodes.len() + dc, n, &envelope, Tick(at), 0);
    }
}

/// Records that node `from` has replied to any request of a client.
pub(super) fn note_reply(cluster: &mut Cluster, c: usize, from: usize) {
    let dc = cluster.client(c).dc;
    if let Some(shared) = cluster.sites.get_mut(dc) {
        shared.silent.remove(&from);
    }
}

/// Handles the reply of node `from` in a round.
pub(super) fn receive(cluster: &mut Cluster, dc: usize, from: usize, reply: Envelope) {
    let now = Duration::from_micros(cluster.now());
    let SharedClient { home, keyspaces, queries, .. } = &mut cluster.sites[dc];
    let Some((query, nodes)) = queries.get_mut(&reply.op.seq) else { return };
    if Attempt::of_reply(reply.body).0 != Attempt::Done(Outcome::CaughtUp(true)) {
        return;
    }
    nodes.push(cluster.nodes[from].id());
    if query.is_confirmed_by(nodes, home, &cluster.oracle.newest) {
        let site = keyspaces.get_mut(&query.request.keyspace).expect("a registered keyspace");
        site.choice.on_confirmed(query, now);
        note_change(site, home, &mut cluster.recorder);
    }
}
