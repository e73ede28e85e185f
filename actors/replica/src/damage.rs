//! The response to damaged SSTables and commit logs.
//!
//! Corruption opens [`holes`] for the affected [`extents`], and so do [`lost_records`] of the log. A part
//! that the disk fails to read becomes one of the [`suspects`]. Transfers fill the holes from other replicas.

pub(crate) mod discarded;
pub(crate) mod extents;
pub(crate) mod holes;
pub(crate) mod lost_records;
pub(crate) mod suspects;
