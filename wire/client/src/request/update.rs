//! Read-modify-write of one key.
//!
//! Invariant: the write carries the read's context, so it supersedes only versions that the closure has seen.

use super::get::read;
use super::parse_key;
use super::write::write;
use crate::codec::{Codec, IntoBytes};
use crate::error::{Error, Result};
use crate::handle::Keyspace;
use crate::options::{Expiry, Options};
use anser_model::{Body, Key};
use anser_proto::client::{ContextArg, ShownVersion};
use bytes::Bytes;

/// A read-modify-write of one key, which returns a `T`. Created by [`Keyspace::update`] and
/// [`Keyspace::update_with`].
#[must_use = "a request does nothing until it is awaited"]
pub struct Update<'a, C: Codec, T> {
    keyspace: Keyspace<C>,
    key: Result<Key>,
    options: Options,
    change: Box<Change<'a, C::Value, T>>,
}

/// Maps the current value to the bytes to write, and the result of the request.
type Change<'a, V, T> = dyn FnMut(Option<V>) -> Result<(Body, T)> + Send + 'a;

impl<C: Codec> Keyspace<C> {
    /// Reads a key, [resolves](Self::resolve) its siblings, applies `change`, and writes the result with the
    /// context of the read. A missing key starts from the default value. Returns the written value.
    ///
    /// An update is not atomic. Concurrent updates all succeed and become siblings, so give the handle a
    /// resolver. The value keeps its expiry time, unless the request or the handle sets a TTL. The level and
    /// the timeout apply to the read and to the write separately.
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
    pub fn update<'a>(
        &self,
        key: impl IntoBytes,
        mut change: impl FnMut(&mut C::Value) + Send + 'a,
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
        mut change: impl FnMut(Option<C::Value>) -> Option<C::Value> + Send + 'a,
    ) -> Update<'a, C, Option<C::Value>> {
        Update::new(self, key, move |current| match change(current) {
            Some(value) => Ok((Body::Value(encode::<C>(&value)?), Some(value))),
            None => Ok((Body::Tombstone, None)),
        })
    }
}

impl<'a, C: Codec, T> Update<'a, C, T> {
    fn new(
        keyspace: &Keyspace<C>,
        key: impl IntoBytes,
        change: impl FnMut(Option<C::Value>) -> Result<(Body, T)> + Send + 'a,
    ) -> Self {
        let options = keyspace.target.options;
        Update { keyspace: keyspace.clone(), key: parse_key(key), options, change: Box::new(change) }
    }

    common_options!();
    expiry_options!();

    /// Sends the request, as `.await` does.
    pub async fn send(self) -> Result<T> {
        let Update { keyspace, key, options, mut change } = self;
        let key = key?;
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

fn encode<C: Codec>(value: &C::Value) -> Result<Bytes> {
    C::encode(value).map_err(|error| Error::encode(&C::describe(), &error))
}

/// The time at which the last of the versions expires; `None` if there is none, or one never expires.
fn latest_expiry(versions: &[ShownVersion]) -> Option<Expiry> {
    let times: Option<Vec<u64>> = versions.iter().map(|version| version.expires_at_ms).collect();
    times?.into_iter().max().map(Expiry::AtMs)
}
