//! The queue from a source's thread to the writer, which is bounded in bytes.
//!
//! Each item is delivered at once, since the next one may be a long time coming from a pipe. Room is returned
//! in bulk, so that a waiting thread is not woken for every item.

use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};

/// The capacity. A larger item is queued alone.
const BYTES_MAX: usize = 2 * 1024 * 1024;
/// Every item counts with at least this size, which bounds their number.
const ITEM_BYTES_MIN: usize = 4 * 1024;

/// The receiver is gone, so the thread should end.
#[derive(Debug, PartialEq, Eq)]
pub struct Closed;

/// The end for a thread outside the runtime.
pub struct QueueSender<T> {
    items: mpsc::UnboundedSender<(T, usize)>,
    room: Arc<Semaphore>,
    runtime: Handle,
}

/// The end for the writer's source.
pub struct QueueReceiver<T> {
    items: mpsc::UnboundedReceiver<(T, usize)>,
    room: Arc<Semaphore>,
    /// The room of received items that has not been returned yet.
    freed_bytes: usize,
}

/// Creates a queue. Must be called within the runtime.
pub fn new<T>() -> (QueueSender<T>, QueueReceiver<T>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let room = Arc::new(Semaphore::new(BYTES_MAX));
    let sender = QueueSender { items: sender, room: Arc::clone(&room), runtime: Handle::current() };
    (sender, QueueReceiver { items: receiver, room, freed_bytes: 0 })
}

impl<T> QueueSender<T> {
    /// Blocks until there is room for an item of this size.
    pub fn send(&self, item: T, bytes: usize) -> Result<(), Closed> {
        let bytes = bytes.clamp(ITEM_BYTES_MIN, BYTES_MAX);
        self.runtime.block_on(self.room.acquire_many(bytes as u32)).map_err(|_| Closed)?.forget();
        self.items.send((item, bytes)).map_err(|_| Closed)
    }

    pub fn is_closed(&self) -> bool {
        self.items.is_closed()
    }
}

impl<T> QueueReceiver<T> {
    /// The next item; `None` once the sender is gone. Cancel-safe.
    pub async fn next(&mut self) -> Option<T> {
        if self.freed_bytes >= BYTES_MAX / 2 || self.items.is_empty() {
            self.room.add_permits(std::mem::take(&mut self.freed_bytes));
        }
        let (item, bytes) = self.items.recv().await?;
        self.freed_bytes += bytes;
        Some(item)
    }
}

impl<T> Drop for QueueReceiver<T> {
    fn drop(&mut self) {
        self.room.close();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn items_of_any_size_arrive_in_order() {
        let sizes = [0, BYTES_MAX - 1, 1, 10 * BYTES_MAX, BYTES_MAX / 3].repeat(50);
        let (sender, mut receiver) = new();
        let sent = sizes.clone();
        std::thread::spawn(move || sent.into_iter().try_for_each(|bytes| sender.send(bytes, bytes)));
        let mut received = Vec::new();
        while let Some(bytes) = receiver.next().await {
            received.push(bytes);
        }
        assert_eq!(received, sizes);
    }

    #[tokio::test]
    async fn sender_waits_at_the_bound_until_the_receiver_is_dropped() {
        let (sender, receiver) = new();
        let thread = std::thread::spawn(move || {
            (0..100).take_while(|_| sender.send((), BYTES_MAX / 4).is_ok()).count()
        });
        while receiver.items.len() < 4 {
            tokio::task::yield_now().await;
        }
        assert_eq!(receiver.room.available_permits(), 0);
        drop(receiver);
        assert_eq!(thread.join().unwrap(), 4);
    }
}
