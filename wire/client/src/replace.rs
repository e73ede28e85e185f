//! Gives a key exactly the versions that it had elsewhere, for restoring and copying data.
//!
//! The first version supersedes all older ones on every replica, through the blind-write watermark. The rest
//! are then added as siblings. Invariant: after a read, every write is ordered after the versions that it
//! returned, however far ahead their writers' clocks were.

use crate::codec::IntoBytes;
use crate::entry::Version;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::{HandleCore, KeyspaceHandle};
use crate::operations::delivery::Subject;
use crate::options::{Options, WriteExpiry};
use anser_model::{Key, Level, Token, VersionBody};
use anser_proto::client::ContextArg;
use anser_proto::replace::{self, EXPIRES_NEVER};
use bytes::Bytes;

/// The parts of a version that a copy keeps. See [`KeyspaceHandle::replace`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredValue {
    /// The value.
    pub value: Bytes,
    /// The expiry time, as Unix time in milliseconds; `None` if the value does not expire.
    pub expires_at_ms: Option<u64>,
}

impl StoredValue {
    /// A value with an optional expiry time.
    pub fn new(value: impl IntoBytes, expires_at_ms: Option<u64>) -> StoredValue {
        StoredValue { value: value.into_bytes(), expires_at_ms }
    }
}

impl From<Version<Bytes>> for StoredValue {
    fn from(version: Version<Bytes>) -> StoredValue {
        StoredValue { value: version.value, expires_at_ms: version.expires_at_ms }
    }
}

impl KeyspaceHandle {
    /// Replaces a key's whole value with `versions`, which become siblings if there are several.
    ///
    /// The keyspace's `blind` and `ttl` properties do not apply; the [handle's TTL](Self::with_ttl) applies
    /// to versions without an expiry time. A last-write-wins keyspace keeps only the last version. The key is
    /// read first, at the handle's level or else at quorum, so that clock skew cannot preserve an old
    /// version. In a linearizable keyspace, use [`restore`](Self::restore).
    ///
    /// ```no_run
    /// use anser_client::StoredValue;
    ///
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let versions = [StoredValue::new("milk", None), StoredValue::new("eggs", Some(1_900_000_000_000))];
    /// db.keyspace("carts").replace("ada", &versions).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Those of a read and a write. Siblings are written one at a time, so after an
    /// [unknown](Error::is_unknown) outcome or a cancellation the key may have only some of them. The call is
    /// safe to repeat.
    pub async fn replace(&self, key: impl IntoBytes, versions: &[StoredValue]) -> Result<()> {
        run(&self.target, &Key::new(key.into_bytes())?, versions, true).await
    }

    /// Like [`replace`](Self::replace), but saves the read of a key with one version. Use it for keys that
    /// are known to be absent: an existing version with a timestamp in the future would survive.
    ///
    /// # Errors
    /// The same as for [`replace`](Self::replace).
    pub async fn replace_absent(&self, key: impl IntoBytes, versions: &[StoredValue]) -> Result<()> {
        run(&self.target, &Key::new(key.into_bytes())?, versions, versions.len() > 1).await
    }
}

async fn run(target: &HandleCore, key: &Key, versions: &[StoredValue], reads: bool) -> Result<()> {
    let shared = &target.client.shared;
    let name = target.name()?;
    let options = target.options;
    if versions.is_empty() {
        return Err(Error::new(
            ErrorKind::InvalidInput,
            "there is no version to write; delete the key instead",
        ));
    }
    let read_token = || async {
        let level = options.level.or(Some(Level::Quorum));
        let found = shared.read(name, key, level, options.timeout, |last| Error::of_read(last, name));
        found.await.map(|(found, _)| found.context)
    };
    let mut read = if reads { Some(read_token().await?) } else { None };
    let mut replaced = 0;
    if let ([first, _, ..], true) = (versions, read.as_deref().is_some_and(Token::is_read_only)) {
        // A sibling cannot use the token of a counter or collection, so the key first becomes a string.
        write(target, key, first, &replace::context(read.as_deref())).await?;
        replaced = 1;
        read = Some(read_token().await.map_err(|error| error.after_versions(replaced, versions.len()))?);
    }
    let first = replace::context(read.as_deref());
    // The read's token does not cover the first write. It moves a sibling's timestamp as far ahead as that
    // write's, so the sibling cannot fall below the new watermark.
    let sibling =
        read.filter(|token| !Token::is_read_only(token)).map_or(ContextArg::Sibling, ContextArg::Token);
    for (stored, version) in versions.iter().enumerate() {
        let written = write(target, key, version, if stored == 0 { &first } else { &sibling }).await;
        written.map_err(|error| error.after_versions(stored.max(replaced), versions.len()))?;
    }
    Ok(())
}

async fn write(target: &HandleCore, key: &Key, version: &StoredValue, context: &ContextArg) -> Result<()> {
    let name = target.name()?;
    let value = VersionBody::Value(version.value.clone());
    let expiry = version.expires_at_ms.map(WriteExpiry::AtMs).or(target.options.expiry);
    let options = Options { expiry: expiry.or(Some(WriteExpiry::AtMs(EXPIRES_NEVER))), ..target.options };
    let written = target.client.shared.write(name, key, value, context, options).await;
    let subject = Subject::Put(name, key, options.level);
    written.map(drop).map_err(|failed| match failed.full_keyspace {
        Some(error) => *error,
        None => target.client.shared.explain_site(subject, Error::of_write(failed.error, name)),
    })
}
