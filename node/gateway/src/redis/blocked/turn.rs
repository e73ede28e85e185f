//! A turn that a client has taken: its pop waits for those of earlier turns, and the turn is not lost even if
//! its connection aborts in the middle of an attempt.

use super::order::PopOrder;
use super::{Places, PopKind, STALLED_TURN_AGE};
use anser_model::Key;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// A pop waits this often for [`STALLED_TURN_AGE`]: for stalled turns, and for those that have waited with
/// it.
const ORDER_WAITS_MAX: usize = 2;

/// A turn that a client has taken. Dropping it unused passes it to the next client.
pub(crate) struct HeldTurn<'a> {
    places: &'a Places,
    pub(crate) key: Key,
    is_used: bool,
}

impl<'a> HeldTurn<'a> {
    pub(crate) fn new(places: &'a Places, key: Key) -> HeldTurn<'a> {
        HeldTurn { places, key, is_used: false }
    }

    /// Must be called before the client awaits anything other than [`HeldTurn::pop_in_order`].
    pub(crate) fn note_delay(&self) {
        self.update_order(|order| order.note_delay(self.places.arrival));
    }

    /// Runs the pop from the turn's key, behind those of earlier turns. Its first poll must create its
    /// request. Returns `None`, without starting it, if the client's input ends first.
    pub(crate) async fn pop_in_order<T>(
        &self,
        kind: PopKind,
        ending: &CancellationToken,
        pop: impl Future<Output = T>,
    ) -> Option<T> {
        let Places { arrival, store, .. } = self.places;
        let mut result = None;
        if ending.run_until_cancelled(self.outwait_earlier_turns(kind)).await.is_some() {
            let note_start = async {
                self.update_order(|order| {
                    if let Some(requests) = order.note_start(*arrival) {
                        store.take_unsent(&self.key, requests);
                    }
                });
            };
            result = Some(tokio::join!(biased; pop, note_start).0);
        }
        self.update_order(|order| order.remove(*arrival));
        result
    }

    /// The wait is limited, since one client that is stuck on an unavailable key must not stop all others.
    async fn outwait_earlier_turns(&self, kind: PopKind) {
        let client = self.places.arrival;
        for _ in 0..ORDER_WAITS_MAX {
            let until_first = async {
                while let Some(notify) = self.update_order(|order| order.ask_to_start(client, kind)) {
                    notify.notified().await;
                }
            };
            if timeout(STALLED_TURN_AGE, until_first).await.is_ok() {
                return;
            }
            self.update_order(|order| order.remove_stalled_before(client));
        }
        self.update_order(|order| order.remove(client));
    }

    fn update_order<T>(&self, change: impl FnOnce(&mut PopOrder) -> T) -> T {
        self.places.update_order(&self.key, change)
    }

    /// Records that the client has taken from the turn's key, or has found it empty.
    pub(crate) fn use_up(mut self) {
        self.is_used = true;
    }
}

impl Drop for HeldTurn<'_> {
    fn drop(&mut self) {
        if !self.is_used {
            self.places.pass_on(&self.key);
        }
    }
}
