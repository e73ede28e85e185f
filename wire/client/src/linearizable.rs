//! Linearizable keyspaces: conditional writes, atomic updates, transactions, counters and leases.
//!
//! Each key of such a keyspace is a consensus register. Every operation takes effect at one instant between
//! its call and its return, and needs a majority of the key's replicas. Consistency levels are ignored.
//!
//! ```no_run
//! use anser_client::{ErrorKind, KeyspaceName};
//!
//! # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
//! db.create_linearizable_keyspace(&KeyspaceName::new("names")?, Default::default()).await?;
//! match db.keyspace("names").put("ada", "user 17").if_absent().await {
//!     Ok(stored) => println!("registered at revision {:?}", stored.revision),
//!     Err(error) if error.kind() == ErrorKind::ConditionFailed => println!("the name is taken"),
//!     Err(error) => return Err(error),
//! }
//! # Ok(()) }
//! ```
//!
//! | to | use |
//! |---|---|
//! | write conditionally | [`Put::if_absent`], [`Put::if_revision`], [`Delete::if_revision`] |
//! | change a value atomically | [`KeyspaceHandle::update`], [`KeyspaceHandle::try_update`] |
//! | change several keys atomically | [`KeyspaceHandle::transaction`] |
//! | count | [`KeyspaceHandle::increment`] |
//! | lock, or elect a leader | [`KeyspaceHandle::lease`] |
//! | run several commands on one key in one step | [`KeyspaceHandle::execute`] |
//!
//! # Unknown outcomes
//!
//! A write takes effect at most once, however often the client resends it. If its outcome is
//! [unknown](crate::Error::is_unknown), it can still take effect later, **even after a read that missed it**.
//! A write with `if_revision` is excluded once the key has another revision, so it is safe to repeat.
//!
//! [`Put::if_absent`]: crate::request::Put::if_absent
//! [`Put::if_revision`]: crate::request::Put::if_revision
//! [`Delete::if_revision`]: crate::request::Delete::if_revision
//! [`KeyspaceHandle::update`]: crate::KeyspaceHandle::update
//! [`KeyspaceHandle::try_update`]: crate::KeyspaceHandle::try_update
//! [`KeyspaceHandle::increment`]: crate::KeyspaceHandle::increment
//! [`KeyspaceHandle::transaction`]: crate::KeyspaceHandle::transaction
//! [`KeyspaceHandle::lease`]: crate::KeyspaceHandle::lease
//! [`KeyspaceHandle::execute`]: crate::KeyspaceHandle::execute

mod command;
pub(crate) mod execute;
mod lease;
mod modes;
mod transaction;

pub use crate::revision::{Revision, revision_of};
pub use command::{Command, Reply};
pub use lease::{Holder, Lease, LeaseRequest};
pub use modes::Mode;
pub use transaction::Transaction;
