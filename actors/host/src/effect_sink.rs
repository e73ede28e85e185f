//! The interface through which a hosted actor reaches the node: effects and the clock.

use anser_machine::{Count, DiskRequest, Fact, Feedback, Now};
use anser_proto::{Envelope, Role};

/// Receives the effects of machines. Its methods run on arbiter threads, and must never block.
pub trait EffectSink: Send + Sync + 'static {
    /// Routes messages for any receivers. [`crate::ActorHandle::deliver`] calls it, on the caller's thread,
    /// with the refusals of requests that were not admitted.
    fn send(&self, batch: Vec<Envelope>);

    /// Routes the messages of one drain. Each batch is for one node and role.
    fn send_batches(&self, batches: Vec<Vec<Envelope>>) {
        batches.into_iter().for_each(|batch| self.send(batch));
    }

    /// Submits the disk requests of one drain, in order. Completions return through
    /// [`crate::ActorHandle::feed`] with the same `generation`.
    fn disk(&self, role: Role, slot: u32, generation: u32, batch: Vec<DiskRequest>);

    /// Completes a `Fetch` on the calling thread, if that takes no waiting. Otherwise the request is passed
    /// to [`EffectSink::disk`] at the end of the drain.
    fn fetch_inline(&self, _request: &DiskRequest) -> Option<Feedback> {
        None
    }

    /// Broadcasts a fact to the node's actors, through [`crate::ActorHandle::publish_fact`].
    fn publish(&self, fact: Fact);

    /// Records a metric.
    fn count(&self, count: Count);

    /// The current time. The tick must be monotonic.
    fn now(&self) -> Now;

    /// The current time without any correction of the wall clock, from which membership derives one.
    fn system_now(&self) -> Now {
        self.now()
    }
}
