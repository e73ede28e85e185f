//! A client's retry decisions, without I/O or clocks, so that the SDK and the simulator run the same code.
//!
//! [`Attempt`] classifies one reply, [`RetryPolicy`] decides on the attempts of any operation, and
//! [`RegisterRetries`] adds the rules of requests in linearizable keyspaces.

mod attempt;
mod policy;
mod register;

pub use attempt::Attempt;
pub use policy::{Cause, Decision, OpError, RetryPolicy};
pub use register::{RegisterRetries, Step};
