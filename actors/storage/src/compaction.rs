//! SSTable compaction: the strategies ([`choice`], [`value_gc`]) and their execution ([`merge`]).
//!
//! Deliberately absent: scheduling and throttling, which belong to the compactor actor.

pub mod choice;
pub mod merge;
mod partition_merge;
mod relocation;
pub mod value_gc;

#[cfg(test)]
mod tests;

pub use choice::{CompactionChoice, ShardActivity, ShardConditions, SortedRun, choose};
pub use merge::{Compacted, Compaction, RemainingTables, replacement};
pub use partition_merge::PartitionMerge;
