//! A client's retry decisions, without I/O or clocks, so that the SDK and the simulator run the same code.
//!
//! [`Attempt`] classifies one reply, [`RetryPolicy`] decides on the attempts of any operation,
//! [`RegisterRetries`] adds the rules of requests in linearizable keyspaces, and [`UpdateRetries`] those of
//! typed commands in available ones.

mod attempt;
mod policy;
mod register;
mod update;

pub use attempt::Attempt;
pub use policy::{Cause, Decision, OpError, RetryPolicy};
pub use register::{RegisterRetries, Step};
pub use update::UpdateRetries;
