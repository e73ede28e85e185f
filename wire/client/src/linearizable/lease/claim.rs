//! The value of a lease's key, and the reads and writes of it.
//!
//! The value is JSON, so that `anser get` shows the holder:
//!
//! ```text
//! {"lease":1,"holder":"web-1","id":"00000000000000ff","token":"117845012345678901"}
//! ```
//!
//! `lease` is the format's version, and `id` is random for each acquisition. The acquiring write has no
//! `token`, since its own revision becomes the token.

use crate::codec::{Codec, CodecError, IntoBytes, Json};
use crate::error::{Error, ErrorKind, Result, path, unexpected};
use crate::handle::{HandleCore, KeyspaceHandle};
use crate::linearizable::execute::execute_one;
use crate::linearizable::{Command, Reply, Revision};
use crate::options::millis;
use anser_model::Key;
use anser_model::types::operation::Expiry;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const FORMAT: u8 = 1;
/// The name of the format in error messages.
const DESCRIPTION: &str = "a lease";

/// The value of a lease's key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    lease: u8,
    pub holder: String,
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

impl Claim {
    pub fn new(holder: String, id: u64) -> Claim {
        Claim { lease: FORMAT, holder, id: format!("{id:016x}"), token: None }
    }

    /// The claim that renewals write.
    pub fn with_token(&self, token: Revision) -> Claim {
        Claim { token: Some(token.to_string()), ..self.clone() }
    }

    fn decode(bytes: Bytes) -> Result<Claim, CodecError> {
        let claim = Json::<Claim>::decode(bytes)?;
        if claim.lease != FORMAT {
            return Err(format!("its format is {}, and this client reads {FORMAT}", claim.lease).into());
        }
        claim.token.as_deref().map(str::parse::<Revision>).transpose()?;
        Ok(claim)
    }
}

/// The current holder of a lease. Returned by [`KeyspaceHandle::lease_holder`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The name that the holder gave; empty if it gave none.
    pub name: String,
    /// The holder's [fencing token](super::Lease::token).
    pub token: Revision,
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Returns the holder of the [lease](Self::lease) on a key, or `None` if it is free.
    ///
    /// # Errors
    /// Those of a read. [`ErrorKind::NotLinearizable`] in an available keyspace, and [`ErrorKind::Decode`] if
    /// the key holds another kind of value.
    pub async fn lease_holder(&self, key: impl IntoBytes) -> Result<Option<Holder>> {
        let holder = |(claim, revision): (Claim, Revision)| Holder {
            token: claim.token.and_then(|token| token.parse().ok()).unwrap_or(revision),
            name: claim.holder,
        };
        Ok(read(&self.target, &Key::new(key.into_bytes())?).await?.map(holder))
    }
}

/// The key and the durations of a lease.
#[derive(Clone)]
pub(super) struct Terms {
    pub target: Arc<HandleCore>,
    pub key: Key,
    pub ttl: Duration,
    pub margin: Duration,
}

impl Terms {
    /// How long a holder relies on one write.
    pub fn validity(&self) -> Duration {
        self.ttl.saturating_sub(self.margin)
    }

    /// The put of a claim, without its condition.
    pub fn put(&self, claim: &Claim) -> Result<Command> {
        let value = Json::<Claim>::encode(claim).map_err(|error| Error::encode(DESCRIPTION, &error))?;
        // Both the TTL and the proposer's clock are rounded down to milliseconds.
        Ok(Command::put(value).expiring(Expiry::AfterMs(millis(self.ttl).saturating_add(2))))
    }

    /// Runs a put or delete. Returns the key's new revision, or `None` after a delete.
    pub async fn write(&self, command: Command) -> Result<Option<Revision>> {
        match execute_one(&self.target, &self.key, command, self.target.options.timeout).await?.0 {
            Reply::Written { revision } => Ok(Some(revision)),
            Reply::Deleted { .. } => Ok(None),
            other => Err(unexpected(&other, true)),
        }
    }

    /// The key's claim and revision.
    pub async fn read(&self) -> Result<Option<(Claim, Revision)>> {
        read(&self.target, &self.key).await
    }

    pub fn lost(&self, why: &str) -> Error {
        self.error(
            ErrorKind::LeaseLost,
            &format!("{why}; stop the work that it protects, and acquire it again"),
        )
    }

    pub fn contended(&self) -> Error {
        self.error(ErrorKind::Contended, "was changed concurrently; try again")
    }

    pub fn error(&self, kind: ErrorKind, predicate: &str) -> Error {
        match self.target.name() {
            Ok(name) => Error::new(kind, format!("the lease {} {predicate}", path(name, &self.key))),
            Err(error) => error,
        }
    }
}

async fn read(target: &HandleCore, key: &Key) -> Result<Option<(Claim, Revision)>> {
    let version = match execute_one(target, key, Command::get(), target.options.timeout).await?.0 {
        Reply::Found(Some(version)) => version,
        Reply::Found(None) => return Ok(None),
        other => return Err(unexpected(&other, false)),
    };
    let name = target.name()?;
    let claim =
        Claim::decode(version.value).map_err(|error| Error::decode(name, key, DESCRIPTION, &error))?;
    Ok(Some((claim, Revision::new(version.dot.counter))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_have_their_golden_text_and_other_values_are_refused() {
        let acquired = Claim::new("web-1".to_owned(), 255);
        for (claim, text) in [
            (
                acquired.with_token(Revision::new(7)),
                r#"{"lease":1,"holder":"web-1","id":"00000000000000ff","token":"7"}"#,
            ),
            (acquired, r#"{"lease":1,"holder":"web-1","id":"00000000000000ff"}"#),
        ] {
            assert_eq!(Json::<Claim>::encode(&claim).unwrap(), text);
            assert_eq!(Claim::decode(text.into()).unwrap(), claim);
        }
        for text in
            ["", "7", r#"{"lease":2,"holder":"","id":""}"#, r#"{"lease":1,"holder":"","id":"","token":"x"}"#]
        {
            assert!(Claim::decode(text.into()).is_err(), "{text}");
        }
    }
}
