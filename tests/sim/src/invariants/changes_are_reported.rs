//! I-81: a watch reads again, or reads the journals of its range, after at most five seconds plus the time to
//! obtain a ticket, and so reports any lasting state under the conditions of I-8. In a cluster without
//! faults, a notice triggers that read.
//!
//! Checks that a state that lasts is reported within five seconds and one loop. Without faults, it is
//! reported without any ticket expiring.
//!
//! By I-80, a read reports every state that was acknowledged before it. Under faults it therefore suffices to
//! bound the time between two reads. I-83: a round of a range in which every replica names its changes counts
//! as a read of all keys, and its reports are checked like one.
//!
//! I-83: once every live replica has named its changes and those keys are read, the reports of a range are as
//! new as a read of all its keys. If a journal is incomplete or a replica stays silent, the range is
//! rescanned. Lost notices only delay this.

use super::reports_are_reads::Reported;
use crate::kernel::{MS, SECOND};
use crate::oracle::Oracle;
use anser_model::VersionBody;
use bytes::Bytes;

/// The life of a ticket, a second in which its node stays silent, and a second to arm at another node.
pub(crate) const BETWEEN_READS_US_MAX: u64 = 7 * SECOND;
/// The life of a ticket, a second to arm the next, and a patient wait for a silent replica.
const UNHEARD_US_MAX: u64 = 7 * SECOND;
/// The time for a report without faults. A watch that relied on an expiry would nearly always exceed it.
pub(crate) const NOTIFIED_US_MAX: u64 = 100 * MS;

/// Checks the time from the end of a watch's read to the end of its next wait.
pub(crate) fn check_interval(us: u64) -> Result<(), String> {
    if us <= BETWEEN_READS_US_MAX { Ok(()) } else { Err(format!("a watch did not read for {us} us")) }
}

/// Checks the time for which the watch of a range has neither heard every replica, nor rescanned.
pub(crate) fn check_unheard(us: u64) -> Result<(), String> {
    if us <= UNHEARD_US_MAX { Ok(()) } else { Err(format!("a watch ignored a silent replica for {us} us")) }
}

/// Checks that a watch has reported the stored state of a key that does not expire.
pub(crate) fn check(oracle: &Oracle, reported: &Reported, slot: usize) -> Result<(), String> {
    let state = oracle.merged(slot);
    let value = |body: &VersionBody| match body {
        VersionBody::Value(value) => Some(value.clone()),
        VersionBody::Tombstone => None,
    };
    let stored: Vec<Bytes> = match state.register() {
        Some(register) => register.entry().map(|entry| entry.value.clone().render()).into_iter().collect(),
        None => state.live().iter().filter_map(|(_, version)| value(&version.body)).collect(),
    };
    let versions = reported.versions(slot);
    if versions.len() == stored.len() && versions.iter().all(|version| stored.contains(&version.value)) {
        Ok(())
    } else {
        Err(format!("key {slot} holds {stored:?}, but its watch has reported {versions:?}"))
    }
}
