//! Detects a stale data directory, such as one that was restored from a backup or snapshot.
//!
//! A directory cannot detect this alone, because any marker inside it is rolled back too. Instead, every
//! probe carries a *mark*: the directory's ID and its count of durable log records. Each node remembers the
//! highest mark of every peer, and the directories that the peer has replaced ([`PeerDirectories`]). At
//! startup, a node compares its own directory with the marks that the other members remember
//! ([`OwnDirectory`]).
//!
//! Invariants: a peer's mark is durable here within seconds of being reported. A directory is trusted only
//! after every other member has confirmed it, is dead, or has missed a timeout. One contradiction makes it
//! permanently stale.
//!
//! Deliberately absent: the quarantine of a stale directory, which is the host's job; and a counter in every
//! write acknowledgement. That would be exact, but its receiver would have to persist it before counting the
//! acknowledgement, and acknowledgements to a node's own coordinator reach no other node.

mod own;
mod peers;
#[cfg(test)]
mod tests;

pub(crate) use own::OwnDirectory;
pub(crate) use peers::PeerDirectories;
