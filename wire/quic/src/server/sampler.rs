//! Counts the requests of a node's clients by key, group and client, while an operator asks for that.
//!
//! The sessions and the gateway report their authorized requests, since only they know the client. The node
//! reports the replies, which have most of the bytes of reads.
//!
//! Invariants: memory is bounded, and is released when the last sample ends. Without a sample, a report costs
//! one relaxed atomic load. Deliberately absent: metrics and logs, which must not contain keys; and tables
//! for each thread, which would multiply the memory to save a lock that is taken only during a sample.

mod space_saving;
mod tally;
#[cfg(test)]
mod tests;
mod visit;

use anser_model::ring::{Permission, Record};
use anser_model::{Key, KeyspaceName, NodeId};
use anser_proto::sample::{DURATION_MS_MAX, RequestSample};
use anser_proto::{Body, Envelope, OpId, Role};
use foldhash::HashMap;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tally::Tally;
use visit::{Amount, Subjects, Visit};

/// The most samples at a time. Each has its own tables, and adds to the cost of every request.
const SAMPLES_MAX: usize = 4;
/// The most requests whose replies are awaited.
const AWAITED_MAX: usize = 8192;

/// A node's running samples. Any thread may use it.
#[derive(Default)]
pub struct RequestSampler {
    /// Whether any sample runs. It changes only under the lock.
    is_on: AtomicBool,
    state: Mutex<SamplerState>,
}

#[derive(Default)]
struct SamplerState {
    record: Option<Arc<Record>>,
    /// The running samples, by number.
    tallies: BTreeMap<u64, Tally>,
    last_number: u64,
    /// The requests without a reply, by session and operation.
    awaited: HashMap<(u32, OpId), Subjects>,
}

/// Ends its sample when it is dropped.
struct RunningSample<'a> {
    sampler: &'a RequestSampler,
    number: u64,
}

impl RequestSampler {
    /// Sets the ring record, which has the grouped keyspaces and the grants.
    pub fn set_record(&self, record: Arc<Record>) {
        self.lock().record = Some(record);
    }

    /// Counts for `duration_ms`, or the longest time allowed, and returns what `operator` may see at the end.
    /// Returns `None` at once if too many samples run. Dropping the future ends the sample.
    pub async fn sample(&self, operator: &str, duration_ms: u64) -> Option<RequestSample> {
        let running = self.start()?;
        tokio::time::sleep(Duration::from_millis(duration_ms.min(DURATION_MS_MAX))).await;
        let tally = self.end(running.number)?;
        let record = self.lock().record.clone();
        let may_read = |keyspace: &KeyspaceName| {
            let granted = record.as_ref().map(|record| record.access.permission(operator, keyspace));
            granted.is_some_and(|granted| granted >= Permission::Read)
        };
        Some(tally.report(may_read))
    }

    /// Reports authorized requests of the client with this name.
    #[inline]
    pub fn on_requests(&self, client: &str, batch: &[Envelope]) {
        if self.is_on.load(Relaxed) {
            self.count_requests(client, batch);
        }
    }

    /// Reports a block or script on these keys, which may share its requests with others.
    #[inline]
    pub fn on_call(&self, client: &str, keyspace: &KeyspaceName, keys: &[Key]) {
        if self.is_on.load(Relaxed) {
            self.count_call(client, keyspace, keys);
        }
    }

    /// Reports messages that the node `me` routes. Only the replies to its sessions count.
    #[inline]
    pub fn on_routed(&self, me: NodeId, batch: &[Envelope]) {
        if self.is_on.load(Relaxed) {
            self.count_replies(me, batch);
        }
    }

    #[cold]
    fn count_requests(&self, client: &str, batch: &[Envelope]) {
        let mut state = self.lock();
        for envelope in batch {
            let Body::Client(request) = &envelope.body else { continue };
            let Some(visit) = Visit::of(request) else { continue };
            let Some(subjects) = state.count(client, &visit) else { return };
            // Lost replies must not take the room for good.
            if state.awaited.len() >= AWAITED_MAX {
                state.awaited.clear();
            }
            // Waits are many and long, and their replies are small.
            if !envelope.body.is_wait() {
                state.awaited.insert((envelope.from.slot, envelope.op), subjects);
            }
        }
    }

    #[cold]
    fn count_call(&self, client: &str, keyspace: &KeyspaceName, keys: &[Key]) {
        let mut state = self.lock();
        for key in keys {
            state.count(client, &Visit::of_key(keyspace, key, Amount { requests: 1, bytes: 0 }));
        }
    }

    #[cold]
    fn count_replies(&self, me: NodeId, batch: &[Envelope]) {
        let is_reply = |envelope: &&Envelope| envelope.to.role == Role::Session && envelope.to.node == me;
        let mut replies = batch.iter().filter(is_reply).peekable();
        if replies.peek().is_none() {
            return;
        }
        let mut state = self.lock();
        for reply in replies {
            if let Some(subjects) = state.awaited.remove(&(reply.to.slot, reply.op))
                && let Body::ClientReply(reply) = &reply.body
            {
                state.add(&subjects, Amount::of_reply(&reply.outcome));
            }
        }
    }

    fn start(&self) -> Option<RunningSample<'_>> {
        let mut state = self.lock();
        if state.tallies.len() >= SAMPLES_MAX {
            return None;
        }
        state.last_number += 1;
        let number = state.last_number;
        state.tallies.insert(number, Tally::default());
        self.is_on.store(true, Relaxed);
        Some(RunningSample { sampler: self, number })
    }

    /// Ends a sample, unless it has ended.
    fn end(&self, number: u64) -> Option<Tally> {
        let mut state = self.lock();
        let tally = state.tallies.remove(&number);
        if state.tallies.is_empty() {
            self.is_on.store(false, Relaxed);
            state.awaited = HashMap::default();
        }
        tally
    }

    fn lock(&self) -> MutexGuard<'_, SamplerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SamplerState {
    /// Counts a request, and returns its subjects. `None` if the last sample has just ended.
    fn count(&mut self, client: &str, visit: &Visit<'_>) -> Option<Subjects> {
        if self.tallies.is_empty() {
            return None;
        }
        let subjects = visit.subjects(client, self.record.as_deref());
        self.add(&subjects, visit.amount);
        Some(subjects)
    }

    fn add(&mut self, subjects: &Subjects, amount: Amount) {
        for tally in self.tallies.values_mut() {
            tally.add(subjects, amount);
        }
    }
}

impl Drop for RunningSample<'_> {
    fn drop(&mut self) {
        self.sampler.end(self.number);
    }
}
