//! The table of a node's sessions, with the connection, reply queues and in-flight requests of each.
//!
//! Invariant: the number of sessions is bounded.

use crate::rejection::RETIREMENT_NOTICE;
use crate::server::config::Limits;
use crate::server::old_clients;
use crate::server::shared::in_flight::InFlightRequests;
use crate::server::stats::NetworkStats;
use crate::stream::outbox::SessionOutbox;
use crate::stream::queue::SendQueue;
use crate::tls::verify::version_of;
use anser_model::{NodeId, RingVersion};
use anser_proto::drivers::overload::CLIENT_ACK_DELAY_MS_MAX;
use anser_proto::{Address, Body, Envelope, Refusal, Role, Tick, Version};
use foldhash::HashMap;
use quinn::Connection;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;
use tokio::sync::Notify;

/// A retiring session closes once polls have found it idle for this long, or after [`RETIRES_WITHIN`] at the
/// latest. That leaves QUIC the time to repeat a lost reply.
const IDLE: Duration = Duration::from_millis(CLIENT_ACK_DELAY_MS_MAX as u64 + 100);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RETIRES_WITHIN: Duration = Duration::from_secs(60);

/// The session number of the gateway's first thread.
pub const LOCAL_SESSION: u32 = anser_proto::gateway::GATEWAY_SESSION;
/// Most threads of the gateway. Each has a session number that no connection gets (I-257).
pub const GATEWAY_THREADS_MAX: u32 = 16;

/// The session number of one of the gateway's threads. Other nodes can address only that of thread 0.
pub fn session_of_thread(thread: usize) -> u32 {
    assert!(thread < GATEWAY_THREADS_MAX as usize, "no session number is reserved for thread {thread}");
    LOCAL_SESSION - thread as u32
}

/// The thread of the gateway for which a session number is reserved, if any.
pub fn thread_of_session(session: u32) -> Option<usize> {
    let thread = LOCAL_SESSION - session;
    (thread < GATEWAY_THREADS_MAX).then_some(thread as usize)
}

/// A node's open sessions, by number.
#[derive(Default)]
pub(crate) struct Sessions {
    table: RwLock<HashMap<u32, Arc<ClientSession>>>,
    next: AtomicU32,
}

/// The state of one client's or operator's connection.
pub(crate) struct ClientSession {
    pub number: u32,
    pub connection: Connection,
    pub version: Version,
    pub outbox: SessionOutbox,
    in_flight: Mutex<InFlightRequests>,
    /// Notified when the session should close as soon as it is idle.
    retires: Notify,
}

impl Sessions {
    pub fn len(&self) -> usize {
        self.table.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    pub fn all(&self) -> Vec<Arc<ClientSession>> {
        self.table.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    fn get(&self, number: u32) -> Option<Arc<ClientSession>> {
        self.table.read().unwrap_or_else(PoisonError::into_inner).get(&number).cloned()
    }

    pub fn open(&self, connection: Connection, limits: &Limits) -> Option<Arc<ClientSession>> {
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        if table.len() >= limits.sessions_max {
            return None;
        }
        let number = self.free_number(&table)?;
        let queue = || SendQueue::new(limits.lane_messages_max, limits.session_bytes_max);
        let session = Arc::new(ClientSession {
            number,
            version: version_of(&connection),
            connection,
            outbox: SessionOutbox::new(queue(), queue()),
            in_flight: Mutex::default(),
            retires: Notify::new(),
        });
        table.insert(number, Arc::clone(&session));
        Some(session)
    }

    /// Numbers wrap around after four billion sessions; those in use or reserved are skipped.
    fn free_number(&self, table: &HashMap<u32, Arc<ClientSession>>) -> Option<u32> {
        let taken = table.len() + GATEWAY_THREADS_MAX as usize;
        let mut numbers = (0..=taken).map(|_| self.next.fetch_add(1, Ordering::Relaxed));
        numbers.find(|number| thread_of_session(*number).is_none() && !table.contains_key(number))
    }

    pub fn remove(&self, number: u32) {
        self.table.write().unwrap_or_else(PoisonError::into_inner).remove(&number);
    }

    /// Queues a reply for its session, or drops it if the session has closed.
    pub fn send_reply(&self, envelope: Envelope, now: Tick, stats: &NetworkStats) {
        match self.get(envelope.to.slot) {
            Some(session) => session.send_reply(envelope, now, stats),
            None => stats.count_dropped(1),
        }
    }
}

impl ClientSession {
    pub fn lock(&self) -> MutexGuard<'_, InFlightRequests> {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn send_reply(&self, mut envelope: Envelope, now: Tick, stats: &NetworkStats) {
        old_clients::translate_reply(self.version, &mut envelope.body);
        self.lock().finish(envelope.op);
        let queue = self.outbox.queue_for(&envelope.body);
        match queue.push(envelope, now) {
            Ok(()) => queue.wake(),
            Err(_) => stats.count_dropped(1),
        }
    }

    /// Asks the client to move to a new connection, and the session to close as soon as it is idle.
    pub fn retire(&self, me: NodeId, now: Tick, stats: &NetworkStats) {
        let notice = Envelope {
            from: Address { node: me, role: Role::Coordinator, slot: 0 },
            to: Address { node: me, role: Role::Session, slot: self.number },
            op: RETIREMENT_NOTICE,
            ring_version: RingVersion::default(),
            deadline: now.plus_ms(RETIRES_WITHIN.as_secs() * 1000),
            body: Body::Refused(Refusal::NotServing),
        };
        self.send_reply(notice, now, stats);
        self.retires.notify_one();
    }

    /// Completes when the session was retired, and has been idle briefly or has used up its time.
    pub async fn retired(&self) {
        self.retires.notified().await;
        let mut idle = Duration::ZERO;
        let mut waited = Duration::ZERO;
        // A request may cross the notice, and either may have to be repeated.
        while idle < IDLE + 2 * self.connection.rtt() && waited < RETIRES_WITHIN {
            tokio::time::sleep(POLL_INTERVAL).await;
            waited += POLL_INTERVAL;
            let is_idle =
                self.lock().is_empty() && self.outbox.lane.is_empty() && self.outbox.large.is_empty();
            idle = if is_idle { idle + POLL_INTERVAL } else { Duration::ZERO };
        }
    }

    /// Whether the unsent replies exceed the limit, so that new requests must be refused.
    pub fn is_backlogged(&self, limits: &Limits) -> bool {
        self.outbox.lane.bytes() + self.outbox.large.bytes() > limits.session_bytes_max
    }

    /// Makes the writers end after sending the queued replies.
    pub fn drain(&self) {
        self.outbox.writer_state.drain();
        self.outbox.wake_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// I-257: each thread of the gateway has its own session number, which no connection gets.
    #[test]
    fn no_connection_gets_the_number_of_a_gateway_thread() {
        assert_eq!(session_of_thread(0), LOCAL_SESSION);
        for thread in 0..GATEWAY_THREADS_MAX as usize {
            let reserved = session_of_thread(thread);
            assert_eq!(thread_of_session(reserved), Some(thread));
            let sessions = Sessions { next: AtomicU32::new(reserved), ..Sessions::default() };
            assert_eq!(sessions.free_number(&HashMap::default()), Some(0));
        }
    }
}
