//! The proposer's side of transactions.
//!
//! While a transaction holds a key, the key's calls are [parked](parking). [`cleanup`] ends what transactions
//! leave behind, and [`deferral`] lets its requests share rounds. [`commits`] spares it some requests to
//! primaries. Invariants I-61 and I-62. Deliberately absent: the driver, which runs in the client.

pub(super) mod cleanup;
pub(super) mod commits;
pub(super) mod deferral;
pub(super) mod parking;
