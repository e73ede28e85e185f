//! SSTable compaction: the strategy ([`choice`]) and its execution ([`merge`]).
//!
//! Deliberately absent: scheduling and throttling, which belong to the compactor actor.

pub mod choice;
pub mod merge;

#[cfg(test)]
mod tests;

pub use choice::{Activity, Choice, Conditions, SortedRun, choose};
pub use merge::{Compacted, Compaction};
