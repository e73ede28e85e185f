//! The Redis protocol of the gateway: serves RESP2 and RESP3 clients.
//!
//! | module | part |
//! |---|---|
//! | `listener`, `sentinel_listener` | accepting connections, and running them on the request threads |
//! | `connection` | reading, pipelining and writing |
//! | `session` | the state of connections, the commands on it, pub/sub and Sentinel |
//! | `transaction` | `MULTI` blocks, scripts, and transactions across keys |
//! | `pop`, `stream_read`, `blocked` | pops and stream reads on several keys, and their blocked clients |
//! | [`keyspace`] | the commands on all keys |
//! | `stall_recovery`, `long_locks` | the repetition of commands that Redis would answer late |
//! | `outcome`, `retry_codes` | the errors and sizes of replies |
//!
//! Deliberately absent: the protocol's syntax and command table, which are in `anser_resp`.

mod batches;
mod blocked;
mod commit_hold;
mod connection;
mod copy_budget;
pub mod keyspace;
mod listener;
mod long_locks;
mod outages;
mod outcome;
mod pop;
mod precedence;
mod requeue;
mod retry_codes;
mod sentinel_listener;
mod session;
mod slow_replicas;
mod stall_recovery;
mod stream_read;
mod transaction;

pub use listener::{SharedRedis, serve};
