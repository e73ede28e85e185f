//! Lists of names in messages to operators.

use super::catalogue::Replicas;
use super::record::Record;
use crate::id::NodeId;
use crate::key::KeyspaceName;
use crate::name::NodeName;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

/// The names with `separator` between them.
pub(super) fn joined(names: &[impl ToString], separator: &str) -> String {
    names.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}

impl Record {
    /// The sorted names of the selected members.
    pub(super) fn member_names(&self, is_selected: impl Fn(&NodeId) -> bool) -> Vec<NodeName> {
        let selected = self.roster.iter().filter(|entry| is_selected(&entry.member.node));
        let mut names: Vec<NodeName> = selected.map(|entry| entry.name.clone()).collect();
        names.sort_unstable();
        names
    }

    /// The names of the keyspaces that have this replication setting.
    pub(super) fn keyspace_names(&self, profile: &Replicas) -> Vec<KeyspaceName> {
        let keyspaces = self.keyspaces.iter().filter(|keyspace| keyspace.replicas == *profile);
        keyspaces.map(|keyspace| keyspace.name.clone()).collect()
    }
}
