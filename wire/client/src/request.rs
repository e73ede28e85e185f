//! The requests that the calls of a [`KeyspaceHandle`](crate::KeyspaceHandle) return. Set their options,
//! then `.await` them.
//!
//! A request owns its key and value, and sends nothing until it is awaited. An invalid keyspace name, key or
//! value is returned as its error. Where a [`Future`] is required, as by `tokio::spawn`, call `send`.
//!
//! # Cancellation
//!
//! Every request is cancel-safe: dropping it at any point leaves the client usable, frees its resources and
//! ends its retries. A write that was already sent may still be applied, as after an
//! [unknown](crate::Error::is_unknown) outcome.

use crate::codec::IntoBytes;
use crate::error::Result;
use anser_model::Key;

/// Defines the options of every request, for a type with the field `options`.
macro_rules! common_options {
    () => {
        /// Sets the consistency level. `None` uses the keyspace's default.
        pub fn level(mut self, level: impl Into<Option<crate::Level>>) -> Self {
            self.options.level = level.into();
            self
        }

        /// Sets the timeout of each read or write, with retries. The limit is
        /// [`TIMEOUT_MAX`](crate::TIMEOUT_MAX).
        pub fn timeout(mut self, timeout: std::time::Duration) -> Self {
            self.options.set_timeout(timeout);
            self
        }
    };
}

/// Defines the options of every request that stores values.
macro_rules! expiry_options {
    () => {
        /// Makes the value expire after `ttl`. `None` clears a TTL that the handle has set.
        pub fn ttl(mut self, ttl: impl Into<Option<std::time::Duration>>) -> Self {
            self.options.expiry = ttl.into().map(crate::options::WriteExpiry::After);
            self
        }

        /// Makes the value expire at `time`, by the nodes' clocks.
        pub fn expires_at(mut self, time: std::time::SystemTime) -> Self {
            let since_epoch = time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
            self.options.expiry =
                Some(crate::options::WriteExpiry::AtMs(crate::options::millis(since_epoch)));
            self
        }
    };
}

/// Makes a request with the method `send` awaitable, and adds `wait` for blocking clients. `$target` is the
/// path from the request to its `HandleCore`.
macro_rules! awaitable {
    ([$($generics:tt)*] $request:ty, $lifetime:lifetime, $output:ty, $($target:ident).+) => {
        impl<$($generics)*> IntoFuture for $request {
            type Output = $output;
            type IntoFuture = std::pin::Pin<Box<dyn Future<Output = $output> + Send + $lifetime>>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(self.send())
            }
        }

        #[cfg(feature = "blocking")]
        impl<$($generics)*> $request {
            /// Sends the request, and blocks the thread until it ends. See [`blocking`](crate::blocking).
            ///
            /// # Panics
            /// In the same cases as [`Client::wait`](crate::Client::wait).
            pub fn wait(self) -> $output {
                self.$($target).+.client.clone().wait(self.send())
            }
        }
    };
}

pub(crate) use awaitable;
pub(crate) use common_options;

pub(crate) mod get;
mod many;
pub(crate) mod operation;
mod update;
mod write;

pub use get::Get;
pub use many::{CONCURRENCY_DEFAULT, CONCURRENCY_MAX, GetMany, PutMany, PutResults};
pub use operation::Operation;
pub use update::Update;
pub use write::{Delete, Put};

pub(crate) fn parse_key(key: impl IntoBytes) -> Result<Key> {
    Ok(Key::new(key.into_bytes())?)
}
