//! The access list: revocations and per-keyspace grants, by certificate name.
//!
//! Invariant: the operator who made the latest access change is not revoked, so the cluster always has an
//! administrator. No member's name is revoked. Deliberately absent: the permission that each message needs
//! (`anser_proto::access`).

use super::catalogue::Keyspace;
use super::roster::RosterEntry;
use crate::key::KeyspaceName;
use crate::name::CertificateName;
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// Maximum number of names in the list. Every ring change stores and sends the whole list.
const NAMES_MAX: usize = 4096;
/// Maximum number of grants, over all names.
const GRANTS_MAX: usize = 8192;

/// The operations allowed in a keyspace. Each permission includes the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Permission {
    /// No access.
    None,
    /// Get.
    Read,
    /// Get, put, delete and repair.
    Write,
}

impl Permission {
    /// The name used on the command line and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Permission::None => "none",
            Permission::Read => "read",
            Permission::Write => "write",
        }
    }
}

/// The rights of one listed name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Rights {
    /// Every certificate with this name is refused.
    Revoked,
    /// Only these keyspaces are accessible; none if the map is empty.
    Granted(BTreeMap<KeyspaceName, Permission>),
}

impl Rights {
    /// The accessible keyspaces, sorted by name.
    pub fn grants(&self) -> impl Iterator<Item = (&KeyspaceName, Permission)> {
        let grants = match self {
            Rights::Revoked => None,
            Rights::Granted(grants) => Some(grants),
        };
        grants.into_iter().flatten().map(|(keyspace, permission)| (keyspace, *permission))
    }
}

/// The rights of certificate names. A name that is not listed may read and write every keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessList(BTreeMap<CertificateName, Rights>);

/// A request to change the rights of one name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessChange {
    /// The requesting operator. The receiving node compares it with the connection's certificate.
    pub operator: CertificateName,
    /// The name whose rights change.
    pub name: CertificateName,
    /// The change.
    pub action: AccessAction,
}

/// A change of one name's rights.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessAction {
    /// Refuses the name everywhere, and discards its grants.
    Revoke,
    /// Sets the permission for one keyspace. The first grant withdraws access to all other keyspaces.
    Grant(KeyspaceName, Permission),
    /// Removes the name from the list, which restores access to every keyspace.
    Reset,
    /// Gives the name its rights from a backup, and never widens its access: a listed name keeps its rights,
    /// unless it is to be revoked. Grants for missing keyspaces are left out. Since protocol 4.
    Restore(Rights),
}

/// Why an access change was refused. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AccessError {
    /// An operator tried to revoke its own name.
    #[error(
        "{0} is the name of the certificate in use, and may be the last operator; create another with `anser certs operator`, and \
         revoke {0} with that one"
    )]
    OwnName(CertificateName),
    /// The requesting operator was revoked before the change was decided.
    #[error("operator {0} is revoked; use another operator's profile")]
    OperatorRevoked(CertificateName),
    /// A member's name cannot be revoked.
    #[error("{0} is a member of the cluster; remove it first with `anser cluster remove {0}`")]
    Member(CertificateName),
    /// The name is revoked, so it can neither receive a grant nor join.
    #[error(
        "the name {0} is revoked; issue a certificate with another name, or lift the revocation with `anser access reset {0}`"
    )]
    Revoked(CertificateName),
    /// The list is at its limit.
    #[error(
        "the access list is limited to {NAMES_MAX} names and {GRANTS_MAX} grants; remove names whose certificates have expired with \
         `anser access reset`"
    )]
    Full,
}

impl AccessList {
    /// Whether no name is revoked or restricted.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The listed names with their rights, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&CertificateName, &Rights)> {
        self.0.iter()
    }

    /// The rights of a name; `None` if it is unrestricted.
    pub fn rights(&self, name: &str) -> Option<&Rights> {
        self.0.get(name)
    }

    /// Whether a name is revoked.
    pub fn is_revoked(&self, name: &str) -> bool {
        matches!(self.rights(name), Some(Rights::Revoked))
    }

    /// The effective permission of a name in a keyspace.
    pub fn permission(&self, name: &str, keyspace: &KeyspaceName) -> Permission {
        match self.rights(name) {
            None => Permission::Write,
            Some(Rights::Revoked) => Permission::None,
            Some(Rights::Granted(grants)) => grants.get(keyspace).copied().unwrap_or(Permission::None),
        }
    }

    /// The list after a change.
    pub(super) fn changed(&self, change: &AccessChange) -> Result<AccessList, AccessError> {
        let AccessChange { operator, name, action } = change;
        // Checked here as well as on the connection: two operators may revoke each other concurrently.
        if self.is_revoked(operator.as_str()) {
            return Err(AccessError::OperatorRevoked(operator.clone()));
        }
        let mut list = self.clone();
        match action {
            AccessAction::Revoke | AccessAction::Restore(Rights::Revoked) => {
                if name == operator {
                    return Err(AccessError::OwnName(name.clone()));
                }
                list.0.insert(name.clone(), Rights::Revoked);
            }
            AccessAction::Restore(rights) => _ = list.0.entry(name.clone()).or_insert_with(|| rights.clone()),
            AccessAction::Reset => _ = list.0.remove(name),
            AccessAction::Grant(keyspace, permission) => {
                match list.0.entry(name.clone()).or_insert_with(|| Rights::Granted(BTreeMap::new())) {
                    Rights::Revoked => return Err(AccessError::Revoked(name.clone())),
                    Rights::Granted(grants) if *permission == Permission::None => _ = grants.remove(keyspace),
                    Rights::Granted(grants) => _ = grants.insert(keyspace.clone(), *permission),
                }
            }
        }
        if list.is_within_limits() { Ok(list) } else { Err(AccessError::Full) }
    }

    /// Discards the grants of dropped keyspaces, so that a new keyspace with the same name inherits none. A
    /// name that loses its last grant stays restricted.
    pub(super) fn retain_keyspaces(&mut self, keyspaces: &[Keyspace]) {
        for rights in self.0.values_mut() {
            if let Rights::Granted(grants) = rights {
                grants.retain(|name, _| keyspaces.iter().any(|keyspace| keyspace.name == *name));
            }
        }
    }

    /// A revoked name that belongs to a member, if any.
    pub(super) fn revoked_member(&self, roster: &[RosterEntry]) -> Option<&CertificateName> {
        let mut listed = roster.iter().filter_map(|entry| self.0.get_key_value(entry.name.as_str()));
        listed.find(|(_, rights)| **rights == Rights::Revoked).map(|(name, _)| name)
    }

    /// Checks the list's rules; `Err` names the first broken one.
    pub(super) fn check(&self, roster: &[RosterEntry]) -> Result<(), &'static str> {
        if !self.is_within_limits() {
            return Err("has too many names or grants in its access list");
        }
        if self.revoked_member(roster).is_some() {
            return Err("has a member with a revoked name");
        }
        Ok(())
    }

    fn is_within_limits(&self) -> bool {
        self.0.len() <= NAMES_MAX && self.0.values().flat_map(Rights::grants).count() <= GRANTS_MAX
    }
}

#[cfg(test)]
mod tests;
