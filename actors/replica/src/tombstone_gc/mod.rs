//! Tombstone GC.

pub(crate) mod run;
