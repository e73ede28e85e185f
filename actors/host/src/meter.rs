//! Prometheus metrics of an actor. Handles are looked up once, and every label value starts at 0.
//!
//! Counts are accumulated during a drain and added at its end, so that the clock is read twice per drain
//! instead of twice per event. One histogram records the drain's mean time per event, and another its total
//! time, effects included.

use crate::supervision::PanicPhase;
use anser_machine::Event;
use anser_proto::Body;
use metrics::{Counter, Gauge, Histogram};
use std::time::Duration;

/// The kinds of events other than messages.
const OTHER_KINDS: [&str; 3] = ["feedback", "fact", "timeout"];
/// The messages between gateways, which get no series since they never reach an actor.
const GATEWAY_KINDS: [&str; 2] = ["gateway", "gateway_reply"];
const FEEDBACK: usize = Body::NAMES.len();
const FACT: usize = FEEDBACK + 1;
/// Index of timeouts in [`kinds`].
pub(crate) const TIMEOUT: usize = FEEDBACK + 2;

/// The values of the `message` label.
fn kinds() -> Vec<&'static str> {
    [Body::NAMES.as_slice(), &OTHER_KINDS].concat()
}

/// An actor's counters and histograms.
pub(crate) struct ActorMeter {
    messages: Vec<Counter>,
    tally: [u64; Body::NAMES.len() + OTHER_KINDS.len()],
    handled: u32,
    handle_seconds: Histogram,
    drain_seconds: Histogram,
    restarts: [(PanicPhase, Counter); PanicPhase::ALL.len()],
}

impl ActorMeter {
    /// Registers the metrics. Actors with the same name share them.
    pub(crate) fn new(actor: &str) -> ActorMeter {
        let actor = actor.to_owned();
        let register = |kind: &str| {
            if GATEWAY_KINDS.contains(&kind) {
                return Counter::noop();
            }
            let labels = [("actor", actor.clone()), ("message", kind.to_owned())];
            metrics::counter!("anser_actor_messages_total", &labels)
        };
        let messages: Vec<Counter> = kinds().into_iter().map(register).collect();
        let restarts = PanicPhase::ALL.map(|cause| {
            let labels = [("actor", actor.clone()), ("cause", cause.name().to_owned())];
            (cause, metrics::counter!("anser_actor_restarts_total", &labels))
        });
        for counter in messages.iter().chain(restarts.iter().map(|(_, counter)| counter)) {
            counter.increment(0);
        }
        let handle_seconds = metrics::histogram!("anser_actor_handle_seconds", "actor" => actor.clone());
        let drain_seconds = metrics::histogram!("anser_actor_drain_seconds", "actor" => actor);
        ActorMeter { messages, tally: [0; _], handled: 0, handle_seconds, drain_seconds, restarts }
    }

    /// Counts an event of the current drain.
    pub(crate) fn note(&mut self, kind: usize) {
        if let Some(tally) = self.tally.get_mut(kind) {
            *tally += 1;
            self.handled += 1;
        }
    }

    /// Publishes the counts and duration of a drain.
    pub(crate) fn drained(&mut self, took: Duration) {
        if self.handled == 0 {
            return;
        }
        self.drain_seconds.record(took.as_secs_f64());
        self.handle_seconds.record(took.as_secs_f64() / f64::from(self.handled));
        self.handled = 0;
        for (tally, counter) in self.tally.iter_mut().zip(&self.messages) {
            if *tally > 0 {
                counter.increment(*tally);
                *tally = 0;
            }
        }
    }

    pub(crate) fn restarted(&self, why: PanicPhase) {
        for (cause, counter) in &self.restarts {
            if *cause == why {
                counter.increment(1);
            }
        }
    }
}

/// Index of an event in [`kinds`].
pub(crate) fn kind(event: &Event) -> usize {
    match event {
        Event::Message(envelope) => envelope.body.index(),
        Event::Own(_) => FEEDBACK,
        Event::Fact(_) => FACT,
    }
}

/// One actor's contribution to the gauges of its name. Actors with the same name add up.
pub(crate) struct Gauges {
    depth: (Gauge, u64),
    up: (Gauge, u64),
}

impl Gauges {
    pub(crate) fn new(actor: &str) -> Gauges {
        let actor = actor.to_owned();
        let depth = metrics::gauge!("anser_actor_mailbox_depth", "actor" => actor.clone());
        let up = metrics::gauge!("anser_actor_up", "actor" => actor);
        depth.increment(0.0);
        up.increment(0.0);
        Gauges { depth: (depth, 0), up: (up, 0) }
    }

    /// Replaces this actor's contribution.
    pub(crate) fn set(&mut self, depth: u64, up: bool) {
        for ((gauge, shown), value) in [(&mut self.depth, depth), (&mut self.up, u64::from(up))] {
            // Both are small counts, which f64 holds exactly.
            if value > *shown {
                gauge.increment((value - *shown) as f64);
            } else if value < *shown {
                gauge.decrement((*shown - value) as f64);
            }
            *shown = value;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::{Fact, Feedback};
    use anser_proto::Refusal;
    use metrics::{Key, KeyName, Metadata, Recorder, SharedString, Unit};
    use std::sync::Mutex;

    /// A recorder that lists the registered metrics.
    #[derive(Default)]
    struct Registry(Mutex<Vec<String>>);

    impl Registry {
        fn note(&self, key: &Key) {
            let labels: Vec<String> = key.labels().map(|label| label.value().to_owned()).collect();
            self.0.lock().expect("a registry").push(format!("{} {}", key.name(), labels.join(" ")));
        }
    }

    impl Recorder for Registry {
        fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

        fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
            self.note(key);
            Counter::noop()
        }

        fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
            self.note(key);
            Gauge::noop()
        }

        fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
            self.note(key);
            Histogram::noop()
        }
    }

    #[test]
    fn every_label_exists_from_the_start() {
        let registry = Registry::default();
        metrics::with_local_recorder(&registry, || {
            let _ = (ActorMeter::new("replica"), Gauges::new("replica"));
        });
        let counted = kinds().into_iter().filter(|kind| !GATEWAY_KINDS.contains(kind));
        let mut expected: Vec<String> =
            counted.map(|kind| format!("anser_actor_messages_total replica {kind}")).collect();
        for cause in ["panic", "build", "effects"] {
            expected.push(format!("anser_actor_restarts_total replica {cause}"));
        }
        for name in [
            "anser_actor_handle_seconds",
            "anser_actor_drain_seconds",
            "anser_actor_mailbox_depth",
            "anser_actor_up",
        ] {
            expected.push(format!("{name} replica"));
        }
        assert_eq!(registry.0.into_inner().expect("a registry"), expected);
    }

    #[test]
    fn kinds_are_named_as_their_messages() {
        let refused = Body::Refused(Refusal::Busy);
        let events = [
            (Event::Message(crate::tests::message(1, refused.clone())), refused.name()),
            (Event::Own(Feedback::DiskFailed), "feedback"),
            (Event::Fact(Fact::ShardChanged { shard: 0, serving: true }), "fact"),
        ];
        for (event, name) in events {
            assert_eq!(kinds()[kind(&event)], name);
        }
        let request = crate::tests::ask(1, "x");
        let name = request.body.name();
        assert_eq!(kinds()[kind(&Event::Message(request))], name);
        assert_eq!(kinds()[TIMEOUT], "timeout");
    }
}
