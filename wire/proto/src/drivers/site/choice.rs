//! The serving site of one keyspace: the failover, and the phases of the return.
//!
//! Invariant (I-235): a client reads its own writes at `local_quorum`, unless the serving site fails. So it
//! returns only when every write that was acknowledged elsewhere has reached home (I-236):
//!
//! - each write that is acknowledged after the start of the return is copied, or the return starts again;
//! - a majority of each partition's home replicas has fetched the writes from before that start;
//! - no write is in flight outside home, and no copy, since a copy could still fail.
//!
//! New writes are not raised to `each_quorum` instead, since they would fail with home or a third site.
//! Deliberately absent: cancelled and unknown writes, which no read has to return.

use super::request::{SiteCandidate, SiteRequest, SiteUse};
use crate::quorum::catch_up::{CatchUpRequest, covers_local_reads};
use anser_model::ring::{DcName, Record};
use anser_model::{KeyspaceName, Level, NodeId};
use core::time::Duration;

/// The interval between two queries of the home nodes.
pub const QUERY_INTERVAL: Duration = Duration::from_secs(2);
/// The longest wait of a write for its copy.
pub const COPY_TIMEOUT: Duration = Duration::from_secs(2);
/// The most copies that continue after their writes have ended. Further writes wait for their copies.
const DEFERRED_COPIES_MAX: usize = 1024;
/// The longest time for which new writes are held, so that those in flight can end.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// The least time between two holds.
const HOLD_PAUSE: Duration = Duration::from_secs(4);
/// An age is reduced by one part in this many, since the clocks of client and node may run at different
/// rates.
const DRIFT_PARTS: u32 = 1000;

/// A client's settings.
#[derive(Clone, Copy, Debug)]
pub struct SitePolicy<'a> {
    /// The client's own site.
    pub home: &'a DcName,
    /// Whether the request may leave a serving site that has failed.
    pub may_fail_over: bool,
}

/// The reply that has completed a request.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement<'a> {
    /// The coordinator's site.
    pub site: &'a DcName,
    /// The level that a write has met, if it is known.
    pub level: Option<Level>,
    /// Whether a fallback node counted towards a write.
    pub is_sloppy: bool,
}

/// A transition that the application may want to know of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SiteChange {
    /// The serving site has failed. Reads may miss the writes that it has acknowledged.
    FailedOver {
        /// The failed site.
        from: DcName,
        /// The new serving site, which may be home.
        to: DcName,
    },
    /// The return from this site has begun.
    Returning(DcName),
    /// The return from this site is complete.
    Returned(DcName),
}

/// A question for every node of the home site.
#[derive(Clone, Debug)]
pub struct HomeQuery {
    /// The request to send.
    pub request: CatchUpRequest,
    phases: u64,
}

/// The state of one keyspace. Its methods take the time `now` on a monotonic clock.
#[derive(Debug, Default)]
pub struct SiteChoice {
    /// `None` while home serves.
    absence: Option<Absence>,
    /// Counts the changes of the serving site, to recognize late replies.
    moves: u64,
    /// Counts the changes of the phase, to recognize late answers to a query.
    phases: u64,
    /// The writes in flight that have been sent outside home.
    remote_writes: usize,
    deferred_copies: usize,
    change: Option<SiteChange>,
}

/// A stay at another site.
#[derive(Debug)]
struct Absence {
    site: DcName,
    phase: Phase,
    has_written: bool,
    has_weak_writes: bool,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// Waits for home to answer. After a failed return, home must also catch up to the time of the failure,
    /// so that a cut or saturated link does not delay writes again and again.
    Waiting { failed_at: Option<Duration> },
    /// Copies new writes, and waits for home to fetch those from before `since`.
    Copying { since: Duration },
    /// Still copies, and waits for a moment without writes in flight.
    Draining { held_until: Duration },
}

impl SiteChoice {
    /// The serving site, unless that is home.
    pub fn remote_site(&self) -> Option<&DcName> {
        self.absence.as_ref().map(|absence| &absence.site)
    }

