//! Keys that are written, overwritten and deleted, with the states that each may have.
//!
//! Invariant: a key has one writer, and is never written again after an unknown outcome. It therefore has one
//! possible state, or two.

use super::bit_rot::value;
use anser_client::{Client, KeyspaceHandle, Level, Profile};
use anser_testkit::ledger::{first, scatter};
use anser_testkit::load::concurrently;
use anser_testkit::{READY_WITHIN, SOON, block_on};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// Below the size at which values go to value tables.
pub const VALUE_BYTES: usize = 3000;
const CONCURRENCY: usize = 32;
const ATTEMPTS_MAX: usize = 5;
/// The number of keys that a workload changes, and the share of deletes among its writes.
const WORKLOAD_KEYS: u64 = 300;
const DELETE_ONE_IN: u64 = 4;
/// A workload's pause after each write and read, which leaves CPU time for healing.
const PAUSE: Duration = Duration::from_millis(10);

/// The version of a key's value; `None` if it is absent.
type State = Option<u32>;

/// Keys of one keyspace.
pub struct Keys {
    pub keyspace: &'static str,
    /// The last acknowledged state, and then that of any write with an unknown outcome.
    states: BTreeMap<String, Vec<State>>,
    /// The writes of all workloads so far.
    writes: u32,
    pub acknowledged: u32,
}

impl Keys {
    pub fn new(keyspace: &'static str) -> Keys {
        Keys { keyspace, states: BTreeMap::new(), writes: 0, acknowledged: 0 }
    }

    /// Writes version 0 of `count` keys to all replicas.
    pub async fn fill(client: &Client, keyspace: &'static str, count: usize) -> Keys {
        let mut keys = Keys::new(keyspace);
        keys.states.extend((0..count).map(|number| (format!("stored-{number}"), vec![Some(0)])));
        let handle = keys.handle(client).with_level(Level::All);
        let put =
            async |key: &String| until_acknowledged(|| handle.put(key, value(key, 0, VALUE_BYTES))).await;
        concurrently(CONCURRENCY, keys.states.keys().map(put)).await;
        keys
    }

    /// Deletes every tenth key.
    pub async fn delete_some(&mut self, client: &Client) {
        let handle = self.handle(client);
        for (key, states) in self.states.iter_mut().step_by(10) {
            until_acknowledged(|| handle.delete(key)).await;
            *states = vec![None];
        }
    }

    /// The keys that still have version 0.
    pub fn unchanged(&self) -> Vec<String> {
        self.states.iter().filter(|(_, states)| **states == [Some(0)]).map(|(key, _)| key.clone()).collect()
    }

    fn handle(&self, client: &Client) -> KeyspaceHandle {
        client.keyspace(self.keyspace).with_timeout(SOON)
    }

    /// Panics if a read returns an impossible state. Returns the error of a read that fails.
    async fn read(&self, handle: &KeyspaceHandle, key: &str) -> Result<(), String> {
        let entry = handle.entry(key).await.map_err(|error| format!("{key}: {error}"))?;
        let states = &self.states[key];
        let is_possible = |state: &State| match (state, &entry.versions[..]) {
            (None, []) => true,
            (Some(version), [found]) => found.value == value(key, *version, VALUE_BYTES),
            _ => false,
        };
        let written = Vec::from_iter(entry.versions.iter().map(|version| version.written_at_ms));
        assert!(
            states.iter().any(is_possible),
            "{}/{key} must have a version in {states:?}, but has values from the times {written:?}",
            self.keyspace
        );
        Ok(())
    }

    /// Reads and checks every key, and returns the errors of the reads that fail.
    pub async fn unreadable(&self, client: &Client, level: Level, timeout: Duration) -> Vec<String> {
        let handle = self.handle(client).with_level(level).with_timeout(timeout);
        let reads = concurrently(CONCURRENCY, self.states.keys().map(|key| self.read(&handle, key))).await;
        reads.into_iter().filter_map(Result::err).collect()
    }

    /// Asserts that all replicas answer for every key, with a state that it may have.
    pub async fn assert_intact(&self, client: &Client) {
        let errors = self.unreadable(client, Level::All, READY_WITHIN).await;
        assert!(errors.is_empty(), "{} keys are unreadable: {}", errors.len(), first(&errors));
    }

    /// Writes or deletes one key, and reads it back from all replicas, if they are up.
    async fn change_one(&mut self, handle: &KeyspaceHandle) {
        self.writes += 1;
        let dice = scatter(self.writes.into());
        let key = format!("changed-{}", dice % WORKLOAD_KEYS);
        let states = self.states.entry(key.clone()).or_insert_with(|| vec![None]);
        if states.len() > 1 {
            return;
        }
        let state = (!scatter(dice).is_multiple_of(DELETE_ONE_IN)).then_some(self.writes);
        let outcome = match state {
            Some(version) => handle.put(&key, value(&key, version, VALUE_BYTES)).await.map(drop),
            None => handle.delete(&key).await.map(drop),
        };
        match outcome {
            Ok(()) => {
                *states = vec![state];
                self.acknowledged += 1;
            }
            Err(error) if error.is_unknown() => states.push(state),
            Err(_) => {}
        }
        // A sloppy quorum may return an older state.
        let all = handle.clone().with_level(Level::All).with_timeout(Duration::from_millis(500));
        let _unavailable = self.read(&all, &key).await;
    }
}

/// Repeats a write that has the same effect each time, since a busy machine may fail it.
async fn until_acknowledged<T, W: IntoFuture<Output = anser_client::Result<T>>>(write: impl Fn() -> W) {
    for _ in 1..ATTEMPTS_MAX {
        if write().await.is_ok() {
            return;
        }
    }
    write().await.unwrap();
}

/// A client that changes keys on its own thread, at the keyspace's default level.
pub struct Workload {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Keys>,
}

impl Workload {
    pub fn start(profile: Profile, mut keys: Keys) -> Workload {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::downgrade(&stop);
        let run = async move || {
            let client = Client::connect(profile).await.unwrap();
            let handle = keys.handle(&client);
            while stopped.upgrade().is_some_and(|stop| !stop.load(Ordering::Relaxed)) {
                keys.change_one(&handle).await;
                tokio::time::sleep(PAUSE).await;
            }
            client.close().await;
            keys
        };
        Workload { stop, thread: std::thread::spawn(move || block_on(run())) }
    }

    pub fn end(self) -> Keys {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("every read returns a possible state")
    }
}
