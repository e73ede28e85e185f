//! Puts and deletes of one key.

use super::parse_key;
use crate::codec::{Codec, Encode, IntoBytes};
use crate::entry::Stored;
use crate::error::{Error, Result};
use crate::handle::{KeyspaceHandle, Target};
use crate::options::{Options, Written};
use anser_model::{Body, Key};
use anser_proto::client::ContextArg;
use bytes::Bytes;
use std::sync::Arc;

/// A write of one value. Created by [`KeyspaceHandle::put`].
#[must_use = "a request does nothing until it is awaited"]
pub struct Put {
    target: Arc<Target>,
    item: Result<(Key, Bytes)>,
    context: ContextArg,
    options: Options,
}

/// A delete of one key. Created by [`KeyspaceHandle::delete`].
#[must_use = "a request does nothing until it is awaited"]
pub struct Delete {
    target: Arc<Target>,
    key: Result<Key>,
    context: ContextArg,
    options: Options,
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Stores a value, and returns once the consistency level is met.
    ///
    /// Without a [`context`](Put::context), the value replaces all older versions, unless the keyspace has
    /// another rule for blind writes. To change a value without losing concurrent changes, use
    /// [`update`](Self::update).
    ///
    /// ```no_run
    /// use anser_client::Level;
    /// use std::time::Duration;
    ///
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let cache = db.keyspace("cache");
    /// cache.put("logo", b"\x89PNG").await?;
    /// let stored = cache.put("motd", "hello").ttl(Duration::from_secs(60)).level(Level::All).await?;
    /// println!("on disk on {} replicas", stored.receipt.durable);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If [`Error::is_unknown`], the write may have been applied. After any other error it was not.
    pub fn put(&self, key: impl IntoBytes, value: impl Encode<C>) -> Put {
        Put::new(&self.target, encode_item::<C>(key, value), self.target.options)
    }

    /// Deletes a key. Succeeds even if the key does not exist.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// db.keyspace("logins").delete("3f9a").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`put`](Self::put).
    pub fn delete(&self, key: impl IntoBytes) -> Delete {
        let options = Options { expiry: None, ..self.target.options };
        Delete { target: Arc::clone(&self.target), key: parse_key(key), context: ContextArg::Blind, options }
    }
}

impl Put {
    pub(super) fn new(target: &Arc<Target>, item: Result<(Key, Bytes)>, options: Options) -> Put {
        Put { target: Arc::clone(target), item, context: ContextArg::Blind, options }
    }

    common_options!();
    expiry_options!();

    /// Supersedes exactly the versions in an [`Entry::context`](crate::Entry::context) or
    /// [`Stored::context`]. Concurrent writes remain as siblings. This is not a compare-and-set: a write with
    /// an outdated context succeeds. A last-write-wins keyspace ignores the context.
    pub fn context(mut self, context: impl Into<String>) -> Self {
        self.context = ContextArg::Token(context.into());
        self
    }

    /// Supersedes nothing: the value becomes a sibling of the key's current versions. A last-write-wins
    /// keyspace ignores this.
    pub fn sibling(mut self) -> Self {
        self.context = ContextArg::Sibling;
        self
    }

    /// Sends the request, as `.await` does.
    pub async fn send(self) -> Result<Stored> {
        let (key, value) = self.item?;
        write(&self.target, &key, Body::Value(value), &self.context, self.options).await
    }
}

impl Delete {
    common_options!();

    /// Deletes only the versions in an [`Entry::context`](crate::Entry::context) or [`Stored::context`].
    /// Concurrent writes survive, except in a last-write-wins keyspace, which ignores the context.
    pub fn context(mut self, context: impl Into<String>) -> Self {
        self.context = ContextArg::Token(context.into());
        self
    }

    /// Supersedes nothing: the tombstone becomes a sibling, and the key's current versions survive. A
    /// last-write-wins keyspace ignores this.
    pub fn sibling(mut self) -> Self {
        self.context = ContextArg::Sibling;
        self
    }

    /// Sends the request, as `.await` does.
    pub async fn send(self) -> Result<Stored> {
        write(&self.target, &self.key?, Body::Tombstone, &self.context, self.options).await
    }
}

awaitable!([] Put, 'static, Result<Stored>, target);
awaitable!([] Delete, 'static, Result<Stored>, target);

/// Validates a key and encodes its value.
pub(super) fn encode_item<C: Codec>(key: impl IntoBytes, value: impl Encode<C>) -> Result<(Key, Bytes)> {
    Ok((parse_key(key)?, value.encode().map_err(|error| Error::encode(&C::describe(), &error))?))
}

/// Writes a value or a tombstone.
pub(super) async fn write(
    target: &Target,
    key: &Key,
    body: Body,
    context: &ContextArg,
    options: Options,
) -> Result<Stored> {
    let name = target.name()?;
    match target.client.shared.write(name, key, body, context, options).await {
        Ok(Written { context, receipt }) => Ok(Stored { context, receipt }),
        Err(error) => Err(Error::of_write(error, name)),
    }
}
