//! I-48: while disks or a node are slow, but a quorum can answer within the timeout, requests succeed in
//! keyspaces of both modes. A client loses at most one request, and 5 % of the others. The `slow` profiles
//! check it.
//!
//! Each client is judged alone. In a total, the quick requests of the others would hide a client whose every
//! request times out.

/// A client may lose this many requests before the nodes have measured the slowdown.
const ONSET_FAILURES: u64 = 1;
/// Beyond those, one request in this many may fail, as when a slow node is tried again.
const FAILURE_ONE_IN: u64 = 20;

/// The requests of one client that ended during a slowdown.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub requests: u64,
    pub failures: u64,
}

/// Checks the tally of each client.
pub(crate) fn check(tallies: &[Tally]) -> Result<(), String> {
    for (client, Tally { requests, failures }) in tallies.iter().enumerate() {
        if *failures > ONSET_FAILURES + requests / FAILURE_ONE_IN {
            return Err(format!("{failures} of {requests} requests of client {client} failed"));
        }
    }
    Ok(())
}
