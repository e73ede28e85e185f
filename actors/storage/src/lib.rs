//! The sans-I/O core of the LSM storage engine: memtable, commit log and SSTable formats, block cache,
//! compaction, volumes, catalogues and recovery.
//!
//! Every entry is a key's complete state. Writers read and merge before they write, so reads need only the
//! newest entry. Large states are stored in value tables, which compaction does not rewrite.
//!
//! Deliberately absent: the disk itself (the machine that owns an [`Engine`] reaches it through effects),
//! threads, and the merging of key states.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod cache;
pub mod catalogue;
mod checksum;
pub mod compaction;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
mod dropped_trees;
mod engine;
mod envelope;
pub mod identity;
mod mask;
mod memtable;
mod merkle_deltas;
pub mod record;
pub mod store;
mod store_key;
pub mod table;
pub mod volume;

pub use engine::{
    BATCH_KEYS_MAX, BatchStep, BlockId, BlockRange, DamageExtent, Engine, EngineLimits, EntryPage,
    FoundState, LOG_PER_MEMTABLE, Lookup, LookupBatch, NeedsValues, PendingLookup, PinnedData, Scan,
    ScanStep,
};
pub use memtable::Memtable;
pub use merkle_deltas::{MerkleDeltas, fingerprint_of};
pub use store_key::{StoreKey, bounds_of, group_of, hash_of_key, partitions_of};
pub use table::{ExpiredData, Stored};
