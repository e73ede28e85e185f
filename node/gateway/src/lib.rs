//! The Redis gateway: serves RESP2 and RESP3 clients through the node's own coordinator.
//!
//! | module | part |
//! |---|---|
//! | `listener`, `clients` | accepting connections; their number and memory |
//! | `connection` | reading, pipelining and writing |
//! | `session` | a connection's state, and the commands on it |
//! | `transaction`, `script`, `pop`, [`keyspace`] | the commands that take several requests |
//! | `atomic` | transactions across keys |
//! | `blocked` | the queues of blocked pops |
//! | `topics`, `subscriber` | the subscriptions of pub/sub, whose commands are in `session` |
//! | [`refusals`], [`metrics`], [`process`] | reports for the operator |
//! | [`store`] | requests to the coordinator, also those of the node's HTTP API |
//! | [`auth`], [`tls`] | identifying clients |
//!
//! Everything runs on the network thread, one task per connection, so the gateway adds no thread switch. Only
//! scripts and password hashes run elsewhere. Deliberately absent: the protocol's syntax and command table,
//! which are in `anser_resp`.

mod atomic;
pub mod auth;
mod blocked;
mod clients;
pub mod config;
mod connection;
pub mod keyspace;
mod listener;
pub mod metrics;
mod outcome;
mod pop;
pub mod process;
pub mod refusals;
mod retry_codes;
mod script;
mod session;
pub mod store;
mod subscriber;
mod time_slice;
pub mod tls;
mod topics;
mod transaction;
mod watched_files;

pub use listener::serve;
