//! Commands that read and write keys, one at a time or in bulk.

pub mod bench;
mod delete_keys;
pub mod feed;
pub mod keys;
mod lines;
pub mod range;
pub mod scan;
pub mod types;
pub mod watch;
