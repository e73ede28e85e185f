//! The request layer: runs one read, write or ring change over the transport, with all its attempts.
//!
//! Deliberately absent: codecs, default options and resolvers, which belong to handles.

pub(crate) mod changes;
pub(crate) mod plain;
pub(crate) mod send;
pub(crate) mod trace;
mod typed;
pub(crate) mod versions;
