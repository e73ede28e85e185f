//! The sending side of a session, at the client and at the node: one queue for the lane, and one for large
//! messages.

use crate::stream::queue::Queue;
use crate::stream::writer::{Handler, Writer, WriterState};
use anser_proto::Body;
use anser_proto::frame::LANE_FRAME_BYTES_MAX;
use std::sync::Arc;

/// The two send queues of a session, and the state of their writers.
pub(crate) struct Outbox {
    pub lane: Arc<Queue>,
    pub large: Arc<Queue>,
    pub writer_state: Arc<WriterState>,
}

impl Outbox {
    pub fn new(lane: Queue, large: Queue) -> Outbox {
        Outbox { lane: Arc::new(lane), large: Arc::new(large), writer_state: Arc::default() }
    }

    /// The queue that suits the size of `body`.
    pub fn queue_for(&self, body: &Body) -> &Queue {
        if body.payload_bytes() > LANE_FRAME_BYTES_MAX { &self.large } else { &self.lane }
    }

    /// The writers for the lane and for large messages.
    pub fn writers(&self, handler: &Arc<dyn Handler>) -> [Writer; 2] {
        [&self.lane, &self.large].map(|queue| Writer {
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
