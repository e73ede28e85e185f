//! A blind write supersedes all writes with older timestamps, except those whose context covers it. A read
//! never returns such an older version beside the blind write, nor after the blind write was acknowledged by
//! an intersecting quorum.

use super::{Read, with_timestamp};
use crate::oracle::Oracle;

/// Checks one read.
pub(crate) fn check(oracle: &Oracle, read: &Read<'_>) -> Result<(), String> {
    for older in &read.shown {
        let mut blind_superseders = oracle
            .blind_superseders(*older)
            .filter(|blind_write| !oracle.writes[*blind_write].may_leave_older);
        if let Some(blind_write) = blind_superseders
            .find(|blind_write| read.shown.contains(blind_write) || read.must_see(oracle, *blind_write))
        {
            return Err(format!(
                "a read returned {} despite the newer blind write {}",
                with_timestamp(&oracle.writes[*older]),
                with_timestamp(&oracle.writes[blind_write])
            ));
        }
    }
    Ok(())
}
