//! The choice of the site (data centre) that serves a client's requests at local levels, without I/O or
//! clocks.
//!
//! The SDK and the simulator keep a [`SiteChoice`] for each keyspace, and a [`SiteRequest`] beside each
//! [`RetryDriver`](crate::drivers::retry::RetryDriver). The choice is not per client, since keyspaces differ
//! in their sites and their grants.

mod choice;
mod request;
#[cfg(test)]
mod tests;

pub use choice::{
    Acknowledgement, COPY_TIMEOUT, HomeQuery, QUERY_INTERVAL, SiteChange, SiteChoice, SitePolicy,
};
pub use request::{NodeHealth, SiteCandidate, SiteRequest, SiteUse, is_local};
