//! The keyspace that a bulk command writes to, and the writes that give a key its content.

use super::row::Content;
use crate::bulk::collections;
use crate::bulk::preflight::{definitions, no_keyspace};
use crate::bulk::saved::is_stream;
use crate::bulk::siblings::{self, KeyModel};
use crate::clock::NodesClock;
use crate::failure::{Failure, FailureKind};
use crate::patience::Patience;
use anser_client::{Client, Error, ErrorKind, Key, KeyspaceHandle, KeyspaceName, Revision, StoredValue};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;

/// Most attempts per key. Replacing a key is idempotent, so an *unknown* outcome is retried too.
const ATTEMPTS_MAX: u32 = 3;
/// Most attempts for a piece that times out while it waits. It waits for the flush of the earlier pieces,
/// which can take longer than any one request should.
const WAITING_ATTEMPTS_MAX: u32 = 30;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A keyspace, with the options of its writes.
pub(crate) struct BulkKeyspace {
    /// Has the level, timeout and TTL of the command.
    pub keyspace: KeyspaceHandle,
    pub name: KeyspaceName,
    /// Tells which copied keys have expired.
    pub clock: NodesClock,
    /// Whether the keyspace may hold keys, which must be read in order to replace them.
    pub may_hold_keys: bool,
    /// Whether a replacement is tried again after its timeout. A command that can be resumed need not.
    pub retries: bool,
    /// Starts the attempts of a request again while the cluster is unavailable.
    pub patience: Option<Arc<Patience>>,
    pub model: LazyKeyModel,
}

/// How a keyspace stores keys.
pub(crate) enum LazyKeyModel {
    Known(KeyModel),
    /// Looked up for the first key that is replaced. Plain values do not need it.
    OnDemand {
        client: Client,
        timeout: Duration,
        found: OnceCell<KeyModel>,
    },
}

/// Why a job failed.
#[derive(Clone, Debug)]
pub(crate) struct JobError {
    pub failure: Failure,
    /// Whether the content is more than one key of the cluster can be given. Other keys can still succeed.
    pub exceeds_limit: bool,
}

impl From<Failure> for JobError {
    fn from(failure: Failure) -> JobError {
        JobError { failure, exceeds_limit: false }
    }
}

impl From<Error> for JobError {
    fn from(error: Error) -> JobError {
        JobError { exceeds_limit: error.exceeds_limit(), failure: error.into() }
    }
}

impl LazyKeyModel {
    pub fn on_demand(client: &Client, timeout: Duration) -> LazyKeyModel {
        LazyKeyModel::OnDemand { client: client.clone(), timeout, found: OnceCell::new() }
    }

    /// Finds a keyspace's model.
    pub async fn look_up(client: &Client, name: &KeyspaceName) -> Result<KeyModel, Failure> {
        let definition = definitions(client).await?.into_iter().find(|known| known.name == *name);
        Ok(KeyModel::of(&definition.ok_or_else(|| no_keyspace(name))?))
    }

    /// The model, unless no key has needed it yet.
    pub fn get(&self) -> Option<KeyModel> {
        match self {
            LazyKeyModel::Known(model) => Some(*model),
            LazyKeyModel::OnDemand { found, .. } => found.get().copied(),
        }
    }
}

impl BulkKeyspace {
    /// After a failure the next key looks again. The keys take turns, so each one's wait is bounded.
    pub(super) async fn model(&self) -> Result<KeyModel, Failure> {
        match &self.model {
            LazyKeyModel::Known(model) => Ok(*model),
            LazyKeyModel::OnDemand { client, timeout, found } => {
                let lookup = found.get_or_try_init(|| LazyKeyModel::look_up(client, &self.name));
                let late =
                    "the keyspace could not be looked up in time; nothing was written; try again later";
                let model = tokio::time::timeout(*timeout, lookup).await;
                model.map_err(|_| Failure::new(FailureKind::Unavailable, late))?.copied()
            }
        }
    }

    /// Writes a key, or a piece of one.
    pub(super) async fn store(&self, key: &Key, content: &Content) -> Result<(), JobError> {
        match content {
            Content::Value(value) => Ok(self.keyspace.put(key, value.clone()).send().await.map(drop)?),
            Content::Versions(versions, revision) => self.store_versions(key, versions, *revision).await,
            Content::Collection { collection, hidden, revision, piece } => {
                let model = self.model().await?;
                if (piece.is_some() || is_stream(collection)) && model != KeyModel::Register {
                    return Err(collections::needs_linearizable().into());
                }
                let write = || {
                    collections::replace(
                        &self.keyspace,
                        model,
                        key,
                        collection,
                        *revision,
                        *piece,
                        self.clock,
                    )
                };
                self.retry(piece.is_some(), write).await?;
                match *hidden {
                    0 => Ok(()),
                    hidden => {
                        Err(JobError { failure: collections::hidden_left_out(hidden), exceeds_limit: true })
                    }
                }
            }
        }
    }

    async fn store_versions(
        &self,
        key: &Key,
        versions: &[StoredValue],
        revision: Option<Revision>,
    ) -> Result<(), JobError> {
        let keyspace = &self.keyspace;
        match (self.model().await?, versions) {
            (KeyModel::Register, [only]) => {
                let saved = revision.unwrap_or(Revision::new(0));
                self.retry(false, || keyspace.restore(key, only, saved)).await?;
            }
            (KeyModel::Register, _) => return Err(siblings::in_register(versions.len()).into()),
            _ if self.may_hold_keys => self.retry(false, || keyspace.replace(key, versions)).await?,
            _ => self.retry(false, || keyspace.replace_absent(key, versions)).await?,
        }
        Ok(())
    }

    /// Repeats an idempotent request while its failure may pass.
    pub(super) async fn retry<T, F>(&self, is_piece: bool, write: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let attempts = || self.attempt(is_piece, &write);
        match &self.patience {
            Some(patience) => {
                patience.retry(|error: &Error| error.is_retryable() || error.is_unknown(), attempts).await
            }
            None => attempts().await,
        }
    }

    async fn attempt<T, F>(&self, is_piece: bool, write: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        // A node may not have learned of a new keyspace yet.
        let may_pass = |error: &Error| {
            error.is_retryable() || error.is_unknown() || error.kind() == ErrorKind::UnknownKeyspace
        };
        let attempts_max = |error: &Error| {
            let may_have_waited = error.kind() == ErrorKind::Overloaded || error.is_unknown();
            match self.retries {
                _ if is_piece && may_have_waited => WAITING_ATTEMPTS_MAX,
                true => ATTEMPTS_MAX,
                false => 1,
            }
        };
        let mut attempts = 0;
        loop {
            attempts += 1;
            match write().await {
                Err(error) if attempts < attempts_max(&error) && may_pass(&error) => {}
                result => return result,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}
