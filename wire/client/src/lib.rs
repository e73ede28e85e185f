//! The asynchronous Rust client for Anser, a Dynamo-style key-value store. It runs on Tokio and connects over
//! QUIC with mutual TLS. It sends each request directly to a replica of the key, and fails over to other
//! nodes.
//!
//! # Example
//!
//! ```no_run
//! use anser_client::{Client, ContextArg, GetOptions, Key, KeyspaceName, Profile, PutOptions};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(Profile {
//!     addresses: vec!["127.0.0.1:7400".parse()?],
//!     ca: "certs/ca.pem".into(),
//!     cert: "certs/client.pem".into(),
//!     key: "certs/client.key".into(),
//! })
//! .await?;
//! let (keyspace, key) = (KeyspaceName::new("default")?, Key::new("cart")?);
//! client.put(&keyspace, &key, "bread", PutOptions::default()).await?;
//!
//! // To update a key, read it and write with the context of that read.
//! let found = client.get(&keyspace, &key, GetOptions::default()).await?;
//! let options = PutOptions { context: ContextArg::Token(found.context), ..PutOptions::default() };
//! client.put(&keyspace, &key, "bread, milk", options).await?;
//! client.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Conflicts
//!
//! By default, concurrent writes to a key are all kept, as *siblings*. [`Client::get`] returns them in
//! [`Found::versions`]. To resolve the conflict, merge their values and write the result with
//! [`Found::context`]. The client neither merges siblings nor caches values.
//!
//! # Errors and retries
//!
//! The client retries an operation until its timeout, which is [`TIMEOUT_DEFAULT`] unless the options set
//! another. All attempts of a write carry one request ID, by which replicas recognize a retry. If a write
//! returns an error, [`PutError::certainty`] distinguishes two cases:
//!
//! - [`Certainty::Failed`]: the write was not applied, and never will be.
//! - [`Certainty::Unknown`]: the write may have been applied. Read the key to find out.
//!
//! # Administration
//!
//! [`Client`] also manages [`keyspaces`], the [`ring`] and [`access`] rights, and runs [`Client::repair`].

pub mod access;
mod attempt;
mod bootstrap;
mod changes;
mod client;
mod clock;
mod differences;
mod disk_space;
mod error;
mod keeper;
pub mod keyspaces;
mod losses;
mod options;
mod peer;
mod plan;
mod profile;
mod pursuit;
mod renewal;
mod repair;
pub mod ring;
mod route;
mod runs;
mod shared;
mod view;

pub use anser_model::{Key, KeyspaceName, Level};
pub use anser_proto::client::{ClusterReply, ContextArg, GetReceipt, MemberView, PutReceipt, ShownVersion};
pub use anser_quic::{BadHostPort, HostPort, Unresolved};
pub use changes::RingError;
pub use client::{Client, Counts};
pub use differences::Differences;
pub use error::{Certainty, ClusterError, ConnectError, GetError, HostError, PutError, Tried};
pub use losses::Losses;
pub use options::{Found, GetOptions, PutOptions, TIMEOUT_DEFAULT, TIMEOUT_MAX, Written};
pub use plan::PlannedMember;
pub use profile::{HostProfile, Profile, ProfileError};
pub use repair::{Repair, RepairError};
