//! Runs the gets, puts and deletes through the SDK's choice of a site, and tracks the writes that each read
//! must reflect. In other profiles, no operation has a site, and these functions do nothing.

use crate::clients::{Awaited, DeliveryPlan, KeyspaceSite, SharedClient, SiteOperation, Workload};
use crate::cluster::Cluster;
use crate::recorder::{Recorder, Situation};
use anser_model::Level;
use anser_model::ring::{DcName, Durability};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::retry::{Attempt, OpError, RetryKind};
use anser_proto::drivers::site::{
    Acknowledgement, COPY_TIMEOUT, NodeHealth, SiteCandidate, SiteChange, SitePolicy, SiteRequest, SiteUse,
    is_local,
};
use anser_proto::quorum::catch_up::CopyRequest;
use std::time::Duration;

/// The number of a key's latest writes that a read is checked against.
const OWN_WRITES_MAX: usize = 8;

/// Registers a client's new operation. Returns the time for which it is held, if it is.
pub(super) fn begin(cluster: &mut Cluster, c: usize) -> Option<Duration> {
    let now = Duration::from_micros(cluster.now());
    let client = cluster.clients.get_mut(c)?;
    let shared = cluster.sites.get_mut(client.dc)?;
    let current = client.current.as_ref().filter(|current| !current.intent.must_succeed)?;
    let usage = match (is_local(current.level), current.write) {
        (true, None) => SiteUse::LocalRead,
        (true, Some(_)) => SiteUse::LocalWrite,
        (false, Some(_)) => SiteUse::GlobalWrite,
        (false, None) => return None,
    };
    let slot = current.intent.slot;
    let site = shared.keyspaces.entry(cluster.oracle.slots[slot].keyspace_name.clone()).or_default();
    let hold = site.choice.hold(now).min(Duration::from_micros(current.intent.timeout_us / 2));
    client.site = Some(SiteOperation {
        slot,
        request: SiteRequest::new(usage),
        candidate: 0,
        node: 0,
        failovers: site.failovers,
        own_writes: site.own_writes.get(&slot).cloned().unwrap_or_default(),
        is_guaranteed: false,
        write: None,
        copy_to: None,
    });
    order_candidates(cluster, c);
    (usage == SiteUse::LocalWrite && !hold.is_zero()).then_some(hold)
}

/// Moves the silent nodes to the end of new candidates. A global write also prefers home. The others stay in
/// any order, so that only the choice keeps them in the serving site.
pub(super) fn order_candidates(cluster: &mut Cluster, c: usize) {
    let Some(client) = cluster.clients.get_mut(c) else { return };
    let (Some(operation), Some(delivery)) = (&mut client.site, &mut client.delivery) else { return };
    let shared = &cluster.sites[client.dc];
    let is_global = operation.request.usage() == SiteUse::GlobalWrite;
    let nodes = &cluster.nodes;
    let rank = |n: &usize| (shared.silent.contains(n), is_global && nodes[*n].entry.dc != shared.home);
    delivery.plan.candidates.sort_by_key(rank);
    operation.request.reroute();
}

/// The candidate of the next attempt, unless the request driver chooses it.
pub(super) fn pick(cluster: &mut Cluster, c: usize) -> Option<usize> {
    let client = cluster.clients.get_mut(c)?;
    let operation = client.site.as_mut().filter(|operation| operation.copy_to.is_none())?;
    let order = &client.delivery.as_ref()?.plan.candidates;
    let SharedClient { home, keyspaces, silent, .. } = &mut cluster.sites[client.dc];
    let slot = &cluster.oracle.slots[operation.slot];
    let mut candidates = Vec::new();
    for n in order {
        let site = &cluster.nodes[*n].entry.dc;
        let has_replicas = slot.sites.iter().any(|replica| replica.dc == *site);
        let health = if silent.contains(n) { NodeHealth::Silent } else { NodeHealth::Up };
        candidates.push(SiteCandidate { site, has_replicas, health });
    }
    let choice = &mut keyspaces.get_mut(&slot.keyspace_name)?.choice;
    let picked = choice.pick(&mut operation.request, SitePolicy { home, may_fail_over: true }, &candidates);
    operation.candidate = picked.expect("every member is a candidate");
    operation.node = order[operation.candidate];
    picked
}

/// Records the result of an attempt.
pub(super) fn record(cluster: &mut Cluster, c: usize, attempt: &Attempt) {
    let Some(client) = cluster.clients.get_mut(c) else { return };
    let (Some(operation), Some(delivery)) = (&mut client.site, &client.delivery) else { return };
    if let Awaited::Reply { node, .. } = delivery.awaited
        && [Attempt::NotSent, Attempt::TIMED_OUT].contains(attempt)
    {
        cluster.sites[client.dc].silent.insert(node);
    }
    operation.request.record(operation.candidate, attempt);
}

