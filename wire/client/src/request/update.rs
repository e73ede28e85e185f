//! Read-modify-write of one key.
//!
//! Invariant: the write carries the read's context, so it supersedes only versions that the closure has seen.
//! A last-write-wins keyspace ignores contexts, so an update that relies on a resolver is refused there.

use super::get::read;
use super::parse_key;
use super::write::write;
use crate::codec::{Codec, IntoBytes};
use crate::error::{Error, ErrorKind, Result};
use crate::handle::KeyspaceHandle;
use crate::monitor;
use crate::options::{Expiry, Options};
use anser_model::ring::Conflicts;
use anser_model::{Body, Key};
use anser_proto::client::{ContextArg, ShownVersion};
use bytes::Bytes;

/// A read-modify-write of one key, which returns a `T`. Created by [`KeyspaceHandle::update`] and
/// [`KeyspaceHandle::update_with`].
#[must_use = "a request does nothing until it is awaited"]
pub struct Update<'a, C: Codec, T> {
    keyspace: KeyspaceHandle<C>,
    key: Result<Key>,
    options: Options,
    change: Box<Change<'a, C::Value, T>>,
}

/// Maps the current value to the bytes to write, and the result of the request.
type Change<'a, V, T> = dyn FnOnce(Option<V>) -> Result<(Body, T)> + Send + 'a;

impl<C: Codec> KeyspaceHandle<C> {
    /// Reads a key, [resolves](Self::resolve) its siblings, applies `change`, and writes the result with the
    /// context of the read. A missing key starts from the default value. Returns the written value.
    ///
    /// An update is not atomic. Concurrent updates all succeed and become siblings, so give the handle a
    /// resolver. **In a last-write-wins keyspace, all but one of them are lost instead.** The level and the
    /// timeout apply to the read and to the write separately.
    ///
    /// Unless the request or the handle sets a TTL, the value keeps its expiry time: unlike a put, an update
    /// does not renew the keyspace's TTL, and it cannot remove an expiry time. A value without one gets the
    /// keyspace's TTL, if there is one.
    ///
    /// ```no_run
    /// use std::collections::BTreeSet;
    ///
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let carts = db.keyspace("carts").json::<BTreeSet<String>>().resolve(|a, b| &a | &b);
    /// let cart = carts.update("ada", |cart| { cart.insert("milk".into()); }).await?;
    /// assert!(cart.contains("milk"));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Those of [`get`](Self::get), after which nothing was written, and those of [`put`](Self::put).
    /// [`ErrorKind::Encode`] if the changed value could not be read back. [`ErrorKind::InvalidInput`] if the
    /// handle has a resolver, and the client knows the keyspace as last-write-wins.
    pub fn update<'a>(
        &self,
        key: impl IntoBytes,
        change: impl FnOnce(&mut C::Value) + Send + 'a,
    ) -> Update<'a, C, C::Value>
    where
        C::Value: Default,
    {
        Update::new(self, key, move |current| {
            let mut value = current.unwrap_or_default();
            change(&mut value);
            Ok((Body::Value(encode::<C>(&value)?), value))
        })
    }

    /// Like [`update`](Self::update), for values without a default, and for changes that may delete the key.
    ///
    /// `change` receives `None` if the key does not exist. If it returns `None`, the versions that were read
    /// are deleted.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let names = db.keyspace("names").text();
    /// // Changes an existing value, but creates none.
    /// names.update_with("ada", |name| name.map(|name| name.to_uppercase())).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`update`](Self::update).
    pub fn update_with<'a>(
        &self,
        key: impl IntoBytes,
        change: impl FnOnce(Option<C::Value>) -> Option<C::Value> + Send + 'a,
    ) -> Update<'a, C, Option<C::Value>> {
        Update::new(self, key, move |current| match change(current) {
            Some(value) => Ok((Body::Value(encode::<C>(&value)?), Some(value))),
            None => Ok((Body::Tombstone, None)),
        })
    }
}

impl<'a, C: Codec, T> Update<'a, C, T> {
    fn new(
        keyspace: &KeyspaceHandle<C>,
        key: impl IntoBytes,
        change: impl FnOnce(Option<C::Value>) -> Result<(Body, T)> + Send + 'a,
    ) -> Self {
        let options = keyspace.target.options;
        Update { keyspace: keyspace.clone(), key: parse_key(key), options, change: Box::new(change) }
    }

    common_options!();
    expiry_options!();

    /// Sends the request, as `.await` does.
    pub async fn send(self) -> Result<T> {
        let Update { keyspace, key, options, change } = self;
        let key = key?;
        check_resolver(&keyspace)?;
        let found = read(&keyspace.target, &key, options).await?;
        let (exists, kept) = (!found.versions.is_empty(), latest_expiry(&found.versions));
        let (body, result) = change(keyspace.merge(&key, found.versions, Some(found.context.clone()))?)?;
        let expiry = match body {
            Body::Value(_) => options.expiry.or(kept),
            Body::Tombstone if exists => None,
            Body::Tombstone => return Ok(result),
        };
        let options = Options { expiry, ..options };
        write(&keyspace.target, &key, body, &ContextArg::Token(found.context), options).await?;
        Ok(result)
    }
}

awaitable!(['a, C: Codec, T: Send + 'a] Update<'a, C, T>, 'a, Result<T>, keyspace.target);

/// Refuses a resolver that would never run, since its caller expects concurrent updates to be merged.
fn check_resolver<C: Codec>(keyspace: &KeyspaceHandle<C>) -> Result<()> {
    let (shared, name) = (&keyspace.target.client.shared, keyspace.target.name()?);
    let conflicts = shared.view().record.keyspace(name).map(|known| known.conflicts);
    if !keyspace.has_resolver() || conflicts != Some(Conflicts::LastWriteWins) {
        return Ok(());
    }
    // The keyspace may have been dropped and created again.
    monitor::refresh_soon(shared);
    let message = format!(
        "the keyspace {name} is last-write-wins, so concurrent updates would be lost instead of resolved; use a \
         keyspace that keeps siblings, or a handle without a resolver"
    );
    Err(Error::new(ErrorKind::InvalidInput, message))
}

/// Encodes a value, and checks that it can be decoded: JSON, for example, turns NaN into `null`, after which
/// every get and update of the key would fail.
fn encode<C: Codec>(value: &C::Value) -> Result<Bytes> {
    let bytes = C::encode(value).and_then(|bytes| match C::decode(bytes.clone()) {
        Ok(_) => Ok(bytes),
        Err(error) => Err(format!("it could not be read back ({error})").into()),
    });
    bytes.map_err(|error| Error::encode(&C::describe(), &error))
}

/// The time at which the last of the versions expires; `None` if there is none, or one never expires.
fn latest_expiry(versions: &[ShownVersion]) -> Option<Expiry> {
    let times: Option<Vec<u64>> = versions.iter().map(|version| version.expires_at_ms).collect();
    times?.into_iter().max().map(Expiry::AtMs)
}
