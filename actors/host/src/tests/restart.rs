//! Tests of restarts after a panic: the actor keeps its address and mailbox, every admitted request is
//! answered, and the step that panicked has no effects.

use super::*;
use crate::RestartPolicy;

#[test]
fn machine_restarts_after_a_panic_and_answers_the_queued_requests() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        fixture.actor.deliver(vec![ask(1, "a"), ask(2, "hold"), ask(3, "poison"), ask(4, "b"), ask(5, "c")]);
        fixture.actor.deliver(vec![ask(6, "d")]);
        fixture.sent(6).await;
        let expected = [(1, "ok"), (2, "Crashed"), (3, "Crashed"), (4, "ok"), (5, "ok"), (6, "ok")];
        assert_eq!(fixture.recorder.answers(), answers(&expected));
        assert_eq!(fixture.log.of_generation(0), ["timeout", "a", "hold", "poison"]);
        assert_eq!(fixture.log.of_generation(1), ["timeout", "b", "c", "d"]);
        let status = fixture.actor.status();
        assert!(status.up && status.restarts == 1 && status.mailbox_depth == 0, "{status:?}");
        let message = status.last_panic.expect("a panic message");
        assert!(message.starts_with("poison at ") && message.contains("tests.rs"), "{message}");
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
    });
}

#[test]
fn message_that_always_panics_in_prefetch_does_not_block_the_mailbox() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        fixture.actor.deliver(vec![ask(1, "a"), ask(2, "b"), ask(3, "omen"), ask(4, "c"), ask(5, "d")]);
        fixture.sent(5).await;
        assert_eq!(fixture.recorder.answers(), answers(&[1, 2, 3, 4, 5].map(|seq| (seq, "ok"))));
        assert_eq!(fixture.actor.status().restarts, 2);
    });
}

#[test]
fn requests_unanswered_at_a_panic_are_refused_in_a_deterministic_order() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        let mut requests: Vec<Envelope> = (1..=20).rev().map(|seq| ask(seq, "hold")).collect();
        requests.push(ask(21, "poison"));
        fixture.actor.deliver(requests);
        fixture.sent(21).await;
        let sent: Vec<u64> = fixture
            .recorder
            .sent
            .lock()
            .expect("an unpoisoned lock")
            .iter()
            .map(|sent| sent.op.seq)
            .collect();
        assert_eq!(sent, (1..=21).collect::<Vec<u64>>());
    });
}

#[test]
fn mint_is_refused_as_crashed_after_minted_because_that_reply_is_not_final() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        fixture.actor.deliver(vec![ask(1, "mint"), ask(2, "a")]);
        fixture.sent(2).await;
        assert_eq!(fixture.actor.requests_inside().0, 1);
        fixture.actor.deliver(vec![ask(3, "poison")]);
        fixture.sent(4).await;
        assert_eq!(fixture.recorder.answers(), answers(&[(1, "minted Crashed"), (2, "ok"), (3, "Crashed")]));
    });
}

#[test]
fn late_feedback_for_an_earlier_generation_is_dropped() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        fixture.actor.deliver(vec![ask(1, "poison")]);
        // Generation 0 is still current when this is queued, but has ended when it is dequeued.
        fixture.actor.feed(0, vec![Feedback::DiskFailed]);
        fixture.sent(1).await;
        assert_eq!(fixture.actor.generation(), 1);
        fixture.actor.feed(0, vec![Feedback::DiskFailed]);
        fixture.actor.feed(1, vec![Feedback::DiskFailed; 2]);
        fixture.actor.deliver(vec![ask(2, "a")]);
        fixture.sent(2).await;
        assert_eq!(fixture.log.of_generation(0), ["timeout", "poison"]);
        assert_eq!(fixture.log.of_generation(1), ["timeout", "feedback", "feedback", "a"]);
        assert_eq!(fixture.actor.status().mailbox_depth, 0);
    });
}

#[test]
fn restarted_machine_receives_the_latest_facts_but_no_past_events() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        let address = "127.0.0.1:1".parse().expect("an address");
        fixture.actor.publish_fact(Fact::ShardChanged { shard: 0, serving: true });
        until(|| fixture.log.of_generation(0).len() == 2).await;
        fixture.actor.publish_fact(Fact::ShardChanged { shard: 1, serving: true });
        fixture.actor.publish_fact(Fact::ShardChanged { shard: 0, serving: false });
        fixture.actor.publish_fact(Fact::PeerSeen { node: NodeId([1; 16]), address });
        until(|| fixture.log.of_generation(0).len() == 5).await;
        fixture.actor.deliver(vec![ask(1, "poison"), ask(2, "a")]);
        fixture.sent(2).await;
        let expected = [
            "ShardChanged { shard: 0, serving: false }",
            "ShardChanged { shard: 1, serving: true }",
            "timeout",
            "a",
        ];
        assert_eq!(fixture.log.of_generation(1), expected);
        assert_eq!(fixture.actor.status().mailbox_depth, 0);
    });
}

