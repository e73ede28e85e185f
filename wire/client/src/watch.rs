//! Waiting for changes of a key or a range. See [`KeyspaceHandle::watch`](crate::KeyspaceHandle::watch) and
//! [`Range::watch`](crate::scan::Range::watch).
//!
//! A watch is an ordinary read, which is repeated when a replica reports a change. It notices a lost report
//! within five seconds. It first reports the current state. It then reports the latest state whenever that
//! differs, and **may skip intermediate ones**. It runs only while it is read, so a slow consumer builds no
//! backlog.
//!
//! # Errors
//!
//! | error | when | the watch |
//! |---|---|---|
//! | [retryable](crate::Error::is_retryable) | the first read has failed, or all reads for 30 s | continues |
//! | `Decode`, `WrongType`, `Conflict` | as for a get | continues with the next change |
//! | any other | for example, the keyspace was dropped or a grant removed | ends |

mod key;
mod marker;
mod range;
mod run;

pub use key::Watch;
pub use marker::Marker;
pub use range::{Change, RangeEvent, RangeWatch};
