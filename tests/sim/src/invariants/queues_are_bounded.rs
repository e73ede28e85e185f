//! Every queue stays within its bound: mailboxes, coordinator operations, a shard's pending requests and
//! memtables, and disk requests.

/// Checks the size of one queue.
pub(crate) fn check(name: &str, holds: usize, bound: usize) -> Result<(), String> {
    if holds <= bound { Ok(()) } else { Err(format!("{name}: {holds} exceeds the bound {bound}")) }
}