#[test]
fn restarts_back_off_exponentially_and_exceeding_the_limit_marks_the_actor_down() {
    in_virtual_time(async {
        let restart =
            RestartPolicy { backoff_min_ms: 100, backoff_max_ms: 400, restarts_max: 3, window_ms: 5000 };
        let fixture = Fixture::with(HostConfig { restart, ..config() }, None, |generation| generation < 5);
        fixture.actor.deliver(vec![ask(1, "a")]);
        fixture.sent(1).await;
        let built = fixture.log.ticks_of("timeout");
        let pauses: Vec<u64> = built.windows(2).map(|pair| pair[1].since_us(pair[0]) / 1000).collect();
        for (pause, expected) in pauses.iter().zip([100, 200, 400, 400, 400]) {
            assert!((expected..expected + 5).contains(pause), "{pauses:?}");
        }
        assert_eq!((pauses.len(), fixture.recorder.answers()), (5, answers(&[(1, "ok")])));
        assert!(!fixture.actor.status().up, "five panics in the window exceed the limit");
        advance_ms(5000).await;
        assert!(fixture.actor.status().up, "a full window has passed without a panic");
    });
}

#[test]
fn actor_is_down_during_backoff_and_a_stop_ends_the_backoff() {
    in_virtual_time(async {
        let restart =
            RestartPolicy { backoff_min_ms: 60_000, backoff_max_ms: 60_000, ..RestartPolicy::default() };
        let fixture = Fixture::new(HostConfig { restart, ..config() });
        fixture.actor.deliver(vec![ask(1, "poison"), ask(2, "a")]);
        fixture.actor.deliver(vec![ask(3, "a")]);
        fixture.sent(1).await;
        let status = fixture.actor.status();
        assert!(!status.up && status.mailbox_depth == 2, "{status:?}");
        fixture.actor.stop();
        fixture.sent(3).await;
        assert_eq!(
            fixture.recorder.answers(),
            answers(&[(1, "Crashed"), (2, "NotServing"), (3, "NotServing")])
        );
        assert!(fixture.recorder.started.elapsed() < Duration::from_secs(1));
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
    });
}

#[test]
fn panicking_factory_is_retried() {
    in_virtual_time(async {
        let recorder = RecordingSink::new();
        let log = Arc::new(EventLog::default());
        let toys = Arc::clone(&log);
        let factory: Factory = Arc::new(move |generation| {
            assert!(generation > 2, "injected panic in the factory");
            Box::new(Toy { generation, log: Arc::clone(&toys), timeout: None, every_ms: None, faulty: false })
        });
        let sink = Arc::clone(&recorder) as Arc<dyn EffectSink>;
        let actor = spawn(&Arbiter::current(), config(), factory, sink);
        actor.deliver(vec![ask(1, "a")]);
        until(|| recorder.answers().len() == 1).await;
        assert_eq!((log.of_generation(3), actor.status().restarts), (vec!["a".to_owned()], 3));
    });
}

#[test]
fn actor_survives_a_panic_in_its_effect_sink() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        until(|| fixture.actor.status().up).await;
        fixture.recorder.panic_next_send.store(true, SeqCst);
        fixture.actor.deliver(vec![ask(1, "a"), ask(2, "hold")]);
        fixture.sent(1).await;
        fixture.actor.deliver(vec![ask(3, "a")]);
        fixture.sent(2).await;
        // The sink's panic lost the reply to request 1, as a network might. The requester would time out.
        assert_eq!(fixture.recorder.answers(), answers(&[(2, "Crashed"), (3, "ok")]));
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
    });
}

#[test]
fn stopped_actor_refuses_unanswered_and_new_requests() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        fixture.actor.deliver(vec![ask(1, "hold"), ask(2, "a")]);
        fixture.sent(1).await;
        fixture.actor.stop();
        fixture.actor.deliver(vec![ask(3, "a")]);
        fixture.sent(3).await;
        assert_eq!(fixture.recorder.answers(), answers(&[(1, "Crashed"), (2, "ok"), (3, "NotServing")]));
        assert!(!fixture.actor.status().up);
    });
}

#[cfg(feature = "faults")]
#[test]
fn injected_panic_restarts_even_an_idle_machine() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        until(|| fixture.actor.status().up).await;
        fixture.actor.inject_panic();
        until(|| fixture.actor.status().restarts == 1).await;
        fixture.actor.deliver(vec![ask(1, "a")]);
        fixture.sent(1).await;
        assert_eq!(fixture.recorder.answers(), answers(&[(1, "ok")]));
        assert_eq!(fixture.actor.status().restarts, 1);
    });
}
