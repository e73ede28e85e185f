//! The SSTable format: an immutable, sorted map from keys to complete key states, or to their [`Head`]s.
//!
//! An SSTable consists of blocks ([`block`]) of about [`BLOCK_BYTES`] or four times that, followed by its
//! metadata ([`TableMeta`]): key range, counts, block index and Bloom filter. Each block, and the metadata,
//! is stored as one or more chunks of at most [`chunk::CHUNK_BYTES`] ([`chunk`]). Chunks are numbered from 0
//! across the SSTable, and a block's number is that of its first chunk. Block addresses therefore stay small,
//! and so do stored values.
//!
//! Deliberately absent: where chunks are stored, and multiple entries per key.

pub mod block;
pub(crate) mod bloom;
pub mod chunk;
mod expiry_index;
mod head;
mod lsns;
mod meta;
pub(crate) mod references;
mod writer;

#[cfg(test)]
mod tests;

pub use block::BLOCK_BYTES;
pub use expiry_index::ExpiredData;
pub(crate) use head::PURGED_STATE;
pub use head::{Head, Stored, ValueLocation};
pub use lsns::split_lsn;
pub use meta::{BadTable, TableMeta};
pub(crate) use writer::compression_of;
pub use writer::{FinishedTable, TableEncoder, write};
