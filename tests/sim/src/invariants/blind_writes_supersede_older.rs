//! A blind write supersedes all writes with older timestamps, except those whose context covers it. A read
//! never returns such an older version beside the blind write, nor after the blind write was acknowledged by
//! an intersecting quorum.

use super::{Read, dated};
use crate::oracle::Truth;

/// Checks one read.
pub(crate) fn check(truth: &Truth, read: &Read<'_>) -> Result<(), String> {
    for older in &read.shown {
        let mut sweepers = truth.sweepers(*older).filter(|sweeper| !truth.writes[*sweeper].may_leave_older);
        if let Some(sweeper) =
            sweepers.find(|sweeper| read.shown.contains(sweeper) || read.must_see(truth, *sweeper))
        {
            return Err(format!(
                "a read returned {} despite the newer blind write {}",
                dated(&truth.writes[*older]),
                dated(&truth.writes[sweeper])
            ));
        }
    }
    Ok(())
}
