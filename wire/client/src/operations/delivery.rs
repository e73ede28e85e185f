//! The kinds of request that the client sends, each with its retry rules and its order of nodes.

use crate::transport::peer::{OpKind, Peer};
use crate::transport::routing::rotation::RotationRun;
use crate::transport::routing::route;
use crate::transport::shared::ClientCore;
use anser_model::{Key, KeyspaceName, PartitionId, RequestId};
use anser_proto::overload::THROTTLED_LATENCY;
use anser_proto::retry::{RetryKind, RetryRoute};
use fastrand::Rng;
use std::sync::Arc;
use std::time::Duration;

/// The properties of a request that its attempts depend on.
pub(crate) struct Delivery<'a> {
    pub subject: Subject<'a>,
    pub bytes: usize,
    pub timeout: Duration,
}

/// The kind of a request, and the data that it addresses.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    /// A get, in a keyspace of either mode.
    Get(&'a KeyspaceName, &'a Key),
    /// A put or delete in an available keyspace.
    Put(&'a KeyspaceName, &'a Key),
    /// Commands that only read, in an available keyspace.
    Query(&'a KeyspaceName, &'a Key),
    /// Commands that write, in an available keyspace.
    Update(&'a KeyspaceName, &'a Key),
    /// A put, a delete, commands or a step of a transaction in a linearizable keyspace.
    Linearizable { keyspace: &'a KeyspaceName, key: &'a Key, is_write: bool },
    /// A scan page. The pages of a segment go to one coordinator, whose replicas have read ahead.
    Page { keyspace: &'a KeyspaceName, partition: PartitionId, segment: usize, is_prefetch: bool },
    /// A page of a range in this group, from any node unless one is given.
    Range { keyspace: &'a KeyspaceName, group: &'a Key, is_foreground: bool, node: Option<&'a Arc<Peer>> },
    /// A watch's request for a ticket, when it has none.
    Ticket(&'a KeyspaceName, &'a Key),
    /// The cut of a snapshot, or the renewal or release of its pins, through any coordinator.
    Snapshot,
    /// The cluster's status, from the membership actor of one of these nodes.
    Status(&'a [Arc<Peer>]),
}

/// The nodes to try in one pass.
pub(super) struct Candidates {
    /// Best first.
    pub peers: Vec<Arc<Peer>>,
    /// Selects the latency estimate and the throttle; `None` if the request has neither.
    pub measure: Option<OpKind>,
    pub route: RetryRoute,
}

impl Subject<'_> {
    pub(super) fn kind(self) -> RetryKind {
        match self {
            Subject::Get(..) | Subject::Query(..) | Subject::Status(_) => RetryKind::Read,
            Subject::Range { is_foreground: true, .. } | Subject::Ticket(..) => RetryKind::Read,
            Subject::Range { is_foreground: false, .. } | Subject::Snapshot => RetryKind::Page,
            Subject::Put(..) => RetryKind::Put,
            Subject::Update(..) => RetryKind::Update,
            Subject::Linearizable { .. } => RetryKind::Linearizable,
            Subject::Page { is_prefetch: false, .. } => RetryKind::Page,
            Subject::Page { is_prefetch: true, .. } => RetryKind::Prefetch,
        }
    }

    /// The number of request IDs to reserve; 0 if the request carries neither an ID nor a timestamp.
    pub(super) fn request_ids(self) -> u64 {
        match self {
            Subject::Get(..)
            | Subject::Page { .. }
            | Subject::Range { .. }
            | Subject::Ticket(..)
            | Subject::Snapshot
            | Subject::Status(_) => 0,
            Subject::Query(..) | Subject::Update(..) | Subject::Linearizable { .. } => 1,
            Subject::Put(..) => route::REQUEST_IDS_MAX,
        }
    }

    /// Orders the nodes. A put also advances `rid` to the reserved ID that maps to the first of them.
    pub(super) fn candidates(self, shared: &ClientCore, rid: &mut RequestId, random: &mut Rng) -> Candidates {
        let view = shared.view();
        let run = || shared.rotation.next_run();
        let (measure, peers) = match self {
            Subject::Get(keyspace, key) | Subject::Query(keyspace, key) => {
                let (kind, peers) = route::get_order(&view, keyspace, key, run(), random);
                (Some(kind), peers)
            }
            Subject::Put(keyspace, key) => {
                let (chosen, peers) = route::put_order(&view, keyspace, key, run(), *rid);
                *rid = chosen;
                (Some(OpKind::Write), peers)
            }
            // Executors rank like proposers.
            Subject::Update(keyspace, key) | Subject::Linearizable { keyspace, key, is_write: true } => {
                (Some(OpKind::Write), route::proposer_order(&view, keyspace, key, run()))
            }
            Subject::Linearizable { keyspace, key, is_write: false } => {
                (Some(OpKind::Read), route::proposer_order(&view, keyspace, key, run()))
            }
            Subject::Page { keyspace, partition, segment, .. } => {
                (None, route::scan_order(&view, keyspace, partition, segment))
            }
            Subject::Range { node: Some(peer), .. } => (None, vec![Arc::clone(peer)]),
            Subject::Range { keyspace, group, .. } => {
                (None, route::get_order(&view, keyspace, group, run(), random).1)
            }
            // A watch stays with its node, so watches are spread at random.
            Subject::Ticket(keyspace, key) => {
                (None, route::get_order(&view, keyspace, key, RotationRun(random.usize(..)), random).1)
            }
            Subject::Snapshot => (None, route::any_order(&view, random)),
            Subject::Status(peers) => (None, peers.to_vec()),
        };
        let latency = peers.first().zip(measure).map(|(peer, kind)| self.expected_latency(peer, kind));
        let route = RetryRoute { candidates: peers.len(), latency: latency.unwrap_or_default() };
        Candidates { peers, measure, route }
    }

    /// The latency to which the timeouts of attempts adapt; zero for the default timeouts.
    fn expected_latency(self, peer: &Peer, kind: OpKind) -> Duration {
        match self {
            Subject::Get(..) | Subject::Put(..) if peer.throttle(kind).is_in_force() => {
                peer.latency(kind).max(THROTTLED_LATENCY)
            }
            Subject::Get(..) | Subject::Put(..) | Subject::Linearizable { .. } => peer.latency(kind),
            _ => Duration::ZERO,
        }
    }
}
