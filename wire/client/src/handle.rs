//! [`KeyspaceHandle`], the handle through which a program reads and writes: its value type, resolver and
//! default options. Its calls are in `request`.

use crate::client::Client;
use crate::codec::{Codec, Json, Raw, Text};
use crate::entry::Version;
use crate::error::{Error, Result};
use crate::options::{Options, TIMEOUT_DEFAULT, WriteExpiry};
use anser_model::key::BadKeyspaceName;
use anser_model::{Key, KeyspaceName, Level};
use anser_proto::client::ShownVersion;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A handle to the keys of one keyspace, whose values have the [codec](crate::codec) `C`. Created by
/// [`Client::keyspace`]. It is cheap to clone, and any number of tasks can use it concurrently.
///
/// Each call returns a [request](crate::request): set its options, then `.await` it.
///
/// ```no_run
/// use anser_client::Level;
/// use std::time::Duration;
///
/// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
/// let logins = db.keyspace("logins").text().with_ttl(Duration::from_secs(1800));
/// logins.put("3f9a", "ada").level(Level::All).await?;
/// assert_eq!(logins.get("3f9a").await?.as_deref(), Some("ada"));
/// # Ok(()) }
/// ```
pub struct KeyspaceHandle<C: Codec = Raw> {
    pub(crate) target: Arc<HandleCore>,
    resolver: Option<Arc<Resolver<C::Value>>>,
}

type Resolver<V> = dyn Fn(V, V) -> V + Send + Sync;

/// The part of a handle that does not depend on its value type.
#[derive(Clone)]
pub(crate) struct HandleCore {
    pub client: Client,
    name: Result<KeyspaceName, BadKeyspaceName>,
    pub options: Options,
}

impl HandleCore {
    /// The keyspace's name, or the error of every call if it is invalid.
    pub fn name(&self) -> Result<&KeyspaceName> {
        self.name.as_ref().map_err(|error| error.clone().into())
    }
}

impl Client {
    /// Returns a handle to a keyspace, with bytes as values. Every cluster has the keyspace `default`.
    ///
    /// This sends no request. If the name is invalid or the keyspace does not exist, the handle's calls
    /// return the error.
    pub fn keyspace(&self, name: impl Into<String>) -> KeyspaceHandle {
        let timeout = self.shared.timeout.unwrap_or(TIMEOUT_DEFAULT);
        let options =
            Options { level: None, timeout, is_timeout_set: self.shared.timeout.is_some(), expiry: None };
        let target = HandleCore { client: self.clone(), name: KeyspaceName::new(name), options };
        KeyspaceHandle { target: Arc::new(target), resolver: None }
    }
}

impl KeyspaceHandle {
    /// Reads and writes values as UTF-8 text.
    #[must_use]
    pub fn text(self) -> KeyspaceHandle<Text> {
        self.codec()
    }

    /// Reads and writes values of the serde type `T`, stored as JSON. A stored value of another shape is an
    /// [`ErrorKind::Decode`](crate::ErrorKind::Decode).
    ///
    /// JSON has no NaN or infinity. A put stores them as `null`, which cannot be read as a float; an update
    /// refuses a value that cannot be read back.
    ///
    /// ```no_run
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct User {
    ///     name: String,
    /// }
    ///
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let users = db.keyspace("users").json::<User>();
    /// users.put("ada", &User { name: "Ada Lovelace".into() }).await?;
    /// let ada: Option<User> = users.get("ada").await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn json<T: Serialize + DeserializeOwned + Send + 'static>(self) -> KeyspaceHandle<Json<T>> {
        self.codec()
    }

