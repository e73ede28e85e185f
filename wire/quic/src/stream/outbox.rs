//! The sending side of a session, at the client and at the node: one queue for the lane, and one for large
//! messages.

use crate::stream::queue::SendQueue;
use crate::stream::writer::{Handler, QueueWriter, WriterState};
use anser_proto::Body;
use anser_proto::frame::LANE_FRAME_BYTES_MAX;
use std::sync::Arc;

/// The two send queues of a session, and the state of their writers.
pub(crate) struct SessionOutbox {
    pub lane: Arc<SendQueue>,
    pub large: Arc<SendQueue>,
    pub writer_state: Arc<WriterState>,
}

impl SessionOutbox {
    pub fn new(lane: SendQueue, large: SendQueue) -> SessionOutbox {
        SessionOutbox { lane: Arc::new(lane), large: Arc::new(large), writer_state: Arc::default() }
    }

    /// The queue that suits the size of `body`.
    pub fn queue_for(&self, body: &Body) -> &SendQueue {
        if body.payload_bytes() > LANE_FRAME_BYTES_MAX { &self.large } else { &self.lane }
    }

    /// The writers for the lane and for large messages.
    pub fn writers(&self, handler: &Arc<dyn Handler>) -> [QueueWriter; 2] {
        [&self.lane, &self.large].map(|queue| QueueWriter {
            handler: Arc::clone(handler),
            queue: Arc::clone(queue),
            state: Arc::clone(&self.writer_state),
        })
    }

    /// Wakes both writers, so that they notice a change of their state.
    pub fn wake_all(&self) {
        self.lane.wake_all();
        self.large.wake_all();
    }
}
