//! The proposer's side of paged collections.
//!
//! Requests load a [`working_set`] of pages, and [`upkeep`] writes and deletes pages in the background. Both
//! send their requests in [waves](wave). Invariants I-70 to I-72.

pub(super) mod upkeep;
pub(super) mod wave;
pub(super) mod working_set;