    /// Whether new writes are copied to home.
    pub fn is_returning(&self) -> bool {
        self.absence.as_ref().is_some_and(|absence| !matches!(absence.phase, Phase::Waiting { .. }))
    }

    /// Takes the transition that the last call has caused.
    pub fn take_change(&mut self) -> Option<SiteChange> {
        self.change.take()
    }

    /// How much longer a new local write should wait. One that starts earlier only delays the return.
    pub fn hold(&self, now: Duration) -> Duration {
        match self.absence {
            Some(Absence { phase: Phase::Draining { held_until }, .. }) => held_until.saturating_sub(now),
            _ => Duration::ZERO,
        }
    }

    /// Chooses the candidate of a request's next attempt, or `None` if it may try none. The caller must
    /// [end](Self::end) the request, even if it is cancelled.
    pub fn pick(
        &mut self,
        request: &mut SiteRequest,
        policy: SitePolicy<'_>,
        candidates: &[SiteCandidate<'_>],
    ) -> Option<usize> {
        let is_global = request.usage == SiteUse::GlobalWrite;
        let serving = self.remote_site().unwrap_or(policy.home);
        // A home without replicas is still asked, and reports that the level cannot be met.
        let can_serve = |node: &SiteCandidate<'_>| node.has_replicas || node.site == policy.home;
        let is_gone = !candidates.iter().any(|node| node.site == serving && can_serve(node));
        let may_leave = policy.may_fail_over && (is_gone || request.has_failed(serving, candidates));

        let mut turns = candidates.iter().enumerate().cycle().skip(request.next).take(candidates.len());
        let (index, node) =
            turns.find(|(_, node)| is_global || (can_serve(node) && (may_leave || node.site == serving)))?;

        let is_leaving = may_leave && node.site != serving && can_serve(node);
        // A global write prefers home, so it says nothing about another serving site.
        let is_conclusive = !is_global || self.absence.is_none();
        request.leaves_after = (is_leaving && is_conclusive).then_some(self.moves);
        if request.usage != SiteUse::LocalRead && node.site != policy.home && !request.is_counted {
            request.is_counted = true;
            self.remote_writes += 1;
        }
        Some(index)
    }

    /// Handles the success of a request. Returns the site to which its key must be copied.
    pub fn on_success(
        &mut self,
        request: &SiteRequest,
        home: &DcName,
        ack: Acknowledgement<'_>,
        now: Duration,
    ) -> Option<DcName> {
        // Only a success fails over, so a client that reaches no site stays with its writes.
        if request.leaves_after == Some(self.moves) {
            self.fail_over(home, ack.site);
        }
        if request.usage == SiteUse::LocalRead {
            return None;
        }
        let is_global = request.usage == SiteUse::GlobalWrite;
        if ack.site != home
            && let Some(absence) = &mut self.absence
        {
            absence.has_written = true;
            absence.has_weak_writes |= ack.is_sloppy || ack.level != Some(Level::LocalQuorum);
            // A copy reads a majority of the site's replicas, which may lack such a write. They may also
            // lack a sloppy one, but then so may a read there, and those can be too frequent to wait out.
            if is_global {
                self.abandon_return(now);
            }
        }
        if is_global {
            return None;
        }
        let serving = self.remote_site().unwrap_or(home);
        if ack.site != serving {
            // A concurrent request has changed the serving site.
            return Some(serving.clone());
        }
        self.is_returning().then(|| home.clone())
    }

    /// Handles the end of a copy. The write succeeds in either case.
    pub fn on_copy_ended(&mut self, has_reached_home: bool, now: Duration) {
        if !has_reached_home {
            self.abandon_return(now);
        }
    }

    /// Whether a write may end before its copy to home, since reads still go to the site that has it. If so,
    /// the return waits for [`SiteChoice::on_deferred_copy_ended`].
    pub fn defer_copy(&mut self, from: &DcName) -> bool {
        let may_defer = self.remote_site() == Some(from) && self.deferred_copies < DEFERRED_COPIES_MAX;
        self.deferred_copies += usize::from(may_defer);
        may_defer
    }

    /// Handles the end of a deferred copy.
    pub fn on_deferred_copy_ended(&mut self, is_copied: bool, now: Duration) {
        self.deferred_copies = self.deferred_copies.saturating_sub(1);
        self.on_copy_ended(is_copied, now);
        self.return_if_drained();
    }

    /// Handles the end of a request, whatever its outcome.
    pub fn end(&mut self, request: &mut SiteRequest) {
        if core::mem::take(&mut request.is_counted) {
            self.remote_writes = self.remote_writes.saturating_sub(1);
            self.return_if_drained();
        }
    }

    /// The question to ask every [`QUERY_INTERVAL`]; `None` while home serves.
    pub fn query(&self, keyspace: &KeyspaceName, record: &Record, now: Duration) -> Option<HomeQuery> {
        let absence = self.absence.as_ref()?;
        let since = match absence.phase {
            Phase::Waiting { failed_at } => failed_at,
            Phase::Copying { since } => Some(since),
            Phase::Draining { .. } => None,
        };
        let age = since.map(|since| now.saturating_sub(since));
        let request = CatchUpRequest {
            keyspace: keyspace.clone(),
            from: absence.site.clone(),
            ring_version: record.ring_version,
            age_ms: age.map(|age| u64::try_from((age - age / DRIFT_PARTS).as_millis()).unwrap_or(0)),
            has_weak_writes: absence.has_weak_writes,
            is_for_site: false,
        };
        Some(HomeQuery { request, phases: self.phases })
    }

    /// Advances the return, after home has [confirmed](HomeQuery::is_confirmed_by) a query.
    pub fn on_confirmed(&mut self, query: &HomeQuery, now: Duration) {
        let Some(absence) = &self.absence else { return };
        if query.phases != self.phases {
            return;
        }
        match absence.phase {
            Phase::Waiting { .. } => {
                self.change = Some(SiteChange::Returning(absence.site.clone()));
                self.enter(Phase::Copying { since: now });
            }
            Phase::Draining { held_until } if now < held_until + HOLD_PAUSE => {}
            Phase::Copying { .. } | Phase::Draining { .. } => {
                self.enter(Phase::Draining { held_until: now + HOLD_MAX });
                self.return_if_drained();
            }
        }
    }

    fn fail_over(&mut self, home: &DcName, to: &DcName) {
        let from = self.remote_site().unwrap_or(home).clone();
        self.change = Some(SiteChange::FailedOver { from, to: to.clone() });
        // The return does not wait for the failed site, which may be lost. It does wait for the writes that
        // have spread from there to the new one.
        let has_written = self.absence.take().is_some_and(|absence| absence.has_written);
        if to != home {
            let phase = Phase::Waiting { failed_at: None };
            self.absence = Some(Absence { site: to.clone(), phase, has_written, has_weak_writes: false });
        }
        self.moves += 1;
        self.phases += 1;
    }

    fn abandon_return(&mut self, now: Duration) {
        if self.is_returning() {
            self.enter(Phase::Waiting { failed_at: Some(now) });
        }
    }

    fn return_if_drained(&mut self) {
        let is_draining = matches!(self.absence, Some(Absence { phase: Phase::Draining { .. }, .. }));
        if is_draining && self.remote_writes == 0 && self.deferred_copies == 0 {
            self.change = self.absence.take().map(|absence| SiteChange::Returned(absence.site));
            self.moves += 1;
        }
    }

    fn enter(&mut self, phase: Phase) {
        if let Some(absence) = &mut self.absence {
            absence.phase = phase;
            self.phases += 1;
        }
    }
}

impl HomeQuery {
    /// Whether the `nodes` that answered `true` suffice. `record` is that of the query.
    pub fn is_confirmed_by(&self, nodes: &[NodeId], home: &DcName, record: &Record) -> bool {
        if self.request.is_for_site {
            return !nodes.is_empty();
        }
        covers_local_reads(nodes, &self.request.keyspace, home, record)
    }
}
