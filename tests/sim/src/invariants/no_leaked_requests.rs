//! An idle cluster holds no coordinator operations and no unanswered requests.

/// Checks one actor of an idle cluster.
pub(crate) fn check(name: &str, operations: usize, requests: usize) -> Result<(), String> {
    if operations == 0 && requests == 0 {
        Ok(())
    } else {
        Err(format!("{name} holds {operations} operations and {requests} unanswered requests while idle"))
    }
}
