//! The task that watches a queue's key, and reads it after each change.

use super::{Blocked, QueueId};
use crate::lock::lock;
use crate::store::{Scope, StoreError, WatchLoop};
use anser_model::Key;
use anser_model::types::operation::{Command, Reply};
use anser_proto::drivers::watch::Watcher;
use anser_proto::queries::watch::WatchSelection;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The interval between reads while the watch has no ticket, as at a node's limit on tickets.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Blocked {
    pub(super) async fn watch(self: Arc<Self>, id: QueueId, key: Key, probe: Command, mut scope: Scope) {
        let watcher = Watcher::new(scope.keyspace.name.clone(), WatchSelection::Key(key.clone()), None);
        let mut watch = WatchLoop::new(watcher.polling_every(POLL_INTERVAL));
        loop {
            watch.wait(&scope).await;
            if lock(&self.0).remove_if_unused(scope.keyspace.id, id) {
                return;
            }
            let first = lock(&self.0).adopt_first_login(id, &mut scope);
            let started = Instant::now();
            match Box::pin(run_probe(&scope, &key, &probe)).await {
                Ok(reply) => {
                    watch.on_read(None);
                    lock(&self.0).record_probe(id, reply);
                }
                Err(error) => {
                    watch.on_read_failed();
                    if !Box::pin(is_only_delayed(&scope, &key, &error)).await {
                        lock(&self.0).record_failure(id, first, started, &error);
                    }
                }
            }
        }
    }
}

/// Whether a stall or a long lock explains the failure of a read. Neither is an outage of the replicas.
async fn is_only_delayed(scope: &Scope, key: &Key, error: &StoreError) -> bool {
    let Scope { store, caller, keyspace, .. } = scope;
    (error.is_temporary() && store.sockets().detector().is_recovering())
        || (error.may_stem_from_lock() && store.has_long_lock(caller, keyspace, key).await)
}

pub(super) async fn run_probe(scope: &Scope, key: &Key, probe: &Command) -> Result<Reply, StoreError> {
    let Scope { store, caller, keyspace, .. } = scope;
    let probe = store.execute(caller, keyspace, key.clone(), vec![probe.clone()], scope.start_by());
    Ok(probe.await?.replies.pop().unwrap_or(Reply::Nil))
}
