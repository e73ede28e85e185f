//! Reads beyond one key at one time: [`scan`]s and range queries, [`snapshot`]s, and the [`tickets`] of
//! watches.

pub(crate) mod scan;
pub(crate) mod snapshot;
pub(crate) mod tickets;
pub(crate) mod validate;
