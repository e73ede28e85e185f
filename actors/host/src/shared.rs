//! State shared between an actor and its handles: admission counters, health and pending facts. It never
//! includes the machine's state.

use crate::admission::MailboxAdmission;
use crate::config::HostConfig;
use crate::effect_sink::EffectSink;
use anser_machine::Facts;
use anser_proto::Tick;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

pub(crate) struct HostState {
    pub(crate) config: HostConfig,
    pub(crate) node: Arc<dyn EffectSink>,
    /// Shared with the actor's siblings.
    pub(crate) admission: Arc<MailboxAdmission>,
    /// Events in the mailbox.
    pub(crate) depth: AtomicU64,
    /// The actor generation, which grows with each restart.
    pub(crate) generation: AtomicU32,
    pub(crate) restarts: AtomicU64,
    /// Whether a machine exists and is not stopped.
    pub(crate) running: AtomicBool,
    /// Whether the actor was stopped permanently.
    pub(crate) stopped: AtomicBool,
    /// Notified at a stop, to end a restart backoff early.
    pub(crate) stop_signal: Notify,
    /// The tick until which the actor counts as down for exceeding its restart limit.
    down_until_us: AtomicU64,
    /// The tick at which the current drain began, or 0 if none is running.
    busy_since_us: AtomicU64,
    last_panic: Mutex<Option<String>>,
    pending_facts: Mutex<Facts>,
    #[cfg(feature = "faults")]
    pub(crate) panic_next: AtomicBool,
}

impl HostState {
    pub(crate) fn new(
        config: HostConfig,
        node: Arc<dyn EffectSink>,
        admission: Arc<MailboxAdmission>,
    ) -> HostState {
        HostState {
            admission,
            depth: AtomicU64::new(0),
            generation: AtomicU32::new(config.first_generation),
            restarts: AtomicU64::new(0),
            running: AtomicBool::new(false),
            stopped: AtomicBool::new(false),
            stop_signal: Notify::new(),
            down_until_us: AtomicU64::new(0),
            busy_since_us: AtomicU64::new(0),
            last_panic: Mutex::new(None),
            pending_facts: Mutex::new(Facts::default()),
            #[cfg(feature = "faults")]
            panic_next: AtomicBool::new(false),
            config,
            node,
        }
    }

    /// Marks the start of a drain, for the watchdog.
    pub(crate) fn begin(&self, now: Tick) {
        self.busy_since_us.store(now.0.max(1), Relaxed);
    }

    /// Marks the end of a drain.
    pub(crate) fn end(&self) {
        self.busy_since_us.store(0, Relaxed);
    }

    /// The duration of the current drain, if one is running.
    pub(crate) fn busy_us(&self, now: Tick) -> Option<u64> {
        let since = self.busy_since_us.load(Relaxed);
        (since != 0).then(|| now.since_us(Tick(since)))
    }

    pub(crate) fn down_until(&self, until: Tick) {
        self.down_until_us.store(until.0, Relaxed);
    }

    /// Whether the actor has recently exceeded its restart limit.
    pub(crate) fn is_down(&self, now: Tick) -> bool {
        now.0 < self.down_until_us.load(Relaxed)
    }

    /// The message of the last panic.
    pub(crate) fn last_panic(&self) -> MutexGuard<'_, Option<String>> {
        self.last_panic.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Facts that the actor has not received yet.
    pub(crate) fn pending_facts(&self) -> MutexGuard<'_, Facts> {
        self.pending_facts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
