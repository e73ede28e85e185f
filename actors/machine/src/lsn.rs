//! Positions in the commit log, which disk requests and memtable entries refer to.

/// A log sequence number: the position of a record in one shard's commit log. Consecutive records differ by
/// one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lsn(pub u64);
