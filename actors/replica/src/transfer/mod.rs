//! Transfers between replicas.

pub(crate) mod arrivals;
pub(crate) mod merkle_diff;
pub(crate) mod rebuild;
