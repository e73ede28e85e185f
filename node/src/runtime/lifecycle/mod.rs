//! Starting and stopping a node: configuration, signals, the data directory and the order of startup.

mod allocator;
pub(super) mod boot;
mod conversion;
mod data_directory;
mod gateway;
mod node;
mod opening;
mod restart;
mod signals;
mod spawn;
