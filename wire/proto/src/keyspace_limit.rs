//! The limits on a keyspace's size on one node: its quota, and the margin that it leaves for other keyspaces.
//!
//! A keyspace is *full* on a node where it has reached either. Each node decides that from its own tables,
//! and tells the other members. Deliberately absent: accounting over the whole cluster.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use anser_model::{KeyspaceId, KeyspaceName};
use serde::{Deserialize, Serialize};

/// The keyspaces that are full on one node.
pub type FullKeyspaces = BTreeMap<KeyspaceId, KeyspaceLimit>;

/// The reason why a keyspace is full on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum KeyspaceLimit {
    /// It stores as much as its quota allows.
    Quota,
    /// The remaining disk space is kept for the other keyspaces.
    Margin,
}

/// One keyspace on one node, for an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyspaceSize {
    /// The keyspace.
    pub name: KeyspaceName,
    /// Its estimated size in tables.
    pub bytes: u64,
    /// The limit that it has reached, if any.
    pub reached: Option<KeyspaceLimit>,
}

impl KeyspaceLimit {
    /// The name in JSON and in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            KeyspaceLimit::Quota => "quota",
            KeyspaceLimit::Margin => "margin",
        }
    }

    /// States that a keyspace has reached this limit.
    pub fn cause(self, keyspace: &KeyspaceName) -> String {
        match self {
            KeyspaceLimit::Quota => format!("keyspace {keyspace} has reached its quota"),
            KeyspaceLimit::Margin => {
                format!("keyspace {keyspace} must leave the rest of a nearly full disk to other keyspaces")
            }
        }
    }

    /// What lets the keyspace grow again.
    pub fn remedy(self, keyspace: &KeyspaceName) -> String {
        match self {
            KeyspaceLimit::Quota => {
                format!("delete keys, or raise the quota with `anser keyspace alter {keyspace} --quota SIZE`")
            }
            KeyspaceLimit::Margin => "delete keys or add space".into(),
        }
    }
}
