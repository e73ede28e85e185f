//! Counters, maps, sets, sorted sets and lists. The nodes execute their updates and merge concurrent ones, so
//! they need no contexts and no resolver. They work in keyspaces of both modes.
//!
//! ```no_run
//! # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
//! let visits = db.counter("default", "visits").add(1).await?;
//!
//! let cart = db.keyspace("carts").text().set("ada");
//! cart.insert("milk").await?;
//! let items: Vec<String> = cart.members().await?;
//! # Ok(()) }
//! ```
//!
//! A handle names one key, and is cheap to create and to clone. It takes its [codec](crate::codec), level,
//! timeout and TTL from its [`KeyspaceHandle`](crate::KeyspaceHandle). The codec applies to members, items
//! and the values of fields. They are compared as bytes, so equal members must have equal encodings.
//!
//! A missing key behaves like an empty collection, and removing the last element deletes the key. Each call
//! returns an [`Operation`](crate::request::Operation): set its options, then `.await` it.
//!
//! A collection holds up to 1 MiB, or 1 GiB in a linearizable keyspace. One call adds, reads or removes at
//! most 16 MiB, and changes less of a sorted set. Trims and removals of ranges can be larger, and each
//! handle's `scan` reads any number of [`Elements`].
//!
//! # Errors
//!
//! | error | cause |
//! |---|---|
//! | [`WrongType`](crate::ErrorKind::WrongType) | The key has another type, or an increment found no number |
//! | [`exceeds_limit`](crate::Error::exceeds_limit) | The collection or the call is too large |
//! | [`InvalidInput`](crate::ErrorKind::InvalidInput) | An overflow or an unfit keyspace |
//! | [`Decode`](crate::ErrorKind::Decode) | An element has another format. A pop's error has the element |
//! | [`is_unknown`](crate::Error::is_unknown) | The update may take effect, even later |
//!
//! An update takes effect at most once. In an available keyspace, the client therefore never resends one that
//! may have been delivered: if its executor crashes or stays silent, the outcome is unknown. Repeating an
//! increment, a push or a pop may then apply it twice.
//!
//! Pops and the results of increments are exclusive only in a [linearizable](crate::linearizable) keyspace.
//! Elsewhere, two clients can get the same result during a failover or a network partition.

/// Defines the calls that all handles share, for a type with the field `place`.
macro_rules! key_calls {
    () => {
        /// Sets the consistency level of this handle's calls. `None` uses the keyspace's levels.
        #[must_use]
        pub fn with_level(mut self, level: impl Into<Option<crate::Level>>) -> Self {
            self.place.options().level = level.into();
            self
        }

        /// Sets the timeout of this handle's calls.
        #[must_use]
        pub fn with_timeout(mut self, timeout: std::time::Duration) -> Self {
            self.place.options().set_timeout(timeout);
            self
        }

        /// Makes the key expire `ttl` after the last call that stores data. With `None`, updates keep the
        /// key's expiry time, and a new key gets the keyspace's TTL.
        #[must_use]
        pub fn with_ttl(mut self, ttl: impl Into<Option<std::time::Duration>>) -> Self {
            self.place.options().expiry = ttl.into().map(crate::options::WriteExpiry::After);
            self
        }

        /// Whether the key exists, with any type.
        pub fn exists(&self) -> Operation<bool> {
            self.place.exists()
        }

        /// Deletes the key, whatever its type. Returns whether it existed.
        pub fn delete(&self) -> Operation<bool> {
            self.place.delete()
        }

        /// Makes the key expire after `ttl`. Returns whether it exists.
        pub fn expire(&self, ttl: std::time::Duration) -> Operation<bool> {
            self.place.expire(ttl)
        }

        /// Removes the key's expiry time. Returns whether it had one.
        pub fn persist(&self) -> Operation<bool> {
            self.place.persist()
        }

        /// The time until the key expires; `None` if it does not expire or does not exist.
        pub fn time_to_live(&self) -> Operation<Option<std::time::Duration>> {
            self.place.time_to_live()
        }
    };
}

/// Defines the constructors and the codec's calls of a collection's handle.
macro_rules! collection_handle {
    ($handle:ident, $constructor:ident) => {
        impl crate::Client {
            #[doc = concat!("Returns a handle to a [`", stringify!($handle), "`] of bytes. Sends no request.")]
            pub fn $constructor(&self, keyspace: impl Into<String>, key: impl crate::IntoBytes) -> $handle {
                self.keyspace(keyspace).$constructor(key)
            }
        }

        impl<C: Codec> crate::KeyspaceHandle<C> {
            #[doc = concat!("Returns a handle to a [`", stringify!($handle), "`], with this handle's codec and")]
            /// options. Sends no request.
            pub fn $constructor(&self, key: impl crate::IntoBytes) -> $handle<C> {
                $handle { place: Place::new(&self.target, key), codec: PhantomData }
            }
        }

        impl $handle {
            /// Reads and writes elements as UTF-8 text.
            #[must_use]
            pub fn text(self) -> $handle<crate::codec::Text> {
                $handle { place: self.place, codec: PhantomData }
            }

            /// Reads and writes elements of the serde type `T`, stored as JSON.
            #[must_use]
            pub fn json<T>(self) -> $handle<crate::codec::Json<T>>
            where
                T: serde::Serialize + serde::de::DeserializeOwned + Send + 'static,
            {
                $handle { place: self.place, codec: PhantomData }
            }
        }

        impl<C: Codec> Clone for $handle<C> {
            fn clone(&self) -> Self {
                $handle { place: self.place.clone(), codec: PhantomData }
            }
        }

        impl<C: Codec> std::fmt::Debug for $handle<C> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_tuple(stringify!($handle)).field(&self.place).finish()
            }
        }
    };
}

mod counter;
mod extend;
mod list;
mod map;
mod observe;
mod pieces;
mod place;
mod reply;
mod set;
mod sorted_set;
mod stored;

pub use counter::Counter;
pub use list::List;
pub use map::Map;
pub use pieces::{Elements, Pieces};
pub use set::Set;
pub use sorted_set::SortedSet;
pub use stored::{LargeCollection, StoredCollection};
