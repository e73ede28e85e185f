//! A read returns only values that a client wrote to that key, unmodified, and never a tombstone.

use super::{FILL, number_of};
use crate::oracle::Oracle;
use anser_proto::client::{GetReply, ShownVersion};

/// Checks the reply to a get, and returns the writes whose values it contains.
pub(crate) fn check(oracle: &Oracle, slot: usize, reply: &GetReply) -> Result<Vec<usize>, String> {
    check_versions(oracle, slot, &reply.versions)
}

/// Like [`check`], for versions from any source.
pub(crate) fn check_versions(
    oracle: &Oracle,
    slot: usize,
    versions: &[ShownVersion],
) -> Result<Vec<usize>, String> {
    let mut shown = Vec::new();
    for version in versions {
        let number = number_of(&version.value);
        let Some((number, write)) = number.and_then(|number| Some((number, oracle.writes.get(number)?)))
        else {
            return Err(format!("a read returned a value that was never written: {:?}", version.value));
        };
        let as_written =
            version.value.len() == write.length && version.value[8..].iter().all(|byte| *byte == FILL);
        if !as_written || write.slot != slot || write.is_delete || write.issued.ms() != version.written_at_ms
        {
            return Err(format!("write {number} was returned as {version:?}, but was {write:?}"));
        }
        if oracle.dots.get(&version.dot) != Some(&number) {
            return Err(format!("write {number} was returned with dot {}, which it never had", version.dot));
        }
        shown.push(number);
    }
    Ok(shown)
}
