//! A member on the command line: its name, ID or address, as `cluster status` prints them.
//!
//! Invariant: an argument never selects one of several members. A name takes precedence over an ID.
//! Deliberately absent: host names, since a lookup could select another member than the operator has seen.

use crate::failure::Failure;
use anser_client::MemberView;
use anser_client::ring::NodeName;
use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

/// The length of an ID in `cluster status`. A shorter prefix could be a misspelt name.
const ID_DIGITS_MIN: usize = 8;

/// An argument that refers to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberRef {
    /// A name or the beginning of an ID, whose digits are also a valid name.
    NameOrId(NodeName),
    /// The address that the member advertises.
    Address(SocketAddr),
}

impl MemberRef {
    /// The member's name. An unknown name is returned as it is, so that the command can explain it.
    pub fn resolve(&self, members: &[MemberView]) -> Result<NodeName, Failure> {
        if let MemberRef::NameOrId(name) = self
            && members.iter().any(|member| member.name == *name)
        {
            return Ok(name.clone());
        }
        let found: Vec<&MemberView> =
            members.iter().filter(|member| self.is_id_or_address_of(member)).collect();
        match (found.as_slice(), self) {
            ([member], _) => Ok(member.name.clone()),
            ([], MemberRef::NameOrId(name)) => Ok(name.clone()),
            ([], MemberRef::Address(_)) => {
                Err(Failure::usage(format!("no member has the address {self}; see `anser cluster status`")))
            }
            (several, _) => {
                let names: Vec<&str> = several.iter().map(|member| member.name.as_str()).collect();
                Err(Failure::usage(format!("{self} matches the members {}; give a name", names.join(", "))))
            }
        }
    }

    fn is_id_or_address_of(&self, member: &MemberView) -> bool {
        match self {
            MemberRef::NameOrId(id) => {
                id.as_str().len() >= ID_DIGITS_MIN && member.node.to_string().starts_with(id.as_str())
            }
            MemberRef::Address(address) => member.address == Some(*address),
        }
    }
}

impl From<NodeName> for MemberRef {
    fn from(name: NodeName) -> MemberRef {
        MemberRef::NameOrId(name)
    }
}

impl FromStr for MemberRef {
    type Err = String;

    fn from_str(text: &str) -> Result<MemberRef, String> {
        if let Ok(address) = text.parse() {
            return Ok(MemberRef::Address(address));
        }
        NodeName::new(text)
            .map(MemberRef::NameOrId)
            .map_err(|_| "expected a member's name, ID or IP:PORT, as in `anser cluster status`".to_owned())
    }
}

impl fmt::Display for MemberRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MemberRef::NameOrId(name) => name.fmt(f),
            MemberRef::Address(address) => address.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::NodeId;
    use anser_model::ring::{DcName, ZoneName};
    use anser_proto::quorum::gossip::PeerState;

    fn resolve(text: &str) -> Result<String, String> {
        let member = |name: &str, id: u8, address: &str| MemberView {
            node: NodeId([id; 16]),
            name: NodeName::new(name).unwrap(),
            dc: DcName::new("dc1").unwrap(),
            zone: ZoneName::new("z").unwrap(),
            weight: 100,
            address: address.parse().ok(),
            state: PeerState::Alive,
            incarnation: 1,
            replicas: 1,
        };
        let members = [
            member("n1", 0xa1, "127.0.0.1:7400"),
            member("n2", 0xa2, "[::1]:7400"),
            member("n3", 0xa3, "127.0.0.3:7400"),
            member("a3a3a3a3", 0xa4, "127.0.0.3:7400"),
        ];
        text.parse::<MemberRef>()?.resolve(&members).map(String::from).map_err(|failure| failure.line)
    }

    #[test]
    fn member_is_found_by_its_name_id_or_address() {
        for (text, name) in [
            ("n1", "n1"),
            ("a1a1a1a1", "n1"),
            (&"a1".repeat(16), "n1"),
            ("127.0.0.1:7400", "n1"),
            ("[::1]:7400", "n2"),
            ("a3a3a3a3", "a3a3a3a3"),
            ("a1a1", "a1a1"),
            ("n9", "n9"),
        ] {
            assert_eq!(resolve(text).as_deref(), Ok(name), "{text}");
        }
    }

    #[test]
    fn unknown_and_shared_addresses_are_refused() {
        for (text, words) in [
            ("127.0.0.1:7402", "no member has the address"),
            ("127.0.0.3:7400", "members n3, a3a3a3a3; give a name"),
            ("127.0.0.1", "IP:PORT"),
        ] {
            assert!(resolve(text).unwrap_err().contains(words), "{text}");
        }
    }
}
