//! The newest protocol version that every member is known to support, for the requests that need all of them.
//!
//! Invariant: the version never falls, since a cluster that has adopted one admits no older member.

use anser_proto::Version;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The interval between two questions while the cluster is being upgraded.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The client's knowledge of the cluster protocol version.
#[derive(Default)]
pub(crate) struct ClusterVersion(Mutex<Knowledge>);

#[derive(Clone, Copy, Default)]
enum Knowledge {
    #[default]
    Nothing,
    /// At this time, a member was not known to support the newest version.
    Older(Instant),
    Newest,
}

impl ClusterVersion {
    /// The version, unless a node must be asked first.
    pub fn known(&self) -> Option<Version> {
        match *self.knowledge() {
            Knowledge::Nothing => None,
            Knowledge::Older(at) => (at.elapsed() < RECHECK_INTERVAL).then_some(Version::OLDEST),
            Knowledge::Newest => Some(Version::NEWEST),
        }
    }

    /// Records a node's answer, and returns the version.
    pub fn learn(&self, is_newest: bool) -> Version {
        let mut knowledge = self.knowledge();
        if is_newest || matches!(*knowledge, Knowledge::Newest) {
            *knowledge = Knowledge::Newest;
            return Version::NEWEST;
        }
        *knowledge = Knowledge::Older(Instant::now());
        Version::OLDEST
    }

    fn knowledge(&self) -> MutexGuard<'_, Knowledge> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
