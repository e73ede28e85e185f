//! Refuses the pops of Huey's workers while an outage affects only the other keys of their application.
//!
//! A worker reads its results before it runs a task, and drops the task if that read times out. It would
//! then take the next task, and so empty its queue. A Redis that stalls would hold up that pop too.
//!
//! Invariant (I-646): the pops are refused only until a key that has failed or stalled can be read.

use super::libraries::{huey_application, is_huey_queue, is_huey_schedule};
use super::{RedisService, Session};
use crate::auth::Caller;
use crate::cause::Cause;
use crate::lock::lock;
use crate::store::{Keyspace, Persistence, StoreError};
use anser_model::types::operation::{Command, KeyCommand};
use anser_model::{Key, KeyspaceId};
use foldhash::HashSet;
use std::rc::Rc;
use std::sync::Mutex;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{Instant, sleep};

/// The most applications that are probed at once.
const APPLICATIONS_MAX: usize = 256;
/// A request that takes this long starts a probe. Huey gives it up after 5 s.
const SUSPICION_DELAY: Duration = Duration::from_secs(2);
const PROBE_PAUSE: Duration = Duration::from_millis(250);
const REFUSAL: &str = "the results of this queue of Huey are unavailable, so its worker would drop the task; \
                       nothing was changed; see `anser cluster status`";

/// A keyspace, and the name in the keys of one instance of Huey.
type Application = (KeyspaceId, Vec<u8>);

/// The applications with a running probe, for all connections of the node.
#[derive(Default)]
pub(super) struct HueyOutages(Mutex<HashSet<Application>>);

/// A key that may be unavailable.
struct SuspectKey {
    service: Rc<RedisService>,
    caller: Caller,
    keyspace: Keyspace,
    key: Key,
    application: Application,
}

/// Keeps an application among the [`HueyOutages`] until it is dropped.
struct Probe(SuspectKey);

impl SuspectKey {
    /// Does nothing if its application is being probed already.
    fn start_probe(self) {
        let mut probed = lock(&self.service.huey_outages.0);
        let is_new = probed.len() < APPLICATIONS_MAX && probed.insert(self.application.clone());
        drop(probed);
        if is_new {
            spawn_local(Probe(self).run());
        }
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        lock(&self.0.service.huey_outages.0).remove(&self.0.application);
    }
}

impl Probe {
    /// Reads the key until the outage ends.
    async fn run(self) {
        let SuspectKey { service, caller, keyspace, key, .. } = &self.0;
        let store = &service.store;
        while !store.is_removed() {
            let start_by = Instant::now() + store.config().wait_max;
            let read = vec![Command::Key(KeyCommand::Kind)];
            let persistence = Persistence::after(start_by);
            let result =
                store.execute_persistently(caller, keyspace, key.clone(), read, start_by, persistence);
            if !result.await.is_err_and(|error| may_be_outage(&error)) {
                return;
            }
            sleep(PROBE_PAUSE).await;
        }
    }
}

/// One damaged result must not stop a queue until it is repaired.
fn may_be_outage(error: &StoreError) -> bool {
    (error.is_temporary() || error.is_unknown()) && !error.is_damaged_key()
}

impl Session {
    /// `None` unless a worker of Huey needs the key for each task.
    fn suspect_key(&self, key: &Key) -> Option<SuspectKey> {
        let name = huey_application(key).filter(|_| !is_huey_queue(key) && !is_huey_schedule(key))?;
        let keyspace = self.keyspace().ok().filter(|keyspace| keyspace.is_linearizable)?;
        Some(SuspectKey {
            service: Rc::clone(&self.service),
            caller: self.caller().ok()?,
            application: (keyspace.id, name.to_vec()),
            keyspace,
            key: key.clone(),
        })
    }

    /// Probes a key of Huey after a request for it has failed.
    pub(crate) fn note_huey_failure(&self, key: &Key, error: &StoreError) {
        if let Some(suspect) = self.suspect_key(key).filter(|_| may_be_outage(error)) {
            suspect.start_probe();
        }
    }

    /// Probes a key of Huey unless the result is dropped soon. A request in doubt may outlast its client.
    pub(super) fn watch_huey_request(&self, key: &Key) -> Option<Box<JoinSet<()>>> {
        let suspect = self.suspect_key(key)?;
        let mut timer = Box::new(JoinSet::new());
        timer.spawn_local(async {
            sleep(SUSPICION_DELAY).await;
            suspect.start_probe();
        });
        Some(timer)
    }

    /// Refuses a pop from a queue of Huey while its application is being probed.
    pub(super) fn check_huey_pop(&self, keyspace: KeyspaceId, queue: &Key) -> Result<(), StoreError> {
        let Some(name) = huey_application(queue) else { return Ok(()) };
        if lock(&self.service.huey_outages.0).contains(&(keyspace, name.to_vec())) {
            return Err(StoreError::refused(Cause::TooFewReplicas, REFUSAL));
        }
        Ok(())
    }
}
