//! The order of the pops of one queue's turns, so that the client that has waited longest gets the first
//! element.
//!
//! Invariant (I-330): a pop is sent after the pops of all earlier turns have ended, or behind them in one
//! batch. Not one pop at a time, since each would then take a round of replication. Not separate requests,
//! since the coordinator may reorder those.

use super::ArrivalRank;
use anser_proto::Envelope;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Notify;

/// The most pops of a batch.
const BATCH_POPS_MAX: usize = 256;

/// The way in which a pop reaches its key. Only pops of the same kind keep their order within a batch.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum PopKind {
    /// It is one request.
    #[default]
    Request,
    /// It is a transaction, which joins the node's queue of calls.
    Move,
}

/// The progress of a turn whose pop has not started.
enum Stage {
    /// Its pop will start without any wait.
    Woken,
    /// Its client reads other keys first.
    Delayed,
    /// Its client waits for the earlier turns.
    Waiting(Arc<Notify>),
}

/// The turns of a queue whose pops have not ended. Every change must be followed by [`PopOrder::advance`].
#[derive(Default)]
pub(super) struct PopOrder {
    unstarted: BTreeMap<ArrivalRank, Stage>,
    /// The clients whose pops wait for further ones to join them.
    batch: BTreeSet<ArrivalRank>,
    batch_kind: PopKind,
    /// The requests of those pops.
    requests: Vec<Envelope>,
    /// The clients of the last batch that was sent.
    running: BTreeSet<ArrivalRank>,
}

impl PopOrder {
    /// Adds a new turn. This alone needs no [`PopOrder::advance`].
    pub(super) fn add(&mut self, client: ArrivalRank) {
        self.unstarted.insert(client, Stage::Woken);
    }

    /// Lets the earlier pops leave without that of this client.
    pub(super) fn note_delay(&mut self, client: ArrivalRank) {
        self.unstarted.entry(client).and_modify(|stage| *stage = Stage::Delayed);
    }

    /// Returns `None` if the client's pop may start. Otherwise the client asks again once it is notified.
    pub(super) fn ask_to_start(&mut self, client: ArrivalRank, kind: PopKind) -> Option<Arc<Notify>> {
        let is_first = self.unstarted.keys().next() == Some(&client);
        // A reader takes nothing away, and a stalled turn has lost its place.
        let stage = self.unstarted.get_mut(&client)?;
        if is_first && kind != self.batch_kind {
            self.running.append(&mut self.batch);
            self.batch_kind = kind;
        }
        if is_first && self.running.is_empty() {
            *stage = Stage::Woken;
            return None;
        }
        let notify = Arc::new(Notify::new());
        *stage = Stage::Waiting(Arc::clone(&notify));
        Some(notify)
    }

    /// Adds a pop to the batch. Returns the place for its request, unless the pop is sent on its own.
    pub(super) fn note_start(&mut self, client: ArrivalRank) -> Option<&mut Vec<Envelope>> {
        self.unstarted.remove(&client)?;
        self.batch.insert(client);
        Some(&mut self.requests)
    }

    /// Removes a turn whose pop has ended, or will not start.
    pub(super) fn remove(&mut self, client: ArrivalRank) {
        self.unstarted.remove(&client);
        self.batch.remove(&client);
        self.running.remove(&client);
    }

    /// Removes the turns that hold up a client, and do not wait for others themselves.
    pub(super) fn remove_stalled_before(&mut self, client: ArrivalRank) {
        self.running.clear();
        self.unstarted.retain(|other, stage| *other >= client || matches!(stage, Stage::Waiting(_)));
    }

    /// Notifies the client whose pop may start. Returns the requests to send now.
    pub(super) fn advance(&mut self) -> Vec<Envelope> {
        let next = self.unstarted.values().next();
        let will_grow = matches!(next, Some(Stage::Woken | Stage::Waiting(_)))
            && self.running.is_empty()
            && self.batch.len() < BATCH_POPS_MAX;
        let mut requests = Vec::new();
        if !will_grow {
            self.running.append(&mut self.batch);
            requests = std::mem::take(&mut self.requests);
        }
        if self.running.is_empty()
            && let Some(Stage::Waiting(notify)) = next
        {
            notify.notify_one();
        }
        requests
    }
}
