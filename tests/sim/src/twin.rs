//! Checks that spurious timeout calls are harmless. A twin is an identical second machine that receives the
//! same events, plus early and repeated calls of its timeout handler.
//!
//! Invariant: a call before the deadline has no effect and moves no deadline. A call at the deadline moves
//! the next one into the future or clears it, so a host cannot spin. An immediate second call behaves like an
//! early one. Both machines therefore produce the same effects and deadlines.
//!
//! Spurious calls receive the wall clock of the last real step. A machine that timestamps its messages
//! advances its clock on every call, so a later backward jump of the wall clock would legitimately make the
//! two differ.

use anser_machine::{Event, Machine, Now, Outbox};
use anser_proto::Tick;

/// The second instance of a machine under test.
pub struct Twin {
    machine: Box<dyn Machine>,
    /// The time of the last real step.
    last: Now,
}

impl Twin {
    /// Wraps a new machine, built identically to the original.
    pub fn new(machine: Box<dyn Machine>) -> Twin {
        Twin { machine, last: Now::default() }
    }

    /// Repeats one step of the original: the event, if any, then a due timeout. Before that, makes spurious
    /// calls at those ticks of `early` that lie between the last step and this one.
    ///
    /// `effects` and `next` are the original's effects and next deadline. An `Err` describes the difference.
    pub fn follow(
        &mut self,
        now: Now,
        event: Option<Event>,
        early: &[Tick],
        effects: &Outbox,
        next: Option<(Tick, &'static str)>,
    ) -> Result<(), String> {
        let last = self.last;
        for tick in early.iter().filter(|tick| (last.tick..now.tick).contains(*tick)) {
            self.spurious_timeout(Now { tick: *tick, ..last }, "early")?;
        }
        if event.is_none() && self.due(now).is_none() {
            // The host woke early, and did not call the original.
            return self.spurious_timeout(Now { tick: now.tick, ..last }, "early");
        }
        self.last = now;
        let mut out = Outbox::new();
        if let Some(event) = event {
            self.machine.handle(now, event, &mut out);
        }
        if let Some((due, why)) = self.due(now) {
            self.machine.handle_timeout(now, &mut out);
            if let Some((due_again, why_again)) = self.due(now) {
                return Err(format!("a timeout is stuck: {due:?} ({why}), then {due_again:?} ({why_again})"));
            }
        }
        self.spurious_timeout(now, "a second time")?;
        let expected = format!("{:?}", effects);
        let actual = format!("{out:?}");
        if expected != actual {
            return Err(format!("after spurious timeouts, the twin produced {actual} instead of {expected}"));
        }
        let actual = self.machine.next_timeout();
        if actual == next {
            Ok(())
        } else {
            Err(format!("the twin's next timeout is {actual:?} instead of {next:?}"))
        }
    }

    /// The timeout that is due, if any.
    fn due(&self, now: Now) -> Option<(Tick, &'static str)> {
        self.machine.next_timeout().filter(|(at, _)| *at <= now.tick)
    }

    /// Calls the timeout handler if nothing is due, and checks that the call has no effect.
    fn spurious_timeout(&mut self, now: Now, how: &str) -> Result<(), String> {
        if self.due(now).is_some() {
            return Ok(());
        }
        let before = self.machine.next_timeout();
        let mut out = Outbox::new();
        self.machine.handle_timeout(now, &mut out);
        let after = self.machine.next_timeout();
        if !out.is_empty() {
            return Err(format!(
                "a timeout called {how} at {:?}, due at {before:?}, produced {out:?}",
                now.tick
            ));
        }
        if before != after {
            return Err(format!(
                "a timeout called {how} at {:?} moved from {before:?} to {after:?}",
                now.tick
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::Fact;
    use anser_model::NodeId;

    /// A timer that fires every ten ticks. It is buggy if it ignores its deadline or does not advance it.
    struct Clock {
        next: u64,
        checks_deadline: bool,
        moves: u64,
    }

    fn fact() -> Fact {
        Fact::PeerSeen { node: NodeId([1; 16]), address: ([127, 0, 0, 1], 1).into() }
    }

    impl Machine for Clock {
        fn handle(&mut self, _: Now, _: Event, _: &mut Outbox) {}

        fn next_timeout(&self) -> Option<(Tick, &'static str)> {
            Some((Tick(self.next), "tick"))
        }

        fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
            if !self.checks_deadline || now.tick.0 >= self.next {
                self.next += self.moves;
                out.publish(fact());
            }
        }
    }

    /// The twin's complaint, if any, about 20 ticks of a clock.
    fn faults(checks_deadline: bool, moves: u64) -> Option<String> {
        let clock = || Clock { next: 10, checks_deadline, moves };
        let mut plain = clock();
        let mut twin = Twin::new(Box::new(clock()));
        for at in [10, 20] {
            let now = Now { tick: Tick(at), wall_ms: 0 };
            let mut out = Outbox::new();
            plain.handle_timeout(now, &mut out);
            let next = plain.next_timeout();
            if let Err(fault) = twin.follow(now, None, &[Tick(at - 5), Tick(at - 1), Tick(at)], &out, next) {
                return Some(fault);
            }
        }
        None
    }

    #[test]
    fn twin_detects_early_and_stuck_timeouts() {
        assert_eq!(faults(true, 10), None);
        assert!(faults(false, 10).is_some_and(|fault| fault.contains("called early")));
        assert!(faults(true, 0).is_some_and(|fault| fault.contains("stuck")));
    }
}
