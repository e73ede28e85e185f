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
mod admin;
mod attempt;
mod bootstrap;
mod client;
mod clock;
mod error;
pub mod keyspaces;
mod monitor;
mod options;
mod peer;
mod profile;
mod renewal;
mod retry;
pub mod ring;
mod routing;
mod shared;

pub use admin::changes::RingError;
pub use admin::differences::Differences;
pub use admin::losses::Losses;
pub use admin::plan::PlannedMember;
pub use admin::repair::{Repair, RepairError};
pub use anser_model::{Key, KeyspaceName, Level};
pub use anser_proto::client::{ClusterReply, ContextArg, GetReceipt, MemberView, PutReceipt, ShownVersion};
pub use anser_quic::{BadHostPort, HostPort, Unresolved};
pub use client::{Client, Counts};
pub use error::{Certainty, ClusterError, ConnectError, GetError, HostError, PutError, Tried};
pub use options::{Found, GetOptions, PutOptions, TIMEOUT_DEFAULT, TIMEOUT_MAX, Written};
pub use profile::{HostProfile, Profile, ProfileError};
