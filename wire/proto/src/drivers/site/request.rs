//! Decides from the attempts of one request whether a site has failed.
//!
//! Invariant (I-234): a site has not failed while one of its candidates is untried and up, or is overloaded,
//! or while most of them are merely slow.

use crate::drivers::retry::Attempt;
use alloc::vec::Vec;
use anser_model::Level;
use anser_model::ring::DcName;
use core::time::Duration;

/// The time after its first failure in which a connected node can still show that it is up.
const SILENCE_MIN: Duration = Duration::from_millis(250);

/// Whether a level refers to the coordinator's site.
pub fn is_local(level: Level) -> bool {
    matches!(level, Level::LocalOne | Level::LocalQuorum)
}

/// The way in which a request depends on the serving site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SiteUse {
    /// A read at a local level.
    LocalRead,
    /// A write at a local level.
    LocalWrite,
    /// A write at another level. Any site may coordinate it, but a failed home site misses it.
    GlobalWrite,
}

/// A node's state, as all requests of a client have seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeHealth {
    /// It is not known to be silent.
    Up,
    /// It is connected, and has recently refused requests.
    Overloaded,
    /// Calls have failed since its last reply.
    Silent,
}

impl NodeHealth {
    /// The state of a node whose calls fail. A short stall, even of the client itself, makes the calls to all
    /// nodes time out together, so one timeout proves nothing.
    pub fn after_failure(failing_for: Duration, is_connected: bool) -> NodeHealth {
        if is_connected && failing_for < SILENCE_MIN { NodeHealth::Up } else { NodeHealth::Silent }
    }
}

/// A node that a request can try.
#[derive(Clone, Copy, Debug)]
pub struct SiteCandidate<'a> {
    /// The node's site.
    pub site: &'a DcName,
    /// Whether that site has replicas of the keyspace.
    pub has_replicas: bool,
    /// The node's state.
    pub health: NodeHealth,
}

/// The result of a request's last attempt at a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Untried,
    Refused,
    Unconfirmed,
    Unable,
}

/// The state of one request.
#[derive(Debug)]
pub struct SiteRequest {
    pub(super) usage: SiteUse,
    /// By candidate. It stays empty, and unallocated, until an attempt fails.
    verdicts: Vec<Verdict>,
    /// The candidate whose turn is next.
    pub(super) next: usize,
    /// If the current attempt leaves a failed site, the number of earlier changes of the serving site.
    pub(super) leaves_after: Option<u64>,
    pub(super) is_counted: bool,
}

impl SiteRequest {
    /// Starts a request.
    pub fn new(usage: SiteUse) -> SiteRequest {
        SiteRequest { usage, verdicts: Vec::new(), next: 0, leaves_after: None, is_counted: false }
    }

    /// The way in which the request depends on the serving site.
    pub fn usage(&self) -> SiteUse {
        self.usage
    }

    /// Whether the current attempt goes to another site because the serving one has failed.
    pub fn is_leaving(&self) -> bool {
        self.leaves_after.is_some()
    }

    /// Forgets the attempts, since the request has new candidates.
    pub fn reroute(&mut self) {
        self.verdicts.clear();
        self.next = 0;
    }

    /// Records the result of an attempt.
    pub fn record(&mut self, candidate: usize, attempt: &Attempt) {
        let verdict = match attempt {
            Attempt::Done(_) | Attempt::Denied(_) => return,
            Attempt::Overloaded => Verdict::Refused,
            Attempt::NotSent | Attempt::Unknown { .. } => Verdict::Unconfirmed,
            Attempt::NotReady | Attempt::Unavailable { .. } => Verdict::Unable,
        };
        self.next = candidate + 1;
        self.verdicts.resize(self.verdicts.len().max(self.next), Verdict::Untried);
        if let Some(last) = self.verdicts.get_mut(candidate) {
            *last = verdict;
        }
    }

    /// Whether a site cannot serve this request. That includes a site without candidates.
    pub(super) fn has_failed(&self, site: &DcName, candidates: &[SiteCandidate<'_>]) -> bool {
        let mut failed = 0;
        let mut slow = 0;
        for (index, candidate) in candidates.iter().enumerate() {
            if candidate.site != site {
                continue;
            }
            let verdict = self.verdicts.get(index).copied().unwrap_or(Verdict::Untried);
            if verdict == Verdict::Refused || candidate.health == NodeHealth::Overloaded {
                return false;
            }
            if verdict == Verdict::Unable || candidate.health == NodeHealth::Silent {
                failed += 1;
            } else if verdict == Verdict::Untried {
                return false;
            } else {
                slow += 1;
            }
        }
        // The survivors of a site look slow until they have detected the other nodes' deaths.
        failed >= slow
    }
}
