//! The replica's side of a put and a get.
//!
//! A request for a key becomes an [`operation`], and passes [`admission`]. Its key is looked up, which waits
//! in [`fetches`] if a block must be read. [`execution`] then reads the state, [mints](mint) a version, or
//! [merges](merge) another replica's state.
//!
//! The writes that this node accepts as a fallback node are tracked in [`hints`]. Anti-entropy reads
//! [`merkle_nodes`].

pub(crate) mod admission;
pub(crate) mod execution;
pub(crate) mod fetches;
pub(crate) mod footprint;
pub(crate) mod hints;
pub(crate) mod merge;
pub(crate) mod merkle_nodes;
pub(crate) mod mint;
pub(crate) mod operation;
pub(crate) mod peer_reads;