    /// Reads and writes values with the codec `C`. Keeps the default options, but not the resolver.
    #[must_use]
    pub fn codec<C: Codec>(self) -> KeyspaceHandle<C> {
        KeyspaceHandle { target: self.target, resolver: None }
    }
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Merges siblings with `merge`, instead of reporting them as a conflict.
    ///
    /// `merge` receives the older value first, by the writers' clocks, and is applied repeatedly if there are
    /// more than two. Both values usually derive from a common ancestor, so use a merge that tolerates
    /// overlap, such as a union or a maximum, and not a sum.
    ///
    /// A read only returns the merged value; the next [`update`](Self::update) stores it. Reads do not write
    /// it back, since they would need a write grant, and concurrent readers would create new siblings.
    ///
    /// A last-write-wins keyspace has no siblings, so `merge` never runs there, and updates are refused.
    ///
    /// ```no_run
    /// use std::collections::BTreeSet;
    ///
    /// # fn example(db: anser_client::Client) {
    /// let tags = db.keyspace("tags").json::<BTreeSet<String>>().resolve(|a, b| &a | &b);
    /// let status = db.keyspace("status").text().resolve(|_older, newer| newer);
    /// # }
    /// ```
    #[must_use]
    pub fn resolve(self, merge: impl Fn(C::Value, C::Value) -> C::Value + Send + Sync + 'static) -> Self {
        KeyspaceHandle { resolver: Some(Arc::new(merge)), ..self }
    }

    /// Sets the consistency level of this handle's reads and writes. `None` uses the keyspace's levels.
    #[must_use]
    pub fn with_level(mut self, level: impl Into<Option<Level>>) -> Self {
        Arc::make_mut(&mut self.target).options.level = level.into();
        self
    }

    /// Sets the timeout of this handle's calls other than scans, in place of the
    /// [client's](crate::ClientBuilder::timeout).
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        Arc::make_mut(&mut self.target).options.set_timeout(timeout);
        self
    }

    /// Makes the values that this handle writes expire after `ttl`. `None` uses the keyspace's TTL, if it has
    /// one; an [`update`](Self::update) then keeps the value's expiry time.
    #[must_use]
    pub fn with_ttl(mut self, ttl: impl Into<Option<Duration>>) -> Self {
        Arc::make_mut(&mut self.target).options.expiry = ttl.into().map(WriteExpiry::After);
        self
    }

    /// Returns a handle with the same default options that reads and writes the stored bytes.
    #[must_use]
    pub fn raw(&self) -> KeyspaceHandle {
        KeyspaceHandle { target: Arc::clone(&self.target), resolver: None }
    }

    pub(crate) fn has_resolver(&self) -> bool {
        self.resolver.is_some()
    }

    /// Decodes each version of a key.
    pub(crate) fn decode(&self, key: &Key, versions: Vec<ShownVersion>) -> Result<Vec<Version<C::Value>>> {
        let decode = |ShownVersion { value, dot, written_at_ms, expires_at_ms }| {
            Ok(Version { value: self.decode_value(key, value)?, dot, written_at_ms, expires_at_ms })
        };
        versions.into_iter().map(decode).collect()
    }

    /// Reduces the versions of a key to one value. Without a resolver, siblings are an error that carries
    /// `context`.
    pub(crate) fn merge(
        &self,
        key: &Key,
        mut versions: Vec<ShownVersion>,
        context: Option<String>,
    ) -> Result<Option<C::Value>> {
        if versions.len() <= 1 {
            return versions.pop().map(|version| self.decode_value(key, version.value)).transpose();
        }
        let Some(merge) = &self.resolver else {
            let siblings = versions.into_iter().map(Version::from).collect();
            return Err(Error::conflict(self.target.name()?, key, siblings, context));
        };
        // The dot breaks ties, so that all clients merge in the same order.
        versions.sort_by_key(|version| (version.written_at_ms, version.dot));
        Ok(self.decode(key, versions)?.into_iter().map(|version| version.value).reduce(|a, b| merge(a, b)))
    }

    pub(crate) fn decode_value(&self, key: &Key, bytes: Bytes) -> Result<C::Value> {
        let name = self.target.name()?;
        C::decode(bytes).map_err(|error| Error::decode(name, key, &C::describe(), &error))
    }
}

impl<C: Codec> Clone for KeyspaceHandle<C> {
    fn clone(&self) -> Self {
        KeyspaceHandle { target: Arc::clone(&self.target), resolver: self.resolver.clone() }
    }
}

impl<C: Codec> fmt::Debug for KeyspaceHandle<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HandleCore { name, options, .. } = &*self.target;
        let name = name.as_ref().map_or_else(|BadKeyspaceName(name)| name.as_str(), KeyspaceName::as_str);
        f.debug_struct("KeyspaceHandle")
            .field("name", &name)
            .field("options", options)
            .finish_non_exhaustive()
    }
}
