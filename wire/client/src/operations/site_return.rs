//! The background tasks of a return, which ask whether home has caught up, and copy new writes.

use crate::transport::peer::Peer;
use crate::transport::routing::route;
use crate::transport::routing::view::View;
use crate::transport::shared::ClientCore;
use anser_model::ring::{DcName, Record};
use anser_proto::Role;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::retry::Attempt;
use anser_proto::drivers::site::{HomeQuery, QUERY_INTERVAL};
use anser_proto::quorum::catch_up::CopyRequest;
use futures_util::future::join_all;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The timeout of a query of one node.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout of a copy for which no write waits. It outlasts a short overload, or the crash of a node.
const DEFERRED_COPY_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which a returning client fetches the ring record.
const RECORD_INTERVAL: Duration = Duration::from_secs(10);

/// Spawns the task that asks. It ends soon after the last clone of the client is dropped.
pub(crate) fn spawn(shared: &Arc<ClientCore>) {
    let wake = Arc::clone(&shared.sites.wake);
    let weak = Arc::downgrade(shared);
    shared.weak.get_or_init(|| weak.clone());
    tokio::spawn(async move {
        let mut ring = FetchedRing::default();
        while let Some(shared) = weak.upgrade() {
            if ask_home(shared, &mut ring).await {
                tokio::time::sleep(QUERY_INTERVAL).await;
            } else {
                wake.notified().await;
            }
        }
    });
}

/// Starts a copy to home in the background, unless its write must wait for it. Returns whether it has.
pub(super) fn defer_copy(shared: &ClientCore, copy: &CopyRequest, home: &DcName, bytes: usize) -> bool {
    let Some(shared) = shared.weak.get().and_then(Weak::upgrade) else { return false };
    if !shared.sites.step(&copy.keyspace, home, &shared.events, |choice, _| choice.defer_copy(&copy.from)) {
        return false;
    }
    let mut deferred = DeferredCopy { shared, copy: copy.clone(), home: home.clone(), is_copied: false };
    tokio::spawn(async move { deferred.run(bytes).await });
    true
}

/// A copy in the background. It reports its end when it is dropped, since the runtime of its write may end.
struct DeferredCopy {
    shared: Arc<ClientCore>,
    copy: CopyRequest,
    home: DcName,
    is_copied: bool,
}

impl DeferredCopy {
    async fn run(&mut self, bytes: usize) {
        self.is_copied = self.shared.copy_key(&self.copy, &self.home, bytes, DEFERRED_COPY_TIMEOUT).await;
    }
}

impl Drop for DeferredCopy {
    fn drop(&mut self) {
        self.shared.sites.step(&self.copy.keyspace, &self.home, &self.shared.events, |choice, now| {
            choice.on_deferred_copy_ended(self.is_copied, now);
        });
    }
}

/// The newest ring record that the client has fetched. The view's record would not do: it lacks the ring
/// version, and omits replicas while they move.
#[derive(Default)]
struct FetchedRing {
    record: Option<Record>,
    fetched_at: Option<Instant>,
}

impl FetchedRing {
    async fn refresh_if_due(&mut self, shared: &ClientCore, view: &View) {
        if self.fetched_at.is_some_and(|at| at.elapsed() < RECORD_INTERVAL) {
            return;
        }
        for peer in route::any_order(view, &mut shared.random()) {
            let reply =
                shared.send(&peer, Role::Membership, ClientRequest::DescribeRecord, QUERY_TIMEOUT).await;
            if let Attempt::Done(Outcome::Record(bytes)) = reply
                && let Ok(record) = Record::decode(&bytes)
                // A node that was away may lack the ring under which the client has written.
                && record.ring_version >= shared.ring_version()
            {
                self.record = Some(record);
                self.fetched_at = Some(Instant::now());
                return;
            }
        }
    }
}

/// Runs the queries of all keyspaces. Returns whether there were any.
async fn ask_home(shared: Arc<ClientCore>, ring: &mut FetchedRing) -> bool {
    let view = shared.view();
    shared.sites.forget_dropped(&view.record);
    if !shared.sites.is_any_away() {
        return false;
    }
    // Even an idle client must learn of new home nodes.
    shared.used.store(true, Ordering::Relaxed);
    ring.refresh_if_due(&shared, &view).await;
    if let Some(record) = &ring.record
        && record.ring_version >= shared.ring_version()
    {
        let mut running = Vec::new();
        for query in shared.sites.queries(record) {
            running.push(run_query(&shared, &view, record, query));
        }
        join_all(running).await;
    }
    true
}

async fn run_query(shared: &ClientCore, view: &View, record: &Record, mut query: HomeQuery) {
    let Some(home) = &view.home else { return };
    // The monitor probes the failed nodes, at a bounded rate.
    let peers: Vec<_> =
        view.peers.iter().filter(|peer| view.is_home(&peer.node) && peer.failures() == 0).collect();
    let reachable: Vec<_> = peers.iter().map(|peer| peer.node).collect();
    query.request.is_for_site = !query.is_confirmed_by(&reachable, home, record);
    let query = &query;
    let mut calls = Vec::new();
    for peer in peers {
        calls.push(async move { has_caught_up(shared, peer, query).await.then_some(peer.node) });
    }
    let nodes: Vec<_> = join_all(calls).await.into_iter().flatten().collect();
    if query.is_confirmed_by(&nodes, home, record) {
        let keyspace = &query.request.keyspace;
        shared.sites.step(keyspace, home, &shared.events, |choice, now| choice.on_confirmed(query, now));
    }
}

async fn has_caught_up(shared: &ClientCore, peer: &Arc<Peer>, query: &HomeQuery) -> bool {
    let request = ClientRequest::CatchUp(Box::new(query.request.clone()));
    shared.send(peer, Role::Syncer, request, QUERY_TIMEOUT).await == Attempt::Done(Outcome::CaughtUp(true))
}
