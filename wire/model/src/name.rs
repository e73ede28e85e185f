//! The validated names of nodes, data centres, zones and certificates.

use alloc::string::String;
use core::fmt;
use serde::{Deserialize, Serialize};

/// Declares a name type that, like a host name label, has 1 to 63 of the characters a-z, 0-9 and -.
macro_rules! label_name {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(String);

        impl $name {
            /// Creates a name, checking its length and characters.
            pub fn new(name: impl Into<String>) -> Result<$name, BadName> {
                let name = name.into();
                let is_allowed = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-';
                if (1..=63).contains(&name.len()) && name.bytes().all(is_allowed) {
                    Ok($name(name))
                } else {
                    Err(BadName(name))
                }
            }

            /// The name as a string slice.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<String> for $name {
            type Error = BadName;

            fn try_from(name: String) -> Result<$name, BadName> {
                $name::new(name)
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> String {
                name.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

/// A string that is not a valid name for a node, data centre, zone or certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid name {0:?}: use 1 to 63 of the characters a-z, 0-9 and -")]
pub struct BadName(pub String);

label_name! {
    /// A node's name, as it appears in its certificate.
    NodeName
}
label_name! {
    /// A data centre's name.
    DcName
}
label_name! {
    /// The name of a failure domain within a data centre, such as a rack.
    ZoneName
}
label_name! {
    /// The holder's name in the certificate of a client, an operator or a node.
    CertificateName
}

impl core::borrow::Borrow<str> for CertificateName {
    fn borrow(&self) -> &str {
        &self.0
    }
}
