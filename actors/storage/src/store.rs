//! The persistent layout of a node's data: commit log segments, SSTables, value tables, slots and
//! the manifest.
//!
//! The log and the slots are built on ordered trees ([`TreeStore`]), and the tables on numbered chunks
//! ([`ChunkStore`]), so the real and the simulated disk share it.
//!
//! Invariant: synced data is either read back or reported as corrupt, never silently missing, and a crash
//! keeps a prefix of each shard's later records. Deliberately absent: threads, batching and files.

pub mod cell;
pub mod check;
mod chunks;
mod copy_rebuild;
mod damage;
pub mod frame;
pub mod index_copy;
pub mod install;
pub mod log;
pub mod log_files;
pub mod log_recovery;
mod manifest;
pub(crate) mod merge_iterator;
mod pins;
pub mod protection;
pub mod recovery;
pub mod salvage;
pub mod scrub;
mod segments;
mod survey;
mod tree_store;
pub(crate) mod value_table;
pub mod witness;

#[cfg(test)]
pub(crate) mod memory;
#[cfg(test)]
mod tests;

pub use chunks::{BUNDLE_CHUNKS, ChunkReader, ChunkSource, ChunkStore};
pub(crate) use copy_rebuild::CopyRebuild;
pub use damage::CompactionError;
pub use manifest::drop_markers::{DropMarker, Drops, TreeSet};
pub use manifest::index_copies::{IndexCopy, RebuiltCopies};
pub use manifest::value_tables::{total_bytes, value_tables_of};
pub use manifest::{BadManifest, Manifest, TableEntry};
pub use pins::TablePins;
pub use segments::{Segment, Segments};
pub use survey::{SurveyReport, Surveys};
pub use tree_store::{StoreError, TreeName, TreeStore, VALUE_BYTES_MAX, Visit};
