//! Connects one request to the [`SiteChoice`] of its keyspace, which makes every decision.
//!
//! Invariant: a request that the choice has seen is ended there, even if its caller cancels it.

use super::delivery::Subject;
use crate::error::{Error, ErrorKind};
use crate::transport::peer::Peer;
use crate::transport::routing::view::View;
use crate::transport::shared::ClientCore;
use anser_model::ring::DcName;
use anser_model::{KeyspaceName, Level, NodeId};
use anser_proto::client::Outcome;
use anser_proto::drivers::retry::Attempt;
use anser_proto::drivers::site::{
    Acknowledgement, NodeHealth, SiteCandidate, SiteChoice, SitePolicy, SiteRequest, SiteUse,
};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A write waits for the end of a return for at most its timeout divided by this number.
const HOLD_PARTS: u32 = 2;
/// The interval at which such a write checks whether the return has ended.
const HOLD_POLL: Duration = Duration::from_millis(10);

/// The site of one request, over all its attempts.
pub(super) struct SiteRoute<'a> {
    shared: &'a ClientCore,
    subject: Subject<'a>,
    /// The view from which the current candidates were chosen.
    pub view: Arc<View>,
    /// `None` if any site may serve the request without consequences.
    request: Option<(&'a KeyspaceName, SiteRequest)>,
    /// The node of the latest attempt.
    node: Option<NodeId>,
    is_known_to_choice: bool,
}

impl<'a> SiteRoute<'a> {
    pub fn new(shared: &'a ClientCore, subject: Subject<'a>) -> SiteRoute<'a> {
        let view = shared.view();
        let request = subject.site_use(&view).map(|(keyspace, usage)| (keyspace, SiteRequest::new(usage)));
        SiteRoute { shared, subject, view, request, node: None, is_known_to_choice: false }
    }

    /// Whether the request should wait for the end of a return.
    pub fn is_held(&self) -> bool {
        let Some((keyspace, request)) = &self.request else { return false };
        request.usage() == SiteUse::LocalWrite && self.shared.sites.holds_writes(keyspace)
    }

    /// Waits while the request is held. Returns the remainder of its timeout.
    pub async fn await_return(&self, timeout: Duration) -> Duration {
        let started = Instant::now();
        while self.is_held() && started.elapsed() + HOLD_POLL < timeout / HOLD_PARTS {
            tokio::time::sleep(HOLD_POLL).await;
        }
        timeout.saturating_sub(started.elapsed())
    }

    /// The site whose nodes come first, unless that is home.
    pub fn remote_site(&self) -> Option<DcName> {
        let (keyspace, request) = self.request.as_ref()?;
        if request.usage() == SiteUse::GlobalWrite { None } else { self.shared.sites.remote_site(keyspace) }
    }

    /// Whether the client's settings keep the request from other sites than its own.
    pub fn is_confined(&self) -> bool {
        let Some((_, request)) = &self.request else { return false };
        !self.shared.site_failover && matches!(request.usage(), SiteUse::LocalRead | SiteUse::LocalWrite)
    }

    /// The site of the latest attempt.
    pub fn site(&self) -> Option<&DcName> {
        site_of(&self.view, &self.node?)
    }

    /// Prepares for new candidates.
    pub fn reroute(&mut self) {
        self.view = self.shared.view();
        if let Some((_, request)) = &mut self.request {
            request.reroute();
        }
    }

    /// The candidate to try in place of the driver's `suggested` one; `None` if no candidate is allowed.
    pub fn pick(&mut self, peers: &[Arc<Peer>], suggested: usize) -> Option<usize> {
        let stays_at_home = match self.node {
            None => self.view.is_home(&peers.get(suggested)?.node),
            Some(_) => !self.is_known_to_choice && peers.iter().all(|peer| self.view.is_home(&peer.node)),
        };
        let is_obvious = self.request.is_none() || (stays_at_home && !self.shared.sites.is_any_away());
        let index = if is_obvious { suggested } else { self.ask_choice(peers)? };
        self.node = Some(peers.get(index)?.node);
        Some(index)
    }

    fn ask_choice(&mut self, peers: &[Arc<Peer>]) -> Option<usize> {
        let view = Arc::clone(&self.view);
        let keyspace = view.record.keyspace(self.request.as_ref()?.0);
        let mut candidates = Vec::with_capacity(peers.len());
        for peer in peers {
            let site = site_of(&view, &peer.node)?;
            let has_replicas = keyspace.is_none_or(|keyspace| keyspace.replicas.in_dc(site) > 0);
            candidates.push(SiteCandidate { site, has_replicas, health: health_of(peer) });
        }
        // A request for one given node learns nothing about that node's site.
        let is_pinned = matches!(self.subject, Subject::Range { node: Some(_), .. });
        let may_fail_over = self.shared.site_failover && !is_pinned;
        self.is_known_to_choice = true;
        self.step(|choice, request, home, _| {
            choice.pick(request, SitePolicy { home, may_fail_over }, &candidates)
        })?
    }

    pub fn record(&mut self, candidate: usize, attempt: &Attempt) {
        if let Some((_, request)) = &mut self.request {
            request.record(candidate, attempt);
        }
    }

    /// Reports the request's success. Returns the site to which its key must be copied.
    pub fn on_success(&mut self, outcome: &Outcome) -> Option<DcName> {
        if !self.is_known_to_choice && !self.shared.sites.is_any_away() {
            return None;
        }
        let (level, fallbacks) = match outcome {
            Outcome::Put(put) => (Some(put.receipt.level), put.receipt.fallbacks),
            Outcome::Executed(executed) => (self.update_level(), executed.fallbacks),
            _ => (None, 0),
        };
        let site = self.site()?.clone();
        let ack = Acknowledgement { site: &site, level, is_sloppy: fallbacks > 0 };
        self.step(|choice, request, home, now| choice.on_success(request, home, ack, now))?
    }

    pub fn on_copy_ended(&mut self, to: &DcName, is_copied: bool) {
        self.step(|choice, _, home, now| choice.on_copy_ended(is_copied && to == home, now));
    }

    fn update_level(&self) -> Option<Level> {
        let Subject::Update(keyspace, _, level) = self.subject else { return None };
        level.or_else(|| self.view.record.keyspace(keyspace).map(|keyspace| keyspace.write))
    }

    /// Takes a step of the choice with the request, the home site and the time.
    fn step<T>(
        &mut self,
        step: impl FnOnce(&mut SiteChoice, &mut SiteRequest, &DcName, Duration) -> T,
    ) -> Option<T> {
        let (keyspace, request) = self.request.as_mut()?;
        let home = self.view.home.as_ref()?;
        let shared = self.shared;
        Some(
            shared.sites.step(keyspace, home, &shared.events, |choice, now| step(choice, request, home, now)),
        )
    }
}

