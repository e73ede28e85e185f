//! A client for programs without an async runtime. Requires the feature `blocking`.
//!
//! It has the same handles and requests as the asynchronous client. End a request with `.wait()` instead of
//! `.await`, and pass any other future to [`Client::wait`].
//!
//! ```no_run
//! # fn main() -> anser_client::Result<()> {
//! let db = anser_client::blocking::connect()?;
//! let greetings = db.keyspace("default").text();
//! greetings.put("en", "hello").wait()?;
//! assert_eq!(greetings.get("en").wait()?.as_deref(), Some("hello"));
//! db.wait(db.close());
//! # Ok(()) }
//! ```
//!
//! One background thread runs the connections, also between calls. It ends after the last clone of the client
//! and its handles is dropped. Any number of threads can wait concurrently.

use crate::builder::ClientBuilder;
use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::transport::runtime::RuntimeThread;

/// Like [`connect`](crate::connect), but needs no runtime.
///
/// # Errors
/// The same as for [`ClientBuilder::connect`].
///
/// # Panics
/// If called from asynchronous code.
pub fn connect() -> Result<Client> {
    Client::builder().connect_blocking()
}

impl ClientBuilder {
    /// Like [`connect`](Self::connect), but needs no runtime. See [`blocking`](crate::blocking).
    ///
    /// # Errors
    /// The same as for [`connect`](Self::connect).
    ///
    /// # Panics
    /// If called from asynchronous code.
    pub fn connect_blocking(self) -> Result<Client> {
        let thread = RuntimeThread::start().map_err(|error| {
            let message = format!("cannot start the client's thread: {error}; check the process's limits");
            Error::new(ErrorKind::Config, message)
        })?;
        let client = thread.runtime.block_on(self.connect())?;
        client.shared.thread.get_or_init(|| thread);
        Ok(client)
    }
}

impl Client {
    /// Blocks the thread until a call of this client ends, as in `db.wait(db.keyspaces())`. See
    /// [`blocking`](crate::blocking).
    ///
    /// # Panics
    /// If called from asynchronous code, or on a client that was connected asynchronously. Both could
    /// deadlock, by blocking the thread that runs the connections.
    pub fn wait<F: IntoFuture>(&self, call: F) -> F::Output {
        let Some(thread) = self.shared.thread.get() else {
            panic!("`wait` needs a client from `blocking::connect` or `connect_blocking`; use `.await`");
        };
        thread.runtime.block_on(call.into_future())
    }
}
