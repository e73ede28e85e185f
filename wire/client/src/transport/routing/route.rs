//! Orders the nodes that an operation tries. Healthy nodes come first; among them the preferred data centre,
//! and within it the key's replicas. Performs no I/O.
//!
//! A local consistency level refers to the coordinator's data centre, so a client that alternated between
//! data centres could miss its own writes. A node whose reply to a cancelled request was overdue therefore
//! comes last only within its data centre.
//!
//! Nodes of equal rank are used in [rotation](super::rotation); for gets, only those with similar
//! latency, and for puts only the [nearest](crate::transport::distance). The replica that mints a put follows
//! from its request ID, so that a retry reaches the replica that knows the write. A put therefore picks a
//! request ID that maps to the current replica in the rotation. Distance affects only that choice.

use crate::transport::distance::PutCost;
use crate::transport::peer::{OpKind, Peer};
use crate::transport::routing::rotation::RotationRun;
use crate::transport::routing::view::View;
use anser_model::ring::DcName;
use anser_model::{Key, KeyspaceName, NodeId, PartitionId, RequestId, minter_rank, proposer_rank};
use anser_proto::quorum::majority::majority_dc;
use fastrand::Rng;
use std::sync::Arc;

/// Other nodes fill the candidates of an operation up to this number. No replica is left out, or its site
/// might seem to have failed.
const CANDIDATES_MAX: usize = 8;
/// Most request IDs tried for one put. With three replicas, one in three maps to the wanted replica.
pub(crate) const REQUEST_IDS_MAX: u64 = 32;
/// A replica counts as slow if its latency exceeds the fastest one's times this many halves, plus
/// [`SLOWER_US`].
const SLOWER_HALVES: u64 = 3;
/// Between nearby nodes, spreading the load matters more than a small difference in latency.
const SLOWER_US: u64 = 1000;
/// One get in this many tries a slow replica, to detect its recovery.
const TRIAL_ONE_IN: u32 = 1024;
/// One put in this many ignores the distances, so that the far replicas are still measured.
const PUT_TRIAL_ONE_IN: u32 = 128;

/// A view, and the data centre whose nodes come first.
#[derive(Clone, Copy)]
pub(crate) struct SiteView<'a> {
    pub view: &'a View,
    preferred: Option<&'a DcName>,
}

impl<'a> SiteView<'a> {
    /// Prefers the given data centre, or else home.
    pub fn new(view: &'a View, preferred: Option<&'a DcName>) -> SiteView<'a> {
        SiteView { view, preferred }
    }

    pub fn is_preferred(&self, node: &NodeId) -> bool {
        match self.preferred {
            Some(dc) => self.view.record.entry(node).is_some_and(|entry| entry.dc == *dc),
            None => self.view.is_home(node),
        }
    }
}

/// The properties of a node that determine its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Candidate {
    node: NodeId,
    /// Whether the node is in the preferred data centre.
    home: bool,
    replica: bool,
    failures: u32,
    is_overdue: bool,
    /// Whether the node is overloaded.
    is_paused: bool,
    latency_us: u64,
    put_cost: PutCost,
}

/// Returns a put's request ID, one of the [`REQUEST_IDS_MAX`] that start at `first`, and its candidates, best
/// first.
pub(crate) fn put_order(
    site: SiteView<'_>,
    keyspace: &KeyspaceName,
    key: &Key,
    run: RotationRun,
    first: RequestId,
    random: &mut Rng,
) -> (RequestId, Vec<Arc<Peer>>) {
    let mut candidates = candidates(site, replicas(site.view, keyspace, key), run);
    let is_trial = random.u32(..PUT_TRIAL_ONE_IN) == 0;
    let rid = order_puts(&mut candidates, run, first, is_trial);
    (rid, peers(site.view, &candidates))
}

/// One of the [`REQUEST_IDS_MAX`] request IDs that start at `first`, whose put `node` would mint itself.
pub(crate) fn id_minted_by(
    node: NodeId,
    site: SiteView<'_>,
    keyspace: &KeyspaceName,
    key: &Key,
    first: RequestId,
) -> Option<RequestId> {
    let candidates = candidates(site, replicas(site.view, keyspace, key), RotationRun(0));
    find_id(&candidates, candidates.iter().find(|candidate| candidate.node == node)?, first)
}

