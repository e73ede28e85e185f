//! A message that is encoded once, and shared by all its subscribers.
//!
//! Invariant: its memory counts once, until the last subscriber has written it or has closed.

use anser_resp::{Frame, Protocol};
use bytes::BytesMut;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

/// The memory of a broadcast, besides its content.
const OVERHEAD_BYTES: usize = 96;
/// The memory of a connection's reference to a broadcast.
pub(crate) const REFERENCE_BYTES: usize = 32;

/// The memory of all broadcasts. Clones share the total.
#[derive(Clone, Default)]
pub(crate) struct BroadcastBytes(Arc<AtomicUsize>);

impl BroadcastBytes {
    pub(crate) fn get(&self) -> usize {
        self.0.load(SeqCst)
    }
}

pub(crate) struct SharedMessage {
    encoded: Box<[u8]>,
    total: BroadcastBytes,
}

impl SharedMessage {
    pub(crate) fn new(frame: &Frame, protocol: Protocol, total: &BroadcastBytes) -> Arc<SharedMessage> {
        let mut encoded = BytesMut::new();
        frame.encode(protocol, &mut encoded);
        total.0.fetch_add(OVERHEAD_BYTES + encoded.len(), SeqCst);
        Arc::new(SharedMessage { encoded: Vec::from(encoded).into(), total: total.clone() })
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.encoded
    }
}

impl Drop for SharedMessage {
    fn drop(&mut self) {
        self.total.0.fetch_sub(OVERHEAD_BYTES + self.encoded.len(), SeqCst);
    }
}
