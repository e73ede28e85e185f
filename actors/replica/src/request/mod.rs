//! Requests to a replica.

pub(crate) mod admission;
pub(crate) mod fetches;
pub(crate) mod hints;
pub(crate) mod merge;
pub(crate) mod mint;
pub(crate) mod operation;
pub(crate) mod scans;
