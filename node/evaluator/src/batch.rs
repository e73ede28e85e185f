//! Combines the scripts, moves and atomic blocks that wait for one key of a linearizable keyspace.
//!
//! A gateway [queues](Queues) its calls by key. It takes the waiting calls as a *batch*, evaluates them in
//! order on *guesses* of their keys, and confirms all guesses and writes in one step:
//!
//! | the batch | is confirmed by | writes |
//! |---|---|---|
//! | uses no key | nothing | 0 |
//! | only reads one key | a quorum read | 0 |
//! | only reads several keys | two passes of quorum reads | 0 |
//! | changes one key that nobody else wants | `Apply` | 1 |
//! | any other | a transaction: lock the primary, `Replace` the secondaries' drafts, `Commit` | 2 or 3 |
//!
//! Invariants:
//!
//! - I-65: no reply, error or message of a call leaves an unconfirmed guess. At the commit, every written key
//!   is locked, and every draft comes from the last evaluation. Every other used key is locked too, or has
//!   passed its inspections. A listing of keys is not confirmed.
//! - I-66: every call joins its batch before the confirming request begins, and is answered after it. The
//!   order within a batch therefore agrees with real time. An unknown commit is unknown for all its calls,
//!   and none of them runs again.
//!
//! The gateway and the simulator provide the effects, as a [`BatchHost`]. Deliberately absent: keeping a lock
//! between batches, which would starve the other gateways.

mod attempt;
mod drafts;
mod evaluation;
mod guesses;
mod homes;
mod host;
mod inspections;
mod interruption;
mod lease;
mod queues;
#[cfg(test)]
mod tests;

pub use host::{BatchCall, BatchHost, CallFailure, CallOutcome, ErrorScope, Evaluated, HoldOrder};
pub use queues::{Queues, Turn, run_alone};
