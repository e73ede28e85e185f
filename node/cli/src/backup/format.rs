//! The backup file format: a stream of [`records`] inside compressed, checksummed [`blocks`]. An incremental
//! file holds its difference from a [`base`], and is read as a [`chain`].
//!
//! Invariants: a file is complete only if it ends with its summary record, and no key is returned before all
//! its versions have passed their checksums. Deliberately absent: an index, so that a backup can be written
//! to a pipe and read from one.

mod base;
mod batches;
mod blocks;
mod chain;
mod encoder;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod reader;
mod records;
mod segment;
#[cfg(test)]
mod tests;

pub use base::BaseId;
pub use batches::{BackupBatches, EntryReader};
pub use blocks::BadBackup;
pub use chain::{CHAIN_FILES_MAX, Chain};
pub use encoder::BackupEncoder;
pub use reader::{BackupEntry, BackupReader};
pub use records::{BackupHeader, BackupSummary};
pub use segment::{SegmentItem, SegmentReader};
