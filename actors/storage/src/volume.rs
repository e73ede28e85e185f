//! Volumes: the immutable files that hold the chunks of SSTables, value tables and index copies.
//!
//! The **data** of a volume is the concatenation of its chunks. It is cut into **rows** of equal size,
//! without regard to the ends of chunks. A final **parity row** is the XOR of the others, and restores any
//! one of them. The volume's [`RowMap`] locates its rows and chunks.
//!
//! Deliberately absent: the files, which a disk writes as a [`RowSink`] and reads as [`VolumeFiles`]; and
//! the durable list of volumes, which is the [catalogue](crate::catalogue).

mod builder;
mod choice;
mod index;
mod map;
mod reader;
mod rewrite;
#[cfg(test)]
pub(crate) mod tests;

pub use builder::{RowSink, VolumeBuilder};
pub use choice::{DiskActivity, choose_rewrite};
pub use index::{ChunkSpan, VolumeChange, VolumeIndex, VolumeUsage};
pub use map::{ChunkExtent, ROW_BYTES, Row, RowMap};
pub use reader::{VolumeFiles, VolumeReader};
pub use rewrite::{Rewrite, RewriteError};
