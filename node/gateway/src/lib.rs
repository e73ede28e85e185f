//! The gateway: serves Redis and HTTP clients through the node's own coordinator.
//!
//! | module | part |
//! |---|---|
//! | [`redis`], [`http`] | the two protocols, which do not depend on each other |
//! | [`store`] | their requests to the coordinator |
//! | `dealer`, `lock` | spreading connections over threads, and locking their shared state |
//! | [`cause`] | why requests fail, with the status, code and class of each cause |
//! | [`auth`], [`tls`] | identifying clients |
//! | [`stalls`] | input that has waited while the process did not run |
//! | [`config`], [`duration`] | settings |
//! | [`refusals`], `fallbacks`, [`metrics`], [`process`], [`platform`] | reports for the operator |
//!
//! Each connection is one task on one of the node's request threads. Scripts and password hashes run
//! elsewhere. Limits and guarantees apply to the whole node, whatever the number of threads.
//!
//! Operators filter the log by target, so a module whose path differs from its released target declares a
//! `LOG_TARGET`.

pub mod auth;
pub mod cause;
pub mod config;
mod dealer;
pub mod duration;
mod fallbacks;
pub mod http;
mod lock;
pub mod metrics;
pub mod platform;
pub mod process;
pub mod redis;
pub mod refusals;
pub mod stalls;
pub mod store;
mod time_slice;
pub mod tls;
mod watched_files;
