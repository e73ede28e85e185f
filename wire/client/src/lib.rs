//! The Rust client for Anser, a Dynamo-style key-value store. It runs on Tokio and connects over QUIC with
//! mutual TLS. It sends each request directly to a replica of the key, and fails over to other nodes. Every
//! member of the cluster must run release 0.6.0 or later.
//!
//! # Getting started
//!
//! Start a local cluster with `anser dev`, and run this program in the same directory:
//!
//! ```no_run
//! #[derive(Debug, serde::Serialize, serde::Deserialize)]
//! struct User {
//!     name: String,
//! }
//!
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> anser_client::Result<()> {
//!     let db = anser_client::connect().await?;
//!     let users = db.keyspace("default").json::<User>();
//!     users.put("ada", &User { name: "Ada Lovelace".into() }).await?;
//!     println!("{:?}", users.get("ada").await?);
//!     Ok(())
//! }
//! ```
//!
//! | to | use |
//! |---|---|
//! | connect | [`connect`], or [`Client::builder`] for your own hosts and credentials |
//! | choose a keyspace | [`Client::keyspace`] |
//! | choose a value type | [`KeyspaceHandle::text`], [`KeyspaceHandle::json`] |
//! | read and write a key | [`KeyspaceHandle::get`], [`KeyspaceHandle::put`], [`KeyspaceHandle::delete`] |
//! | change a value | [`KeyspaceHandle::update`] with [`KeyspaceHandle::resolve`] |
//! | use counters, maps, sets, sorted sets and lists | [`types`] |
//! | write conditionally, or take a lock | [`linearizable`] |
//! | see siblings, times and contexts | [`KeyspaceHandle::entry`] |
//! | read and write many keys | [`KeyspaceHandle::get_many`], [`KeyspaceHandle::put_many`] |
//! | list keys and values | [`KeyspaceHandle::scan`] |
//! | read the keys of a group in order | [`KeyspaceHandle::range`] |
//! | delete a group or a prefix | [`KeyspaceHandle::delete_group`], [`KeyspaceHandle::delete_prefix`] |
//! | wait for changes | [`watch`] |
//! | follow a whole keyspace | [`feed`] |
//! | set a TTL, consistency level or timeout | the methods of a [`request`] or a [`KeyspaceHandle`] |
//! | follow connections and failovers | [`Client::events`] |
//! | manage the cluster | [`keyspaces`], [`ring`], [`access`], [`Client::repair`] |
//!
//! # Conflicts
//!
//! Unless a keyspace is [`linearizable`], two concurrent updates of a key both succeed, and the key keeps
//! both values as *siblings*. A resolver tells the handle how to merge them:
//!
//! ```no_run
//! use std::collections::BTreeSet;
//!
//! # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
//! let carts = db.keyspace("default").json::<BTreeSet<String>>().resolve(|a, b| &a | &b);
//! let phone = carts.update("cart", |cart| { cart.insert("milk".into()); });
//! let laptop = carts.update("cart", |cart| { cart.insert("eggs".into()); });
//! tokio::try_join!(phone.send(), laptop.send())?;
//! let cart = carts.get("cart").await?.unwrap_or_default();
//! assert!(cart.contains("milk") && cart.contains("eggs"));
//! # Ok(()) }
//! ```
//!
//! Without a resolver, reading such a key is an [`ErrorKind::Conflict`] that carries the siblings. A
//! keyspace created as last-write-wins has no siblings: it keeps only the latest of concurrent updates.
//!
//! # Errors and retries
//!
//! The client retries a request until its timeout, which is [`TIMEOUT_DEFAULT`] unless you set another. All
//! attempts of a write carry one request ID, by which replicas recognize a retry. An [`Error`] then tells a
//! write that *failed* from one whose outcome is [*unknown*](Error::is_unknown), and a
//! [temporary](Error::is_retryable) cause from a final one. Requests are [cancel-safe](request#cancellation).
//!
//! # Cargo features
//!
//! | feature | adds |
//! |---|---|
//! | `blocking` | the module `blocking`, for programs without an async runtime |
//! | `metrics` | latencies, outcomes and events as `anser_sdk_*`, through the crate `metrics` |
//! | `tracing` | a `DEBUG` span for each read and write, and an event for each failed attempt |
//! | `ring`, the default, or `aws-lc-rs` | the crypto provider of rustls |
//!
//! rustls has a default provider only while exactly one is enabled in the whole program, and otherwise its
//! builders panic. So if your program uses rustls with aws-lc-rs, which is the default of rustls, give this
//! crate `default-features = false, features = ["aws-lc-rs"]`.

pub mod access;
mod admin;
#[cfg(feature = "blocking")]
pub mod blocking;
mod builder;
mod client;
pub mod codec;
pub mod delete;
mod entry;
mod error;
mod events;
pub mod feed;
mod handle;
pub mod keyspaces;
pub mod linearizable;
mod low_level;
#[cfg(feature = "metrics")]
mod meter;
mod operations;
mod options;
mod profile;
mod replace;
pub mod request;
mod revision;
pub mod ring;
pub mod scan;
mod site;
mod transport;
pub mod types;
pub mod watch;

pub use admin::data_centres::{DataCentre, WanLink};
pub use admin::differences::Differences;
pub use admin::hints::UndeliveredHints;
#[doc(hidden)]
pub use admin::holes::OpenHoles;
pub use admin::keyspace_sizes::KeyspaceSizes;
pub use admin::losses::Losses;
pub use admin::plan::PlannedMember;
pub use admin::repair::Repair;
#[doc(hidden)]
pub use admin::samples::NoSample;
pub use anser_model::{Key, KeyspaceName, Level};
pub use anser_proto::client::{ClusterReply, ContextArg, GetReceipt, MemberView, PutReceipt, ShownVersion};
pub use anser_quic::{BadHostPort, HostPort, Unresolved};
pub use builder::{ClientBuilder, connect};
pub use bytes::Bytes;
pub use client::{Client, Counts};
pub use codec::IntoBytes;
pub use entry::{Entry, Stored, Version};
pub use error::{Certainty, ClusterError, ConnectError, GetError, HostError, PutError, Tried};
pub use error::{Error, ErrorKind, RepairError, Result, RingError, Shortfall};
pub use events::{ClientEvent, ClientEvents};
pub use handle::KeyspaceHandle;
pub use options::{Found, GetOptions, PutOptions, TIMEOUT_DEFAULT, TIMEOUT_MAX, Written};
pub use profile::{HostProfile, Profile, ProfileError};
pub use replace::StoredValue;
pub use revision::Revision;
pub use site::Site;

/// Compiles the program in the package's README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
