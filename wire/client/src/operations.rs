//! The request layer: runs one read, write or ring change over the transport, with all its attempts.
//!
//! Deliberately absent: codecs, default options and resolvers, which belong to handles.

mod call;
pub(crate) mod changes;
pub(crate) mod confirm;
pub(crate) mod delivery;
mod overdue;
pub(crate) mod plain;
mod range;
mod send;
pub(crate) mod site_return;
mod site_route;
pub(crate) mod trace;
pub(crate) mod transaction;
mod typed;
