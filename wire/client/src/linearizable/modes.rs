//! The mode of a keyspace: creating linearizable keyspaces, and asking nodes which they are.
//!
//! A mode is immutable and a keyspace ID is never reused, so modes are tracked by ID. The client's copy only
//! guides routing and error messages; nodes decide how a request runs.

use crate::client::Client;
use crate::error::RingError;
use crate::operations::changes;
use crate::ring::Ring;
use crate::transport::monitor;
use anser_model::KeyspaceName;
use anser_model::ring::{Change, Keyspace, Properties, Record};
use std::fmt;

/// How a keyspace trades availability against consistency. It cannot be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Mode {
    /// Requests choose a consistency level, and concurrent writes conflict.
    Available,
    /// Requests run through consensus, and writes can be conditional.
    Linearizable,
}

impl Mode {
    /// The mode of one of a record's keyspaces.
    pub(crate) fn of(record: &Record, keyspace: &Keyspace) -> Mode {
        if record.is_linearizable(keyspace.id) { Mode::Linearizable } else { Mode::Available }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Mode::Available => "available",
            Mode::Linearizable => "linearizable",
        })
    }
}

impl Ring {
    /// The mode of a keyspace; `None` if there is no such keyspace.
    pub fn keyspace_mode(&self, name: &KeyspaceName) -> Option<Mode> {
        self.record.keyspace(name).map(|keyspace| Mode::of(&self.record, keyspace))
    }
}

impl Client {
    /// Creates a [linearizable](crate::linearizable) keyspace. It always has strict quorums and `fsync`
    /// durability. Needs an operator's certificate.
    ///
    /// # Errors
    /// [`RingError::Refused`] if the name is taken or the properties are invalid. See [`RingError`] for the
    /// errors of every ring change.
    pub async fn create_linearizable_keyspace(
        &self,
        name: &KeyspaceName,
        properties: Properties,
    ) -> Result<(), RingError> {
        changes::change(&self.shared, Change::CreateLinearizable { name: name.clone(), properties }).await?;
        monitor::refresh_soon(&self.shared);
        Ok(())
    }

    /// Returns the mode of a keyspace, as known to the first node that replies; `None` if there is no such
    /// keyspace.
    ///
    /// # Errors
    /// The same as for [`Client::ring`].
    pub async fn keyspace_mode(&self, name: &KeyspaceName) -> Result<Option<Mode>, RingError> {
        Ok(self.ring().await?.keyspace_mode(name))
    }

    /// Returns the names of the linearizable keyspaces, as known to the first node that replies.
    ///
    /// # Errors
    /// The same as for [`Client::ring`].
    pub async fn linearizable_keyspaces(&self) -> Result<Vec<KeyspaceName>, RingError> {
        let Ring { record } = self.ring().await?;
        let linearizable = record.keyspaces.iter().filter(|keyspace| record.is_linearizable(keyspace.id));
        Ok(linearizable.map(|keyspace| keyspace.name.clone()).collect())
    }
}
