//! The kinds of request that the client sends, each with its retry rules and its order of nodes.

use crate::options::ReplyKeeping;
use crate::transport::peer::{OpKind, Peer};
use crate::transport::routing::rotation::RotationRun;
use crate::transport::routing::route::{self, SiteView};
use crate::transport::routing::view::View;
use crate::transport::shared::ClientCore;
use anser_model::ring::DcName;
use anser_model::{Key, KeyspaceName, Level, PartitionId, RequestId};
use anser_proto::drivers::overload::THROTTLED_LATENCY;
use anser_proto::drivers::retry::{RetryKind, RetryRoute};
use anser_proto::drivers::site::{SiteUse, is_local};
use fastrand::Rng;
use std::sync::Arc;
use std::time::Duration;

/// The properties of a request that its attempts depend on.
pub(crate) struct Delivery<'a> {
    pub subject: Subject<'a>,
    pub bytes: usize,
    pub timeout: Duration,
}

/// The kind of a request, the data that it addresses, and its level unless that is the keyspace's default.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    /// A get, in a keyspace of either mode.
    Get(&'a KeyspaceName, &'a Key, Option<Level>),
    /// A put or delete in an available keyspace.
    Put(&'a KeyspaceName, &'a Key, Option<Level>),
    /// Commands that only read, in an available keyspace.
    Query(&'a KeyspaceName, &'a Key, Option<Level>),
    /// Commands that write, in an available keyspace.
    Update(&'a KeyspaceName, &'a Key, Option<Level>),
    /// A put, a delete, commands or a step of a transaction in a linearizable keyspace.
    Linearizable { keyspace: &'a KeyspaceName, key: &'a Key, is_write: bool, keeping: ReplyKeeping },
    /// A scan page. The pages of a segment go to one coordinator, whose replicas have read ahead.
    Page {
        keyspace: &'a KeyspaceName,
        partition: PartitionId,
        level: Option<Level>,
        segment: usize,
        is_prefetch: bool,
    },
    /// A page of a range in this group, from any node unless one is given.
    Range {
        keyspace: &'a KeyspaceName,
        group: &'a Key,
        level: Option<Level>,
        is_foreground: bool,
        node: Option<&'a Arc<Peer>>,
    },
    /// A watch's request for a ticket, when it has none.
    Ticket(&'a KeyspaceName, &'a Key, Option<Level>),
    /// The copy of a key to the site `to`, through a node of that site.
    CopyKey { keyspace: &'a KeyspaceName, key: &'a Key, to: &'a DcName },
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

impl<'a> Subject<'a> {
    /// The keyspace on whose serving site the request depends, and in which way.
    pub(super) fn site_use(self, view: &View) -> Option<(&'a KeyspaceName, SiteUse)> {
        let (name, level) = match self {
            Subject::Get(keyspace, _, level)
            | Subject::Put(keyspace, _, level)
            | Subject::Query(keyspace, _, level)
            | Subject::Update(keyspace, _, level)
            | Subject::Ticket(keyspace, _, level)
            | Subject::Page { keyspace, level, .. }
            | Subject::Range { keyspace, level, .. } => (keyspace, level),
            Subject::Linearizable { .. }
            | Subject::CopyKey { .. }
            | Subject::Snapshot
            | Subject::Status(_) => {
                return None;
            }
        };
        if view.home.is_none() || view.is_linearizable(name) {
            return None;
        }
        // The defaults of a keyspace that the view lacks may be local.
        let keyspace = view.record.keyspace(name);
        let reads_locally = level.or(keyspace.map(|keyspace| keyspace.read)).is_none_or(is_local);
        let writes_locally = level.or(keyspace.map(|keyspace| keyspace.write)).is_none_or(is_local);
        let usage = match self {
            Subject::Put(..) if writes_locally => SiteUse::LocalWrite,
            Subject::Update(..) if reads_locally || writes_locally => SiteUse::LocalWrite,
            Subject::Put(..) | Subject::Update(..) => SiteUse::GlobalWrite,
            _ if reads_locally => SiteUse::LocalRead,
            _ => return None,
        };
        Some((name, usage))
    }

    pub(super) fn kind(self) -> RetryKind {
        match self {
            Subject::Get(..) | Subject::Query(..) | Subject::Status(_) | Subject::CopyKey { .. } => {
                RetryKind::Read
            }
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
            | Subject::CopyKey { .. }
            | Subject::Snapshot
            | Subject::Status(_) => 0,
            Subject::Query(..) | Subject::Update(..) | Subject::Linearizable { .. } => 1,
            Subject::Put(..) => route::REQUEST_IDS_MAX,
        }
    }

    /// Orders the nodes. A put also advances `rid` to the reserved ID that maps to the first of them.
    pub(super) fn candidates(
        self,
        shared: &ClientCore,
        site: SiteView<'_>,
        rid: &mut RequestId,
        random: &mut Rng,
    ) -> Candidates {
        let run = || shared.rotation.next_run();
        let (measure, peers) = match self {
            Subject::Get(keyspace, key, _) | Subject::Query(keyspace, key, _) => {
                let (kind, peers) = route::get_order(site, keyspace, key, run(), random);
                (Some(kind), peers)
            }
            Subject::Put(keyspace, key, _) => {
                let (chosen, peers) = route::put_order(site, keyspace, key, run(), *rid, random);
                *rid = chosen;
                (Some(OpKind::Write), peers)
            }
            // Executors rank like proposers.
            Subject::Update(keyspace, key, _)
            | Subject::Linearizable { keyspace, key, is_write: true, .. } => {
                (Some(OpKind::Write), route::proposer_order(site, keyspace, key, run()))
            }
            Subject::Linearizable { keyspace, key, is_write: false, .. } => {
                (Some(OpKind::Read), route::proposer_order(site, keyspace, key, run()))
            }
            Subject::Page { keyspace, partition, segment, .. } => {
                (None, route::scan_order(site, keyspace, partition, segment))
            }
            Subject::Range { node: Some(peer), .. } => (None, vec![Arc::clone(peer)]),
            Subject::Range { keyspace, group, .. } => {
                (None, route::get_order(site, keyspace, group, run(), random).1)
            }
            // A watch stays with its node, so watches are spread at random.
            Subject::Ticket(keyspace, key, _) => {
                (None, route::get_order(site, keyspace, key, RotationRun(random.usize(..)), random).1)
            }
            Subject::CopyKey { keyspace, key, to } => {
                let target = SiteView::new(site.view, Some(to));
                let (_, mut peers) = route::get_order(target, keyspace, key, run(), random);
                peers.retain(|peer| target.is_preferred(&peer.node));
                (None, peers)
            }
            Subject::Snapshot => (None, route::any_order(site.view, random)),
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
