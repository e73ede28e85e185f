//! Commands and parts that move many keys: `anser load` and `anser export`, and what backups share with them.
//!
//! A [`full_scan`] reads every key in its [`saved`] form, and the [`writer`] stores keys from any source.

pub(crate) mod collections;
pub mod export;
pub(crate) mod full_scan;
pub mod load;
pub(crate) mod preflight;
pub(crate) mod saved;
pub(crate) mod siblings;
pub(crate) mod sink;
pub(crate) mod writer;
