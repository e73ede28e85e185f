//! The messages of change feeds: a client's [`read`] requests, and the [`changes`] that replicas list for
//! them.

pub mod changes;
pub mod read;