/// The candidates of a request in a linearizable keyspace, best first. Within a rank they are in the order in
/// which nodes prefer them as the key's proposer, so that the request need not be forwarded.
pub(crate) fn proposer_order(
    site: SiteView<'_>,
    keyspace: &KeyspaceName,
    key: &Key,
    run: RotationRun,
) -> Vec<Arc<Peer>> {
    let mut candidates = candidates(site, replicas(site.view, keyspace, key), run);
    let proposer_rank = proposer_rank(key);
    let dc_of = |node: NodeId| site.view.record.entry(&node).map(|entry| &entry.dc);
    let dcs: Vec<&DcName> = replicas(site.view, keyspace, key).filter_map(dc_of).collect();
    let majority = majority_dc(&dcs);
    let is_minority = |node| majority.is_some() && dc_of(node) != majority;
    // Another node would only forward the request to the overloaded proposer.
    candidates.iter_mut().for_each(|candidate| candidate.is_paused = false);
    candidates.sort_unstable_by_key(|candidate| {
        (candidate.rank(), is_minority(candidate.node), proposer_rank(&candidate.node))
    });
    peers(site.view, &candidates)
}

/// Returns a get's candidates, best first. Occasionally a slow replica comes first, as a
/// [`OpKind::Trial`].
pub(crate) fn get_order(
    site: SiteView<'_>,
    keyspace: &KeyspaceName,
    key: &Key,
    run: RotationRun,
    random: &mut Rng,
) -> (OpKind, Vec<Arc<Peer>>) {
    let mut candidates = candidates(site, replicas(site.view, keyspace, key), run);
    order_gets(&mut candidates, run);
    let is_trial = random.u32(..TRIAL_ONE_IN) == 0 && promote_slow_candidate(&mut candidates, random);
    (if is_trial { OpKind::Trial } else { OpKind::Read }, peers(site.view, &candidates))
}

/// A scan page's candidates, best first. Pages with the same `turn` start at the same replica.
pub(crate) fn scan_order(
    site: SiteView<'_>,
    keyspace: &KeyspaceName,
    partition: PartitionId,
    turn: usize,
) -> Vec<Arc<Peer>> {
    let record = &site.view.record;
    let replica_set =
        record.keyspace(keyspace).map(|keyspace| record.placement.replicas(&keyspace.replicas, partition));
    let mut candidates =
        candidates(site, replica_set.into_iter().flatten().map(|member| member.node), RotationRun(turn));
    order_gets(&mut candidates, RotationRun(turn));
    peers(site.view, &candidates)
}

/// The candidates for a request that any node can answer.
pub(crate) fn any_order(view: &View, random: &mut Rng) -> Vec<Arc<Peer>> {
    let run = RotationRun(random.usize(..));
    let mut candidates = candidates(SiteView::new(view, None), view.peers.iter().map(|peer| peer.node), run);
    order_gets(&mut candidates, run);
    candidates.truncate(CANDIDATES_MAX);
    peers(view, &candidates)
}

/// The replicas that serve reads of the key. Empty if the view lacks the keyspace, which the nodes may
/// already know.
fn replicas(view: &View, keyspace: &KeyspaceName, key: &Key) -> impl Iterator<Item = NodeId> {
    let record = &view.record;
    let replica_set = record
        .keyspace(keyspace)
        .map(|keyspace| record.placement.replicas(&keyspace.replicas, record.partition_of(keyspace.id, key)));
    replica_set.into_iter().flatten().map(|member| member.node)
}

/// The replicas, followed by other nodes that can coordinate if no replica is reachable. Includes a healthy
/// node of the preferred data centre if there is one, since the view may omit replicas while they move.
fn candidates(
    site: SiteView<'_>,
    replicas: impl Iterator<Item = NodeId>,
    run: RotationRun,
) -> Vec<Candidate> {
    let view = site.view;
    let candidate = |peer: &Arc<Peer>, replica| Candidate {
        node: peer.node,
        home: site.is_preferred(&peer.node),
        replica,
        failures: peer.failures(),
        is_overdue: peer.is_overdue(),
        is_paused: peer.is_paused(),
        latency_us: u64::try_from(peer.latency(OpKind::Read).as_micros()).unwrap_or(u64::MAX),
        put_cost: peer.put_cost(),
    };
    let mut all = Vec::with_capacity(view.peers.len().min(CANDIDATES_MAX));
    all.extend(replicas.filter_map(|node| view.peer(&node)).map(|peer| candidate(peer, true)));
    let (last, first) = view.peers.split_at(run.mixed().choose(view.peers.len()));
    for peer in first.iter().chain(last) {
        if all.len() >= view.peers.len().min(CANDIDATES_MAX) {
            break;
        }
        if all.iter().all(|known| known.node != peer.node) {
            all.push(candidate(peer, false));
        }
    }
    if !all.iter().any(|known| known.home && known.failures == 0 && !known.is_overdue) {
        let is_new = |peer: &Peer| all.iter().all(|known| known.node != peer.node);
        let rotation = first.iter().chain(last);
        let home = rotation
            .filter(|peer| peer.failures() == 0 && site.is_preferred(&peer.node) && is_new(peer))
            .min_by_key(|peer| peer.is_overdue());
        all.extend(home.map(|peer| candidate(peer, false)));
    }
    all
}

