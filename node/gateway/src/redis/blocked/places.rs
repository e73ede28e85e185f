//! How a blocked client takes its turns, and leaves its queues.

use super::order::PopOrder;
use super::{Client, PLACE_BYTES, Places, State};
use crate::lock::lock;
use crate::store::StoreError;
use anser_model::Key;
use tokio::time::Instant;

impl Places {
    /// Waits for a turn, and returns its key. After cancelling this, the caller must drop its places.
    pub(crate) async fn turn(&self) -> Result<Key, StoreError> {
        self.end_previous_turn();
        self.woken.notified().await;
        let mut table = lock(&self.blocked.0);
        match std::mem::replace(&mut table.client(self.arrival).state, State::Busy) {
            State::Turn(key) => Ok(key),
            State::Failed(error) => Err(error),
            State::Idle | State::Busy => unreachable!("a blocked client was woken without a turn"),
        }
    }

    /// Changes the order of a key's pops, and sends those that are then due.
    pub(super) fn update_order<T>(&self, key: &Key, change: impl FnOnce(&mut PopOrder) -> T) -> T {
        let mut table = lock(&self.blocked.0);
        let id = table.queue_of(self, key);
        let order = &mut table.queue(id).order;
        let result = change(order);
        let requests = order.advance();
        drop(table);
        self.store.send_taken(requests);
        result
    }

    fn end_previous_turn(&self) {
        let mut table = lock(&self.blocked.0);
        let client = table.client(self.arrival);
        if !matches!(client.state, State::Busy) {
            return;
        }
        client.state = State::Idle;
        let requests = table.end_turn(self);
        for id in &self.queues {
            table.wake_if_behind(*id, self.arrival);
        }
        drop(table);
        self.store.send_taken(requests);
    }

    /// Gives the turn for a key to the next client, after a pop that failed or took from another key.
    pub(super) fn pass_on(&self, key: &Key) {
        lock(&self.blocked.0).pass_on(self, key);
    }
}

impl Drop for Places {
    fn drop(&mut self) {
        let now = Instant::now();
        let mut table = lock(&self.blocked.0);
        table.bytes -= self.queues.len() * PLACE_BYTES;
        for id in &self.queues {
            let queue = table.queue(*id);
            queue.clients.remove(&self.arrival);
            queue.woken_readers.remove(&self.arrival);
            queue.used_at = now;
        }
        if let Some(Client { state: State::Turn(unused), .. }) = table.clients.remove(&self.arrival) {
            table.pass_on(self, &unused);
        }
        let requests = table.end_turn(self);
        drop(table);
        self.store.send_taken(requests);
    }
}
