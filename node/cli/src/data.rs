//! Commands that read and write keys, one at a time or in bulk.

pub mod backup;
pub mod backup_file;
pub mod bench;
mod bulk;
mod collections;
mod delete_keys;
pub mod export;
pub mod feed;
mod full_scan;
pub mod keys;
mod lines;
pub mod load;
mod preflight;
mod quorum_advice;
pub mod range;
pub mod repository;
pub mod restore;
mod saved;
pub mod scan;
mod siblings;
mod sink;
pub mod types;
pub mod watch;
