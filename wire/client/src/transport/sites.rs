//! Holds the [`SiteChoice`] of each keyspace, and reports their transitions as events.
//!
//! While home serves every keyspace, a request that succeeds at its first node takes no lock here.

use crate::events::{ClientEvent, EventSender};
use anser_model::KeyspaceName;
use anser_model::ring::{DcName, Record};
use anser_proto::drivers::site::{HomeQuery, SiteChange, SiteChoice};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The choice of a keyspace that the view lacks is forgotten this long after its last use. A view learns of a
/// new keyspace much sooner, so the keyspace was dropped or never existed.
const UNLISTED_KEPT_FOR: Duration = Duration::from_secs(600);

/// The serving sites of one client.
pub(crate) struct Sites {
    keyspaces: Mutex<BTreeMap<KeyspaceName, KeyspaceSite>>,
    is_any_away: AtomicBool,
    started: Instant,
    /// Wakes the task that returns, after a transition, for a new keyspace, and when the client is dropped.
    pub wake: Arc<Notify>,
}

#[derive(Default)]
struct KeyspaceSite {
    choice: SiteChoice,
    used_at: Duration,
}

impl Sites {
    pub fn new() -> Sites {
        Sites {
            keyspaces: Mutex::default(),
            is_any_away: AtomicBool::new(false),
            started: Instant::now(),
            wake: Arc::default(),
        }
    }

    /// Whether another site than home serves any keyspace.
    pub fn is_any_away(&self) -> bool {
        self.is_any_away.load(Ordering::Acquire)
    }

    /// The serving site of a keyspace, unless that is home.
    pub fn remote_site(&self, keyspace: &KeyspaceName) -> Option<DcName> {
        if !self.is_any_away() {
            return None;
        }
        self.lock().get(keyspace)?.choice.remote_site().cloned()
    }

    /// Whether a new local write should wait for the end of a return.
    pub fn holds_writes(&self, keyspace: &KeyspaceName) -> bool {
        self.is_any_away()
            && self
                .lock()
                .get(keyspace)
                .is_some_and(|site| !site.choice.hold(self.started.elapsed()).is_zero())
    }

    /// Takes one step of a keyspace's choice, at the current time.
    pub fn step<T>(
        &self,
        keyspace: &KeyspaceName,
        home: &DcName,
        events: &EventSender,
        step: impl FnOnce(&mut SiteChoice, Duration) -> T,
    ) -> T {
        let mut keyspaces = self.lock();
        if !keyspaces.contains_key(keyspace) {
            self.wake.notify_one();
        }
        let site = keyspaces.entry(keyspace.clone()).or_default();
        // The time is read under the lock, so that it agrees with the order of the steps.
        site.used_at = self.started.elapsed();
        let result = step(&mut site.choice, site.used_at);
        if let Some(change) = site.choice.take_change() {
            self.publish(&keyspaces);
            self.wake.notify_one();
            if let Some(event) = event_of(change, home, &keyspaces) {
                events.emit(event);
            }
        }
        result
    }

    /// Forgets the dropped keyspaces.
    pub fn forget_dropped(&self, record: &Record) {
        let mut keyspaces = self.lock();
        let now = self.started.elapsed();
        keyspaces
            .retain(|name, site| record.keyspace(name).is_some() || now < site.used_at + UNLISTED_KEPT_FOR);
        self.publish(&keyspaces);
    }

    /// A query for each keyspace that home does not serve.
    pub fn queries(&self, record: &Record) -> Vec<HomeQuery> {
        let keyspaces = self.lock();
        let now = self.started.elapsed();
        keyspaces.iter().filter_map(|(name, site)| site.choice.query(name, record, now)).collect()
    }

    fn publish(&self, keyspaces: &BTreeMap<KeyspaceName, KeyspaceSite>) {
        let is_any_away = keyspaces.values().any(|site| site.choice.remote_site().is_some());
        self.is_any_away.store(is_any_away, Ordering::Release);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<KeyspaceName, KeyspaceSite>> {
        self.keyspaces.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Sites {
    fn drop(&mut self) {
        self.wake.notify_one();
    }
}

/// Events concern the whole client. They report the first keyspace that leaves home for a site or starts to
/// return from it, and the last one that has returned. The failure of another site is always reported.
fn event_of(
    change: SiteChange,
    home: &DcName,
    keyspaces: &BTreeMap<KeyspaceName, KeyspaceSite>,
) -> Option<ClientEvent> {
    let choices = || keyspaces.values().map(|site| &site.choice);
    let served_by = |site: &DcName| choices().filter(|choice| choice.remote_site() == Some(site)).count();
    let returning_from = |site: &DcName| {
        choices().filter(|choice| choice.is_returning() && choice.remote_site() == Some(site)).count()
    };
    match change {
        SiteChange::FailedOver { from, to } if from != *home || served_by(&to) == 1 => {
            Some(ClientEvent::FailedOver { from: from.into(), to: to.into() })
        }
        SiteChange::Returning(from) if returning_from(&from) == 1 => {
            Some(ClientEvent::Returning { from: from.into(), to: home.to_string() })
        }
        SiteChange::Returned(from) if served_by(&from) == 0 => {
            Some(ClientEvent::Returned { from: from.into(), to: home.to_string() })
        }
        _ => None,
    }
}
