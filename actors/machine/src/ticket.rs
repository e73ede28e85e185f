//! The ticket of a disk request, by which a shard recognizes the reply.

/// Matches a fetch with its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FetchId(pub u64);
