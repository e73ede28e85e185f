//! The record of a run: its event log, the results of its checks, and its coverage.

pub(crate) mod checks;
pub(crate) mod coverage;
pub(crate) mod event_log;
