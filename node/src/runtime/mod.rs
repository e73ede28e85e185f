//! One node, running: its actors on their threads, the switchboard between them, and the way up and down.
//!
//! Threads: `control` (membership: nothing slow may run beside its timers), `network` (QUIC, client sessions, the
//! coordinator: they talk once a request), one `shard` thread for each replica, the disk's own, and the main thread for
//! HTTP and signals.

mod advertised;
mod authorizer;
mod awaited;
mod boot;
mod budget;
mod certificates;
mod clock;
mod config_drift;
mod data_directory;
mod directory;
mod gauges;
mod known;
mod news;
mod node;
mod peers;
mod readiness;
mod restart;
mod room;
mod roster;
mod saying;
mod seeds;
mod signals;
mod silence;
mod stuck;
mod switchboard;
mod threads;
mod udp_buffers;
mod upgrade;
mod view;

pub use boot::run;
pub use news::{MOST, REMOVED, clock_words};
