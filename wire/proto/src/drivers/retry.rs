//! The request driver: every decision between a request's start and its result, without I/O or clocks.
//!
//! The SDK, the Redis gateway and the simulator run the same [`RetryDriver`] for every [`RetryKind`] of
//! request. They perform its [`RetryStep`]s, and report each reply as an [`Attempt`].

mod attempt;
mod confirmations;
mod driver;
mod error;
mod keeping;
mod patience;
mod policy;
mod step;

pub use attempt::Attempt;
pub use confirmations::{ConfirmationQueue, DueConfirmations};
pub use driver::{RetryDriver, RetryKind, RetryRoute, TIMEOUT_MAX};
pub use error::{Cause, OpError};
pub use patience::AttemptLimits;
pub use step::RetryStep;