impl Candidate {
    /// The sort key; lower is tried sooner.
    fn rank(&self) -> u8 {
        // The most serious comes first. One number compares much faster than a tuple.
        let drawbacks = [self.failures > 0, !self.home, self.is_overdue, !self.replica, self.is_paused];
        drawbacks.into_iter().fold(0, |rank, drawback| rank << 1 | u8::from(drawback))
    }
}

/// Sorts by `rank`, and rotates each group of equals by `run`. Groups are first sorted by node ID, because
/// every key lists its replicas in a different order.
fn sort_and_rotate<R: Ord>(candidates: &mut [Candidate], run: RotationRun, rank: impl Fn(&Candidate) -> R) {
    candidates.sort_unstable_by_key(|candidate| (rank(candidate), candidate.node));
    for equals in candidates.chunk_by_mut(|a, b| rank(a) == rank(b)) {
        equals.rotate_left(run.choose(equals.len()));
    }
}

/// Picks a request ID that the current replica in the rotation would mint, or else `first`. Sorts the
/// candidates by rank, and then by that ID's minting order. Only a trial rotates over far replicas too.
fn order_puts(candidates: &mut [Candidate], run: RotationRun, first: RequestId, is_trial: bool) -> RequestId {
    let nearest =
        candidates.iter().min_by_key(|candidate| (candidate.rank(), candidate.put_cost.distance_us));
    let Some(nearest) = nearest.map(|candidate| candidate.put_cost) else { return first };
    let is_far = |candidate: &Candidate| !is_trial && nearest.is_preferred_to(&candidate.put_cost);
    sort_and_rotate(candidates, run, |candidate| (candidate.rank(), is_far(candidate)));
    let Some(wanted) = candidates.first().filter(|best| best.replica) else { return first };
    let rid = find_id(candidates, wanted, first).unwrap_or(first);
    let minter_rank = minter_rank(rid);
    candidates.sort_unstable_by_key(|candidate| (candidate.rank(), minter_rank(&candidate.node)));
    rid
}

/// A reserved request ID that `wanted` would mint, if there is one.
fn find_id(candidates: &[Candidate], wanted: &Candidate, first: RequestId) -> Option<RequestId> {
    // A coordinator prefers the replicas in its own data centre, including those that only this client
    // considers failed.
    let near =
        candidates.iter().filter(|other| other.replica && other.home == wanted.home).map(|other| other.node);
    let suits = |rid: &RequestId| near.clone().min_by_key(minter_rank(*rid)) == Some(wanted.node);
    (0..REQUEST_IDS_MAX).map(|nth| RequestId { seq: first.seq + nth, ..first }).find(suits)
}

/// The latency above which a candidate is slow, compared with the fastest one of the best rank.
fn slow_from_us(candidates: &[Candidate]) -> u64 {
    let best = candidates.iter().map(|candidate| (candidate.rank(), candidate.latency_us)).min();
    let (_, fastest_us) = best.unwrap_or_default();
    (fastest_us / 2).saturating_mul(SLOWER_HALVES).saturating_add(SLOWER_US)
}

/// Sorts by rank, with slow candidates last within their rank.
fn order_gets(candidates: &mut [Candidate], run: RotationRun) {
    let bound_us = slow_from_us(candidates);
    let slow = |candidate: &Candidate| if candidate.latency_us > bound_us { candidate.latency_us } else { 0 };
    sort_and_rotate(candidates, run, |candidate| (candidate.rank(), slow(candidate)));
}

/// Moves to the front a random candidate that is avoided only for being slow. Returns whether there was one.
fn promote_slow_candidate(ordered: &mut [Candidate], random: &mut Rng) -> bool {
    let best = ordered.first().map(Candidate::rank);
    let bound_us = slow_from_us(ordered);
    let equals = ordered.iter().take_while(|candidate| Some(candidate.rank()) == best);
    let fast = equals.clone().filter(|candidate| candidate.latency_us <= bound_us).count();
    let through = random.choice(fast..equals.count()).and_then(|slow| ordered.get_mut(..=slow));
    through.map(|through| through.rotate_right(1)).is_some()
}

fn peers(view: &View, candidates: &[Candidate]) -> Vec<Arc<Peer>> {
    candidates.iter().filter_map(|candidate| view.peer(&candidate.node)).cloned().collect()
}

#[cfg(test)]
mod tests;
