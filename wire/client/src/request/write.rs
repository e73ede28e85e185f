//! Puts and deletes of one key.

use super::parse_key;
use crate::codec::{Codec, Encode, IntoBytes};
use crate::entry::Stored;
use crate::error::{Error, Result};
use crate::handle::{HandleCore, KeyspaceHandle};
use crate::linearizable::execute::write_if;
use crate::operations::delivery::Subject;
use crate::operations::plain::WriteError;
use crate::options::{Options, Written};
use crate::revision::Revision;
use anser_model::token::RevisionToken;
use anser_model::types::operation::Condition;
use anser_model::{Key, VersionBody};
use anser_proto::client::ContextArg;
use anser_proto::consensus::mismatch::Mismatch;
use bytes::Bytes;
use std::sync::Arc;

/// A write of one value. Created by [`KeyspaceHandle::put`].
#[must_use = "a request does nothing until it is awaited"]
pub struct Put {
    target: Arc<HandleCore>,
    item: Result<(Key, Bytes)>,
    basis: Basis,
    options: Options,
}

/// A delete of one key. Created by [`KeyspaceHandle::delete`].
#[must_use = "a request does nothing until it is awaited"]
pub struct Delete {
    target: Arc<HandleCore>,
    key: Result<Key>,
    basis: Basis,
    options: Options,
}

/// How a write relates to the key's current content. The option that is set last applies.
pub(super) enum Basis {
    Context(ContextArg),
    Condition(Condition),
}

impl Basis {
    const BLIND: Basis = Basis::Context(ContextArg::Blind);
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
        Delete { target: Arc::clone(&self.target), key: parse_key(key), basis: Basis::BLIND, options }
    }
}

impl Put {
    pub(super) fn new(target: &Arc<HandleCore>, item: Result<(Key, Bytes)>, options: Options) -> Put {
        Put { target: Arc::clone(target), item, basis: Basis::BLIND, options }
    }

    common_options!();
    expiry_options!();

    /// Supersedes exactly the versions in an [`Entry::context`](crate::Entry::context) or
    /// [`Stored::context`]. Concurrent writes remain as siblings. This is not a compare-and-set: a write with
    /// an outdated context succeeds. A last-write-wins keyspace ignores the context.
    ///
    /// In a linearizable keyspace it is one: the write requires the revision, or the absence, that was read.
    pub fn context(mut self, context: impl Into<String>) -> Self {
        self.basis = Basis::Context(ContextArg::Token(context.into()));
        self
    }

    /// Supersedes nothing: the value becomes a sibling of the key's current versions. A last-write-wins
    /// keyspace ignores this.
    pub fn sibling(mut self) -> Self {
        self.basis = Basis::Context(ContextArg::Sibling);
        self
    }

    /// Writes only if the key does not exist, and otherwise fails with
    /// [`ConditionFailed`](crate::ErrorKind::ConditionFailed). Needs a [linearizable](crate::linearizable)
    /// keyspace. It replaces an earlier condition or context, and a later one replaces it.
    pub fn if_absent(mut self) -> Self {
        self.basis = Basis::Condition(Condition::Absent);
        self
    }

    /// Like [`if_absent`](Self::if_absent), but writes only if the key has this revision: a compare-and-set.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let settings = db.keyspace("settings").text();
    /// let put = settings.put("theme", "dark");
    /// match settings.entry("theme").await?.revision() {
    ///     Some(revision) => put.if_revision(revision).await?,
    ///     None => put.if_absent().await?,
    /// };
    /// # Ok(()) }
    /// ```
    pub fn if_revision(mut self, revision: Revision) -> Self {
        self.basis = Basis::Condition(Condition::Revision(revision.on_wire()));
        self
    }

    /// Sends the request, as `.await` does.
    pub async fn send(self) -> Result<Stored> {
        let (key, value) = self.item?;
        write(&self.target, &key, VersionBody::Value(value), &self.basis, self.options).await
    }
}

impl Delete {
    common_options!();

    /// Deletes only the versions in an [`Entry::context`](crate::Entry::context) or [`Stored::context`].
    /// Concurrent writes survive, except in a last-write-wins keyspace, which ignores the context.
    ///
    /// In a linearizable keyspace, the delete requires the revision that was read.
    pub fn context(mut self, context: impl Into<String>) -> Self {
        self.basis = Basis::Context(ContextArg::Token(context.into()));
        self
    }

    /// Supersedes nothing: the tombstone becomes a sibling, and the key's current versions survive. A
    /// last-write-wins keyspace ignores this.
    pub fn sibling(mut self) -> Self {
        self.basis = Basis::Context(ContextArg::Sibling);
        self
    }

    /// Deletes the key only if it has this revision. See [`Put::if_revision`].
    pub fn if_revision(mut self, revision: Revision) -> Self {
        self.basis = Basis::Condition(Condition::Revision(revision.on_wire()));
        self
    }

    /// Sends the request, as `.await` does.
    pub async fn send(self) -> Result<Stored> {
        write(&self.target, &self.key?, VersionBody::Tombstone, &self.basis, self.options).await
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
    target: &HandleCore,
    key: &Key,
    body: VersionBody,
    basis: &Basis,
    options: Options,
) -> Result<Stored> {
    let context = match basis {
        Basis::Context(context) => context,
        // Boxed, so that it does not enlarge the future of every write.
        Basis::Condition(condition) => {
            return Box::pin(write_if(target, key, body, *condition, options)).await;
        }
    };
    let shared = &target.client.shared;
    let name = target.name()?;
    let WriteError { error, mismatch, .. } = match shared.write(name, key, body, context, options).await {
        Ok((Written { context, receipt }, site)) => {
            let revision = RevisionToken::peek(&context).and_then(|token| token.0).map(Revision::of);
            return Ok(Stored { context, receipt, site, revision });
        }
        Err(WriteError { full_keyspace: Some(error), .. }) => return Err(*error),
        Err(error) => error,
    };
    if let Some(Mismatch(current)) = mismatch {
        Err(Error::condition_failed(name, key, current.map(Revision::of)))
    } else if shared.view().is_linearizable(name) {
        Err(Error::of_linearizable_write(error, name))
    } else {
        Err(shared.explain_site(Subject::Put(name, key, options.level), Error::of_write(error, name)))
    }
}
