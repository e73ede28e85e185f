//! The table of a node's sessions: their connections, and the replies queued for each.
//!
//! Keeps: they are bounded in number, and each in what it has under way.

use crate::config::Limits;
use crate::lane::Liveness;
use crate::queue::Queue;
use crate::stats::Stats;
use crate::under_way::UnderWay;
use anser_proto::frame::LANE_FRAME_BYTES_MAX;
use anser_proto::{Envelope, Tick};
use foldhash::HashMap;
use quinn::Connection;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;
use tokio::sync::Notify;

/// A session that is to end does so when nothing was under way for so long, by looks; but within this time in any case.
const IDLE: Duration = Duration::from_millis(200);
const LOOKS_EVERY: Duration = Duration::from_millis(20);
const RETIRES_WITHIN: Duration = Duration::from_secs(60);

/// The sessions of a node.
#[derive(Default)]
pub(crate) struct Sessions {
    table: RwLock<HashMap<u32, Arc<Session>>>,
    next: AtomicU32,
}

/// One session.
pub(crate) struct Session {
    pub number: u32,
    pub connection: Connection,
    pub lane: Arc<Queue>,
    pub large: Arc<Queue>,
    pub liveness: Arc<Liveness>,
    under_way: Mutex<UnderWay>,
    /// It is to end when nothing is under way.
    retires: Notify,
}

impl Sessions {
    pub fn len(&self) -> usize {
        self.table.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    pub fn all(&self) -> Vec<Arc<Session>> {
        self.table.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    fn get(&self, number: u32) -> Option<Arc<Session>> {
        self.table.read().unwrap_or_else(PoisonError::into_inner).get(&number).cloned()
    }

    pub fn open(&self, connection: Connection, limits: &Limits) -> Option<Arc<Session>> {
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        if table.len() >= limits.sessions_max {
            return None;
        }
        // Numbers come back only after four billion sessions; one that is still there is passed over.
        let free = (0..=table.len()).map(|_| self.next.fetch_add(1, Ordering::Relaxed));
        let number = free.into_iter().find(|number| !table.contains_key(number))?;
        let session = Arc::new(Session {
            number,
            connection,
            lane: Arc::new(Queue::new(limits.lane_messages_max, limits.session_bytes_max)),
            large: Arc::new(Queue::new(limits.lane_messages_max, limits.session_bytes_max)),
            liveness: Arc::default(),
            under_way: Mutex::default(),
            retires: Notify::new(),
        });
        table.insert(number, Arc::clone(&session));
        Some(session)
    }

    pub fn remove(&self, number: u32) {
        self.table.write().unwrap_or_else(PoisonError::into_inner).remove(&number);
    }

    /// Sends an answer to its session; drops it if that is gone.
    pub fn answer(&self, envelope: Envelope, now: Tick, stats: &Stats) {
        match self.get(envelope.to.slot) {
            Some(session) => session.answer(envelope, now, stats),
            None => stats.count_dropped(1),
        }
    }
}

impl Session {
    pub fn lock(&self) -> MutexGuard<'_, UnderWay> {
        self.under_way.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn answer(&self, envelope: Envelope, now: Tick, stats: &Stats) {
        self.lock().finish(envelope.op);
        let large = envelope.body.payload_bytes() > LANE_FRAME_BYTES_MAX;
        let queue = if large { &self.large } else { &self.lane };
        match queue.push(envelope, now) {
            Ok(()) => queue.wake(),
            Err(_) => stats.count_dropped(1),
        }
    }

    /// Has it end soon.
    pub fn retire(&self) {
        self.retires.notify_one();
    }

    /// Waits until it is to end and has had nothing under way for a moment; at most a while longer.
    pub async fn retired(&self) {
        self.retires.notified().await;
        let (mut idle, mut waited) = (Duration::ZERO, Duration::ZERO);
        while idle < IDLE && waited < RETIRES_WITHIN {
            tokio::time::sleep(LOOKS_EVERY).await;
            waited += LOOKS_EVERY;
            let is_idle = self.lock().is_empty() && self.lane.is_empty() && self.large.is_empty();
            idle = if is_idle { idle + LOOKS_EVERY } else { Duration::ZERO };
        }
    }

    /// Whether so many answers wait for the client to take them that it is to ask for no more.
    pub fn reads_slowly(&self, limits: &Limits) -> bool {
        self.lane.bytes() + self.large.bytes() > limits.session_bytes_max
    }

    /// Sends what is queued, then nothing more.
    pub fn drain(&self) {
        self.liveness.drain();
        self.wake_all();
    }

    pub fn wake_all(&self) {
        self.lane.wake_all();
        self.large.wake_all();
    }
}
