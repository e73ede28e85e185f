//! Transactions on several keys of a linearizable keyspace.
//!
//! Invariant (I-60, I-61): the closure's result, even an error, is returned only after a commit has confirmed
//! its reads. The closure runs again only after a run without effect, never after an unknown commit.

mod run;

use crate::codec::{Codec, Encode, IntoBytes, Raw};
use crate::error::{Error, Result};
use crate::handle::KeyspaceHandle;
use anser_model::Key;
use anser_model::key::VALUE_BYTES_MAX;
use anser_model::types::operation::{Expiry, Value};
use anser_proto::drivers::transaction::{RunEnding, TransactionDriver};
use run::TransactionState;
use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard};

/// The future of [`Transaction::get_many`].
type Values<'a, V> = Pin<Box<dyn Future<Output = Result<Vec<Option<V>>>> + Send + 'a>>;

/// The reads and writes of one run of a [transaction](KeyspaceHandle::transaction).
///
/// A read locks its key. Writes are sent when the closure returns, and the transaction's own reads see them.
/// Concurrent calls run one after another.
#[non_exhaustive]
pub struct Transaction<C: Codec = Raw> {
    keyspace: KeyspaceHandle<C>,
    /// `None` once the closure has returned.
    run: Arc<Mutex<Option<TransactionState>>>,
}

impl<C: Codec> KeyspaceHandle<C> {
    /// Runs `body` as a strictly serializable transaction on up to 4,096 keys of a linearizable keyspace,
    /// and returns its result. If that is an error, nothing is written.
    ///
    /// After a conflict, `body` runs again, until the handle's timeout has passed. A run that is going to be
    /// repeated may read values that never existed together, so **`body` must have no side effects**. It
    /// never runs again after an unknown outcome.
    ///
    /// The timeout also applies to each request. If the future is dropped, the transaction still takes effect
    /// on all its keys or on none. Unless a timeout is set, a transaction that deletes a key waits up to
    /// [`TIMEOUT_MAX`](crate::TIMEOUT_MAX) for the outcome of a commit in doubt.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let bank = db.keyspace("bank").json::<i64>();
    /// bank.transaction(|tx| async move {
    ///     let ada = tx.get("ada").await?.unwrap_or(0);
    ///     let bob = tx.get("bob").await?.unwrap_or(0);
    ///     tx.put("ada", ada - 30).await?;
    ///     tx.put("bob", bob + 30).await
    /// })
    /// .await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Those of `body`. [`NotLinearizable`](crate::ErrorKind::NotLinearizable) in an available keyspace,
    /// [`Contended`](crate::ErrorKind::Contended) if every run met a conflict, and
    /// [`NotAllowed`](crate::ErrorKind::NotAllowed) without a write grant, even if `body` only reads. If
    /// [`Error::is_unknown`], the transaction may have committed. After any other error it has not.
    pub async fn transaction<T, F>(&self, mut body: impl FnMut(Transaction<C>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let infallible = |transaction| {
            let running = body(transaction);
            async { running.await.map(Ok::<T, Infallible>) }
        };
        let Ok(value) = self.try_transaction(infallible).await?;
        Ok(value)
    }

    /// Like [`transaction`](Self::transaction), for a `body` that can refuse with an error of its own.
    /// Nothing is written then.
    ///
    /// ```no_run
    /// # async fn example(db: anser_client::Client) -> anser_client::Result<()> {
    /// let users = db.keyspace("users").text();
    /// let registered = users.try_transaction(|tx| async move {
    ///     if tx.get("name/ada").await?.is_some() {
    ///         return Ok(Err("the name is taken"));
    ///     }
    ///     tx.put("name/ada", "17").await?;
    ///     tx.put("user/17", "ada").await.map(Ok)
    /// });
    /// if let Err(why) = registered.await? {
    ///     println!("{why}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The same as for [`transaction`](Self::transaction).
    pub async fn try_transaction<T, E, F>(
        &self,
        mut body: impl FnMut(Transaction<C>) -> F,
    ) -> Result<Result<T, E>>
    where
        F: Future<Output = Result<Result<T, E>>>,
    {
        let target = &self.target;
        let name = target.name()?;
        let shared = &target.client.shared;
        let started = Instant::now();
        let mut driver =
            TransactionDriver::new(shared.request_ids(1), shared.clock.stamp().hlc, VALUE_BYTES_MAX);
        loop {
            let slot = Arc::new(Mutex::new(Some(TransactionState::new(driver))));
            let result = body(Transaction { keyspace: self.clone(), run: Arc::clone(&slot) }).await;
            let mut run = slot.lock().await.take().ok_or_else(Error::transaction_ended)?;
            let ending = run.commit(target, matches!(result, Ok(Ok(_)))).await?;
            // An unknown error comes from a write outside the transaction, which must not be repeated.
            if ending == RunEnding::Committed || result.as_ref().is_err_and(Error::is_unknown) {
                return result;
            }
            driver = run.into_driver();
            let pause = driver.restart(shared.random().f64());
            match pause.filter(|pause| started.elapsed() + *pause < target.options.timeout) {
                Some(pause) => tokio::time::sleep(pause).await,
                None => return Err(Error::of_transaction(ending, name)),
            }
        }
    }
}

impl<C: Codec> Transaction<C> {
    /// Locks and reads a key. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// [`Decode`](crate::ErrorKind::Decode) for a value of another format, and
    /// [`WrongType`](crate::ErrorKind::WrongType) for a collection. If the request itself does not succeed,
    /// the run cannot commit: return the error from the closure.
    pub async fn get(&self, key: impl IntoBytes) -> Result<Option<C::Value>> {
        Ok(self.read(vec![Key::new(key.into_bytes())?]).await?.pop().flatten())
    }

