//! I-321: while no majority has disk space, a request that adds data fails without effect, and others
//! continue. A register on a nearly full disk grows only in a proposal that needs this replica. Also checked
//! by `requests_apply_once`, `actors/coordinator/tests/coordinator/registers/space.rs` and
//! `actors/replica/src/tests/registers/space.rs`.
//!
//! Checks that while a majority of a key's replicas has disk space, all requests succeed. While it has none,
//! pushes fail without effect, and pops and moves succeed.
//!
//! I-421: moves leave compaction its share of the reserve. If other data has taken that share, they add a
//! bounded size. So does a large move for which compaction has made no room. Also checked by
//! `growth_stops_before_the_share_of_compaction_and_resumes_once_space_is_free`,
//! `loan_ends_once_data_has_grown_and_the_disk_has_lost_space` and `loan_counts_the_copies_of_large_jobs`.

use anser_model::types::operation::Reply;
use anser_proto::client::Failure;
use anser_proto::drivers::retry::{Cause, OpError};

/// Checks a request that must succeed while `low` replicas are low on space.
pub(crate) fn check_success(
    request: &str,
    low: usize,
    result: &Result<Vec<Reply>, OpError>,
) -> Result<(), String> {
    match result {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("{request} ended with {error:?} while {low} replicas were low on space")),
    }
}

/// Checks the pushes that begin once only `with_room` replicas have space, which are no majority. Each of
/// those may apply one push as a proposer, before the votes on it reveal the shortage.
pub(crate) fn check_refusals(
    results: &[Result<Vec<Reply>, OpError>],
    with_room: usize,
) -> Result<(), String> {
    let mut applied = 0;
    for result in results {
        match result {
            Ok(_) => applied += 1,
            Err(OpError { maybe_applied: false, cause: Cause::Denied(Failure::DiskFull), .. }) => {}
            Err(error) => return Err(format!("a push ended with {error:?} while no majority had space")),
        }
    }
    if applied <= with_room {
        return Ok(());
    }
    Err(format!("{applied} pushes were applied while only {with_room} replicas had space"))
}
