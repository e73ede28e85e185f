//! A drain: runs machine steps up to the budget, then hands over their effects in batches.
//! Only block reads that need no waiting are carried out earlier, right after their step.
//!
//! Invariant: whenever a step may panic, `done` marks the end of the completed steps' effects.

use crate::actor::ActorHost;
use crate::admission::{MessageKind, kind_of};
use crate::batch::EventBatch;
use crate::meter;
use crate::shared::HostState;
use crate::stopwatch::StepStopwatch;
use crate::supervision::PanicPhase;
use anser_machine::{DiskRequest, EffectsByKind, Event, Fact, Now};
use anser_proto::{Envelope, Refusal, Tick};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between scans for requests that are past their deadline.
const EXPIRE_EVERY_MS: u64 = 1000;
/// Most block reads attempted inline after one event: enough for a lookup with Bloom filter false positives.
/// They do not count against the budget, which would split the batch and its replies.
pub(crate) const INLINE_FETCHES_MAX: usize = 4;
/// An actor yields once its steps have taken this long. A step on a large value can take milliseconds, so the
/// number of steps alone does not bound the wait of the thread's other tasks.
const TURN_TIME_MAX: Duration = Duration::from_millis(5);

impl ActorHost {
    /// Runs steps up to the budget, with due timeouts before and after. Returns the next wake-up time.
    pub(crate) fn run_steps(&mut self, now: Now, begun: Instant, replay: Vec<Fact>) -> Option<Tick> {
        self.phase = PanicPhase::Panic;
        for fact in replay {
            self.step(now, Event::Fact(fact));
        }
        self.time_out_if_due(now);
        if let (Some(machine), EventBatch::Envelopes(_, Some(opened))) = (&mut self.machine, &self.batch) {
            machine.note_mailbox_wait(u64::try_from((begun - *opened).as_micros()).unwrap_or(u64::MAX));
        }
        self.out.expect_steps(self.batch.len().min(self.budget as usize));
        let mut is_first = true;
        let mut stopwatch = StepStopwatch::new(begun);
        while self.budget > 0 {
            let Some(event) = self.batch.next() else { break };
            self.taken += 1;
            if self.admit(now, &event) {
                self.step(now, event);
            }
            if stopwatch.after_step().is_some_and(|elapsed| self.turn_time + elapsed >= TURN_TIME_MAX) {
                self.budget = 0;
            }
            // Only after the first step, so that the batch still shrinks if prefetching panics every time.
            if std::mem::take(&mut is_first) {
                self.prefetch();
            }
        }
        self.time_out_if_due(now);
        self.expire_if_due(now);
        let machine = self.machine.as_ref().and_then(|machine| machine.next_timeout()).map(|(at, _)| at);
        let expiry = (!self.inflight.is_empty()).then_some(self.expire_at);
        machine.into_iter().chain(expiry).min()
    }

    /// Lets the machine prefetch data for the remaining messages of this drain.
    fn prefetch(&self) {
        if let (Some(machine), ahead @ [_, _, ..]) = (&self.machine, self.batch.ahead(self.budget as usize)) {
            machine.prefetch(ahead);
        }
    }

    /// Accounts for an event that leaves the mailbox. Returns whether the machine must handle it.
    fn admit(&mut self, now: Now, event: &Event) -> bool {
        if let Event::Message(envelope) = event {
            match kind_of(&envelope.body) {
                MessageKind::Urgent => self.freed.urgent += 1,
                MessageKind::Gossip => self.freed.gossip += 1,
                MessageKind::Reply => self.freed.replies += 1,
                MessageKind::Request if envelope.deadline < now.tick => {
                    // The requester has stopped waiting, so the request is refused without being executed.
                    self.free_request(envelope);
                    self.out.send(envelope.refusal(Refusal::Busy));
                    self.done = self.out.len();
                    self.budget = self.budget.saturating_sub(1);
                    self.meter.note(meter::kind(event));
                    return false;
                }
                MessageKind::Request if !envelope.body.holds_capacity() => self.free_request(envelope),
                MessageKind::Request => self.inflight.note(envelope, self.shared.admission.charge(envelope)),
            }
        }
        true
    }