impl Drop for SiteRoute<'_> {
    fn drop(&mut self) {
        if self.is_known_to_choice {
            self.step(|choice, request, _, _| choice.end(request));
        }
    }
}

impl ClientCore {
    /// Whether a node is in the site to which a new request would go first.
    pub(super) fn is_in_serving_site(&self, subject: Subject<'_>, node: &NodeId) -> bool {
        let route = SiteRoute::new(self, subject);
        match route.remote_site() {
            Some(site) => site_of(&route.view, node) == Some(&site),
            None => route.view.is_home(node),
        }
    }

    /// Adds to the error of a request that the client's settings have kept it from other sites.
    pub fn explain_site(&self, subject: Subject<'_>, error: Error) -> Error {
        let is_outage =
            matches!(error.kind(), ErrorKind::Unreachable | ErrorKind::Unavailable | ErrorKind::Unconfirmed);
        if !is_outage {
            return error;
        }
        let route = SiteRoute::new(self, subject);
        match &route.view.home {
            Some(home) if route.is_confined() => error.confined_to(home.as_str()),
            _ => error,
        }
    }
}

fn site_of<'v>(view: &'v View, node: &NodeId) -> Option<&'v DcName> {
    view.record.entry(node).map(|entry| &entry.dc)
}

fn health_of(peer: &Peer) -> NodeHealth {
    if peer.is_overloaded() {
        NodeHealth::Overloaded
    } else if let Some(failing_for) = peer.failing_for() {
        // A distant node needs some round trips to show that it is up.
        let transit = peer.patience(Duration::ZERO);
        NodeHealth::after_failure(failing_for.saturating_sub(transit), peer.is_connected())
    } else {
        NodeHealth::Up
    }
}
