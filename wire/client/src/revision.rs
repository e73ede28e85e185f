//! [`Revision`], and how the replies of plain reads and writes carry it.

use anser_model::types::operation;
use anser_model::{Dot, DotAuthor, InstanceId, NodeId};
use anser_proto::client::ShownVersion;
use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

/// The author of the dots that stand for revisions.
const NO_AUTHOR: DotAuthor = DotAuthor { node: NodeId([0; 16]), life: InstanceId(0) };

/// Identifies one value of a key in a linearizable keyspace.
///
/// Every change of a key gets a greater revision, even after a delete, so a revision can serve as a fencing
/// token. Revisions have gaps and exceed 2^53: store them in JSON as strings.
///
/// ```
/// let revision: anser_client::Revision = "117845012345678901".parse()?;
/// assert_eq!(revision.to_string(), "117845012345678901");
/// # Ok::<(), std::num::ParseIntError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(u64);

impl Revision {
    /// The revision with this number.
    pub const fn new(number: u64) -> Revision {
        Revision(number)
    }

    /// The revision's number.
    pub const fn get(self) -> u64 {
        self.0
    }

    pub(crate) fn of(revision: operation::Revision) -> Revision {
        Revision(revision.0)
    }

    pub(crate) fn on_wire(self) -> operation::Revision {
        operation::Revision(self.0)
    }

    /// The revision in a version's dot; `None` for a dot of an available keyspace.
    pub(crate) fn in_dot(dot: Dot) -> Option<Revision> {
        (dot.actor == NO_AUTHOR).then_some(Revision(dot.counter))
    }
}

/// The revision of a version that [`Client::get`](crate::Client::get) returned; `None` in an available
/// keyspace.
pub fn revision_of(version: &ShownVersion) -> Option<Revision> {
    Revision::in_dot(version.dot)
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Revision {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Revision, ParseIntError> {
        text.parse().map(Revision)
    }
}
