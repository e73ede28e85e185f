//! The cached numbers of keys that `INFO` shows.
//!
//! Invariant: a plain `INFO` never waits for a scan, and a node counts one keyspace at a time. Deliberately
//! absent: a periodic count, which would keep an idle cluster scanning.

use crate::auth::Caller;
use crate::lock::lock;
use crate::store::{Scope, Store};
use anser_model::KeyspaceId;
use anser_model::ring::Permission;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};

/// The least pause between two counts of a keyspace.
pub(super) const PAUSE_MIN: Duration = Duration::from_secs(10);
/// The pause is at least this many times as long as the count before it.
const PAUSE_PER_COUNT: u32 = 50;
/// The longest wait for a count. Some libraries give up on a reply after a second.
pub(super) const COUNT_WAIT_MAX: Duration = Duration::from_millis(500);

/// The estimates of a node, which all its threads share.
#[derive(Default)]
pub(crate) struct KeyCounts {
    estimates: Mutex<BTreeMap<KeyspaceId, KeyEstimate>>,
    /// Held by the task that counts.
    turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone, Copy)]
struct KeyEstimate {
    keys: u64,
    due_at: Instant,
}

impl KeyCounts {
    /// The index and the last estimate of each database that has keys, and that the caller may read.
    ///
    /// Renews old estimates in the background. Only an explicit request starts a keyspace's first count. It
    /// also waits briefly, since its tool may ask only once.
    pub(crate) async fn get(
        self: &Arc<Self>,
        store: &Store,
        caller: &Caller,
        is_explicit: bool,
    ) -> Vec<(u32, u64)> {
        let (shown, due) = self.look_up(store, caller, is_explicit);
        if due.is_empty() {
            return shown;
        }
        if !is_explicit {
            if let Ok(turn) = Arc::clone(&self.turn).try_lock_owned() {
                spawn_local(Arc::clone(self).count(due, turn));
            }
            return shown;
        }
        let counting = async {
            let turn = Arc::clone(&self.turn).lock_owned().await;
            // The task outlives the wait, so that a slow count serves a later request.
            spawn_local(Arc::clone(self).count(due, turn)).await
        };
        // The commands behind this one must still start in time.
        let _late = timeout(COUNT_WAIT_MAX.min(store.config().wait_max / 2), counting).await;
        self.look_up(store, caller, false).0
    }

    /// The estimates to show, and the keyspaces whose count is due.
    fn look_up(
        &self,
        store: &Store,
        caller: &Caller,
        starts_counting: bool,
    ) -> (Vec<(u32, u64)>, Vec<Scope>) {
        let databases = store.databases().unwrap_or_default();
        let existing: BTreeSet<_> = databases.values().map(|keyspace| keyspace.id).collect();
        let mut shown = Vec::new();
        let mut due = Vec::new();
        let mut estimates = lock(&self.estimates);
        estimates.retain(|id, _| existing.contains(id));
        for (index, keyspace) in databases {
            if !store.permission(caller, &keyspace.name).is_ok_and(|granted| granted >= Permission::Read) {
                continue;
            }
            let estimate = estimates.get(&keyspace.id).copied();
            if let Some(KeyEstimate { keys: keys @ 1.., .. }) = estimate {
                shown.push((index, keys));
            }
            if estimate.map_or(starts_counting, |estimate| estimate.due_at <= Instant::now()) {
                due.push(Scope::new(store, caller, &keyspace));
            }
        }
        (shown, due)
    }

    async fn count(self: Arc<Self>, scopes: Vec<Scope>, _turn: OwnedMutexGuard<()>) {
        for scope in scopes {
            let started = Instant::now();
            let last = lock(&self.estimates).get(&scope.keyspace.id).copied();
            // Another task, or another index of the keyspace, may have come first.
            if last.is_some_and(|last| last.due_at > started) {
                continue;
            }
            // A failed count keeps the last estimate, and pauses too.
            let keys = scope.size().await.unwrap_or(last.map_or(0, |last| last.keys));
            let due_at = Instant::now() + PAUSE_MIN.max(started.elapsed() * PAUSE_PER_COUNT);
            lock(&self.estimates).insert(scope.keyspace.id, KeyEstimate { keys, due_at });
        }
    }
}
