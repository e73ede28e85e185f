//! A protocol version that every member is known to support, for the requests that need all of them.
//!
//! Invariant: the version never falls, since a cluster that has adopted one admits no older member.

use anser_proto::{Capability, Version};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The interval between two questions while the cluster is being upgraded.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The version that the client asks about: the last one that has changed its transactions. Asking about a
/// later one would take their features away while the cluster is being upgraded to it.
pub(crate) const WANTED_VERSION: Version = Capability::Guesses.since();

/// The client's knowledge of the cluster protocol version.
#[derive(Default)]
pub(crate) struct ClusterVersion(Mutex<Knowledge>);

#[derive(Clone, Copy, Default)]
enum Knowledge {
    #[default]
    Nothing,
    /// At this time, a member was not known to support [`WANTED_VERSION`].
    Older(Instant),
    Wanted,
}

impl ClusterVersion {
    /// The version, unless a node must be asked first.
    pub fn known(&self) -> Option<Version> {
        match *self.knowledge() {
            Knowledge::Nothing => None,
            Knowledge::Older(at) => (at.elapsed() < RECHECK_INTERVAL).then_some(Version::OLDEST),
            Knowledge::Wanted => Some(WANTED_VERSION),
        }
    }

    /// Records a node's answer, and returns the version.
    pub fn learn(&self, is_supported: bool) -> Version {
        let mut knowledge = self.knowledge();
        if is_supported || matches!(*knowledge, Knowledge::Wanted) {
            *knowledge = Knowledge::Wanted;
            return WANTED_VERSION;
        }
        *knowledge = Knowledge::Older(Instant::now());
        Version::OLDEST
    }

    fn knowledge(&self) -> MutexGuard<'_, Knowledge> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_proto::transaction::KeyLimits;

    #[test]
    fn members_of_protocol_5_allow_the_largest_transactions() {
        assert_eq!(WANTED_VERSION, Version::FIVE);
        let version = ClusterVersion::default().learn(true);
        assert_eq!(KeyLimits::at(version).keys_max, KeyLimits::NEWEST.keys_max);
    }
}
