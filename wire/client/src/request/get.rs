//! Reads of one key.

use super::parse_key;
use crate::codec::{Codec, IntoBytes};
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::handle::{HandleCore, KeyspaceHandle};
use crate::operations::delivery::Subject;
use crate::options::{Found, Options};
use crate::site::Site;
use anser_model::token::RevisionToken;
use anser_model::types::operation::Collection;
use anser_model::{Key, Token};

/// The start of every collection that is rendered as JSON.
const RENDERING_START: &[u8] = br#"{"type":""#;

/// A read of one key, which returns a `T`. Created by [`KeyspaceHandle::get`] and [`KeyspaceHandle::entry`].
#[must_use = "a request does nothing until it is awaited"]
pub struct Get<C: Codec, T> {
    keyspace: KeyspaceHandle<C>,
    key: Result<Key>,
    options: Options,
    refuses_collections: bool,
    finish: fn(&KeyspaceHandle<C>, &Key, Found, Site) -> Result<T>,
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Reads the value of a key. Returns `None` only if the key does not exist.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// match db.keyspace("default").text().get("greeting").await? {
    ///     Some(greeting) => println!("{greeting}"),
    ///     None => println!("no such key"),
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Conflict`](crate::ErrorKind::Conflict) if the key has siblings and the handle has no
    /// [resolver](Self::resolve). [`Decode`](crate::ErrorKind::Decode) if a value has another type.
    /// [`WrongType`](crate::ErrorKind::WrongType) if the key holds a [collection](crate::types).
    pub fn get(&self, key: impl IntoBytes) -> Get<C, Option<C::Value>> {
        Get::value(self, parse_key(key), self.target.options)
    }

    /// Reads all versions of a key, with their times and the causal context. The resolver is not applied.
    /// A [collection](crate::types) appears as JSON, which is for display and must not be written back.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let notes = db.keyspace("notes").text();
    /// let entry = notes.entry("ideas").await?;
    /// let lines: Vec<String> = entry.versions.into_iter().map(|version| version.value).collect();
    /// notes.put("ideas", lines.join("\n")).context(entry.context).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Decode`](crate::ErrorKind::Decode) if a value has another type.
    pub fn entry(&self, key: impl IntoBytes) -> Get<C, Entry<C::Value>> {
        Get {
            keyspace: self.clone(),
            key: parse_key(key),
            options: self.target.options,
            refuses_collections: false,
            finish: |keyspace, key, Found { versions, context, receipt }, site| {
                Ok(Entry { versions: keyspace.decode(key, versions)?, context, receipt, site })
            },
        }
    }
}

impl<C: Codec> Get<C, Option<C::Value>> {
    /// A read that merges the key's versions into one value.
    pub(super) fn value(keyspace: &KeyspaceHandle<C>, key: Result<Key>, options: Options) -> Self {
        Get {
            keyspace: keyspace.clone(),
            key,
            options,
            refuses_collections: true,
            finish: |keyspace, key, found, _| keyspace.merge(key, found.versions, Some(found.context)),
        }
    }
}

impl<C: Codec, T> Get<C, T> {
    common_options!();

    /// Sends the request, as `.await` does.
    pub async fn send(self) -> Result<T> {
        let key = self.key?;
        let (found, site) = read(&self.keyspace.target, &key, self.options).await?;
        if self.refuses_collections {
            refuse_collection(&self.keyspace.target, &key, &found)?;
        }
        (self.finish)(&self.keyspace, &key, found, site)
    }
}

awaitable!([C: Codec, T: 'static] Get<C, T>, 'static, Result<T>, keyspace.target);

/// Fails if a read has returned a collection as JSON. Only a value that looks like one costs any work.
pub(crate) fn refuse_collection(target: &HandleCore, key: &Key, found: &Found) -> Result<()> {
    let Some(first) = found.versions.first().filter(|first| first.value.starts_with(RENDERING_START)) else {
        return Ok(());
    };
    // Only the context tells a collection from a string with the same text.
    if !Token::is_read_only(&found.context) && !RevisionToken::is_read_only(&found.context) {
        return Ok(());
    }
    match std::str::from_utf8(&first.value).ok().and_then(Collection::from_json) {
        Some(collection) => Err(Error::wrong_type(target.name()?, key, collection.kind())),
        None => Ok(()),
    }
}

/// Reads the stored versions of a key.
pub(crate) async fn read(target: &HandleCore, key: &Key, options: Options) -> Result<(Found, Site)> {
    let name = target.name()?;
    let shared = &target.client.shared;
    let explain =
        |last| shared.explain_site(Subject::Get(name, key, options.level), Error::of_read(last, name));
    shared.read(name, key, options.level, options.timeout, explain).await
}