    /// Locks and reads several keys concurrently. Returns their values in the order of the keys.
    ///
    /// # Errors
    /// The same as for [`get`](Self::get).
    pub fn get_many(&self, keys: impl IntoIterator<Item = impl IntoBytes>) -> Values<'_, C::Value> {
        // Not an `async fn`, whose future would hold the iterator, and often could not be spawned.
        let keys: Result<Vec<Key>, _> = keys.into_iter().map(|key| Key::new(key.into_bytes())).collect();
        Box::pin(async { self.read(keys?).await })
    }

    /// Writes a value at the commit. Like any put, it gets the handle's TTL, or else the keyspace's.
    ///
    /// # Errors
    /// If the key is invalid, or the value cannot be encoded.
    pub async fn put(&self, key: impl IntoBytes, value: impl Encode<C>) -> Result<()> {
        let key = Key::new(key.into_bytes())?;
        let bytes = value.encode().map_err(|error| Error::encode(&C::describe(), &error))?;
        let expiry = self.keyspace.target.options.expiry.map_or(Expiry::KeyspaceDefault, Expiry::from);
        self.run().await?.put(key, Value::Bytes(bytes), expiry);
        Ok(())
    }

    /// Deletes a key at the commit.
    ///
    /// # Errors
    /// If the key is invalid.
    pub async fn delete(&self, key: impl IntoBytes) -> Result<()> {
        let key = Key::new(key.into_bytes())?;
        self.run().await?.delete(key);
        Ok(())
    }

    /// The same transaction, for keys whose values have the codec `D`.
    #[must_use]
    pub fn codec<D: Codec>(&self) -> Transaction<D> {
        Transaction { keyspace: self.keyspace.raw().codec(), run: Arc::clone(&self.run) }
    }

    /// The same transaction, for puts of values that expire after `ttl`. `None` uses the keyspace's TTL.
    #[must_use]
    pub fn with_ttl(&self, ttl: impl Into<Option<Duration>>) -> Transaction<C> {
        Transaction { keyspace: self.keyspace.clone().with_ttl(ttl), run: Arc::clone(&self.run) }
    }

    async fn read(&self, keys: Vec<Key>) -> Result<Vec<Option<C::Value>>> {
        let target = &self.keyspace.target;
        let mut run = self.run().await?;
        run.fetch(target, &keys).await?;
        let decode = |key| match run.value(key) {
            Some(Value::Bytes(bytes)) => self.keyspace.decode_value(key, bytes.clone()).map(Some),
            Some(other) => Err(Error::wrong_type(target.name()?, key, other.kind())),
            None => Ok(None),
        };
        keys.iter().map(decode).collect()
    }

    async fn run(&self) -> Result<MappedMutexGuard<'_, TransactionState>> {
        MutexGuard::try_map(self.run.lock().await, Option::as_mut).map_err(|_| Error::transaction_ended())
    }
}

impl<C: Codec> fmt::Debug for Transaction<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("keyspace", &self.keyspace).finish_non_exhaustive()
    }
}
