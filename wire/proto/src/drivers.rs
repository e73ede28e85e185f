//! The decisions of clients, as state machines without I/O or clocks.
//!
//! The SDK, the gateways and the simulator all run these drivers, so the simulator tests the logic that
//! ships. Start with [`retry`], which takes one request from its first attempt to its result.

pub mod client_clock;
pub mod feed;
pub mod overload;
pub mod prefetch;
pub mod range;
pub mod retry;
pub mod site;
pub mod snapshot;
pub mod transaction;
pub mod watch;
