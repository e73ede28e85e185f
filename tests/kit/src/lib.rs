//! Real Anser processes for tests and benchmarks.
//!
//! | to | use |
//! |---|---|
//! | run a cluster with `anser dev` | [`TestCluster`] |
//! | run nodes from their own configuration files | [`standalone`] |
//! | run a workload that checks its own writes | [`ledger`] |
//! | generate any other load, and check its reads | [`load`], [`history`] |
//! | call the HTTP data API | [`api_client`] |
//! | run a command to completion | [`run`] |
//! | run any other process | [`Running`] |
//!
//! Every process ends when its owner is dropped, and every wait has a deadline. Failures are panics.

pub mod api_client;
mod cluster;
mod command;
pub mod commit_log;
pub mod history;
mod http_client;
pub mod ledger;
pub mod load;
mod node;
mod permit;
mod platform;
mod ports;
mod process;
mod running;
pub mod standalone;
mod wait;

pub use cluster::{Setup, TestCluster};
pub use command::{CommandOutput, binary, node_command, program, run};
pub use http_client::{Sample, http, http_get, samples};
pub use node::{Paused, TestNode};
pub use permit::ClusterPermit;
pub use platform::memory::{self, resident_bytes};
pub use platform::resources::{descriptors, descriptors_except, threads};
pub use platform::spawn_confined;
pub use ports::free_port;
pub use process::{is_alive, signal};
pub use running::Running;
pub use rustix::process::Signal;
pub use wait::{READY_WITHIN, SOON, STOP_WITHIN, block_on, wait_for};

/// Compiles the programs in the README and the manual. They are not in the SDK's package.
#[cfg(doctest)]
mod manual {
    #[doc = include_str!("../../../README.md")]
    struct Readme;

    #[doc = include_str!("../../../node/docs/reference/queries.md")]
    struct Queries;
    #[doc = include_str!("../../../node/docs/reference/watch.md")]
    struct Watches;
    #[doc = include_str!("../../../node/docs/reference/transactions.md")]
    struct Transactions;

    #[doc = include_str!("../../../node/docs/reference/types.md")]
    struct Types;

    #[doc = include_str!("../../../node/docs/reference/sdk.md")]
    struct Sdk;
}