/// Handles the result of an operation or of its copy. Returns the copy that must follow.
pub(super) fn on_result(
    cluster: &mut Cluster,
    c: usize,
    result: &Result<Outcome, OpError>,
) -> Option<DeliveryPlan> {
    let now = Duration::from_micros(cluster.now());
    let client = cluster.clients.get_mut(c)?;
    let operation = client.site.as_mut()?;
    let SharedClient { home, keyspaces, silent, .. } = &mut cluster.sites[client.dc];
    let name = &cluster.oracle.slots[operation.slot].keyspace_name;
    let site = keyspaces.get_mut(name)?;
    if let Some(to) = operation.copy_to.take() {
        cluster.recorder.sometimes(if result.is_ok() {
            Situation::WriteCopied
        } else {
            Situation::CopyFailed
        });
        site.choice.on_copy_ended(result.is_ok() && to == *home, now);
        return None;
    }
    let (level, fallbacks) = match result {
        Ok(Outcome::Put(put)) => (put.receipt.level, put.receipt.fallbacks),
        Ok(Outcome::Get(get)) => (get.receipt.level, get.receipt.fallbacks),
        _ => return None,
    };
    let nodes = &cluster.nodes;
    let ack = Acknowledgement {
        site: &nodes[operation.node].entry.dc,
        level: Some(level),
        is_sloppy: fallbacks > 0,
    };
    operation.copy_to = site.choice.on_success(&operation.request, home, ack, now);
    note_change(site, home, &mut cluster.recorder);

    operation.write = client.current.as_ref()?.write;
    let mut has_lost_site = operation.failovers != site.failovers || operation.request.is_leaving();
    // A write that the new serving site has acknowledged must stay readable, even if it began earlier.
    if operation.write.is_some() && ack.site == site.choice.remote_site().unwrap_or(home) {
        operation.failovers = site.failovers;
        has_lost_site = false;
    }
    let is_durable = cluster.oracle.newest.keyspace(name)?.durability == Durability::Fsync;
    operation.is_guaranteed = level == Level::LocalQuorum && fallbacks == 0 && is_durable && !has_lost_site;

    let to = operation.copy_to.as_ref()?;
    let mut candidates: Vec<usize> = (0..nodes.len()).filter(|n| nodes[*n].entry.dc == *to).collect();
    client.rng.shuffle(&mut candidates);
    candidates.sort_by_key(|n| silent.contains(n));
    let timeout_us = super::micros(COPY_TIMEOUT);
    Some(DeliveryPlan {
        workload: Workload::CopyKey,
        kind: RetryKind::Read,
        bytes: 0,
        timeout_us,
        candidates,
        delay_us: 0,
    })
}

/// The request of a copy's next attempt.
pub(super) fn copy_request(cluster: &Cluster, c: usize) -> ClientRequest {
    let operation = cluster.clients[c].site.as_ref().expect("a write in flight");
    let slot = &cluster.oracle.slots[operation.slot];
    let from = cluster.nodes[operation.node].entry.dc.clone();
    ClientRequest::CopyKey(Box::new(CopyRequest {
        keyspace: slot.keyspace_name.clone(),
        key: slot.key.clone(),
        from,
    }))
}

/// Ends an operation. Only now would the application learn its result.
pub(super) fn end(cluster: &mut Cluster, c: usize) {
    let Some(client) = cluster.clients.get_mut(c) else { return };
    let Some(mut operation) = client.site.take() else { return };
    let SharedClient { home, keyspaces, .. } = &mut cluster.sites[client.dc];
    let name = &cluster.oracle.slots[operation.slot].keyspace_name;
    let site = keyspaces.get_mut(name).expect("a registered keyspace");
    if operation.is_guaranteed && operation.failovers == site.failovers {
        let writes = site.own_writes.entry(operation.slot).or_default();
        writes.extend(operation.write);
        if writes.len() > OWN_WRITES_MAX {
            writes.remove(0);
        }
    }
    let was_returning = site.choice.is_returning();
    site.choice.end(&mut operation.request);
    cluster.recorder.sometimes_if(Situation::ReturnDrained, was_returning && !site.choice.is_returning());
    note_change(site, home, &mut cluster.recorder);
}

/// Records the transition that the last step of a choice has caused.
pub(super) fn note_change(site: &mut KeyspaceSite, home: &DcName, recorder: &mut Recorder) {
    let Some(change) = site.choice.take_change() else { return };
    recorder.log(|| format!("clients of {home}: {change:?}"));
    match change {
        SiteChange::FailedOver { from, .. } => {
            recorder.sometimes(if from == *home {
                Situation::FailedOver
            } else {
                Situation::ServingSiteFailed
            });
            site.failovers += 1;
            site.own_writes.clear();
        }
        SiteChange::Returning(_) => {}
        SiteChange::Returned(_) => recorder.sometimes(Situation::Returned),
    }
}