    fn free_request(&mut self, request: &Envelope) {
        self.freed.requests += 1;
        self.freed.request_bytes += self.shared.admission.charge(request);
    }

    #[inline]
    fn step(&mut self, now: Now, event: Event) {
        self.budget = self.budget.saturating_sub(1);
        let first_request = self.out.disk_requests().len();
        self.handle_event(now, event);
        if self.out.disk_requests().len() > first_request {
            self.fetch_inline(now, first_request);
        }
    }

    /// Completes the block reads among the disk requests from `index` on, as far as they need no waiting.
    fn fetch_inline(&mut self, now: Now, mut index: usize) {
        let mut attempts = 0;
        while attempts < INLINE_FETCHES_MAX
            && let Some(request) = self.out.disk_requests().get(index)
        {
            let is_fetch = matches!(request, DiskRequest::Fetch { .. });
            attempts += usize::from(is_fetch);
            if is_fetch && let Some(fetched) = self.shared.node.fetch_inline(request) {
                self.out.remove_disk_request(index);
                self.done = self.out.len();
                self.handle_event(now, Event::Own(fetched));
            } else {
                index += 1;
            }
        }
    }

    #[inline]
    fn handle_event(&mut self, now: Now, event: Event) {
        self.meter.note(meter::kind(&event));
        if let Some(machine) = &mut self.machine {
            machine.handle(now, event, &mut self.out);
            inject_panic(&self.shared);
            self.done = self.out.len();
        }
    }

    fn time_out_if_due(&mut self, now: Now) {
        let Some(machine) = &mut self.machine else { return };
        let due = machine.next_timeout().is_some_and(|(at, _)| at <= now.tick);
        if due || std::mem::take(&mut self.nudged) {
            self.budget = self.budget.saturating_sub(1);
            self.meter.note(meter::TIMEOUT);
            machine.handle_timeout(now, &mut self.out);
            inject_panic(&self.shared);
            self.done = self.out.len();
        }
    }

    /// Releases the capacity of requests that the machine did not answer by their deadline.
    fn expire_if_due(&mut self, now: Now) {
        if self.inflight.is_empty() {
            self.expire_at = now.tick.plus_ms(EXPIRE_EVERY_MS);
        } else if self.expire_at <= now.tick {
            self.inflight.expire(now.tick, &mut self.freed);
            self.expire_at = now.tick.plus_ms(EXPIRE_EVERY_MS);
        }
    }

    /// Carries out the effects of the completed steps. Messages and disk requests are each passed in one
    /// call.
    pub(crate) fn carry_out(&mut self) {
        self.done = 0;
        let HostState { node, config, .. } = &*self.shared;
        for message in self.out.messages() {
            self.inflight.sent(message, &mut self.freed);
        }
        let EffectsByKind { facts, counts, disk_requests, batches } = self.out.take_by_kind();
        facts.for_each(|fact| node.publish(fact));
        counts.for_each(|count| node.count(count));
        if !disk_requests.is_empty() {
            node.disk(config.role, config.slot, self.generation, disk_requests);
        }
        if !batches.is_empty() {
            node.send_batches(batches);
        }
    }

    /// Releases the capacity that this drain freed.
    pub(crate) fn release(&mut self) {
        self.shared.admission.free(std::mem::take(&mut self.freed));
        self.shared.depth.fetch_sub(std::mem::take(&mut self.taken), Relaxed);
    }
}

/// Injects a requested panic at the worst moment: within a step, after it has produced its effects.
fn inject_panic(shared: &HostState) {
    #[cfg(feature = "faults")]
    if shared.panic_next.load(Relaxed) && shared.panic_next.swap(false, Relaxed) {
        std::panic::panic_any("a fault was injected");
    }
    #[cfg(not(feature = "faults"))]
    let _ = shared;
}
