//! Panics are healed: address and mailbox kept, everything admitted answered, nothing half-done carried out.

use super::*;
use crate::RestartPolicy;

#[test]
fn a_panicking_machine_heals_and_messages_behind_the_poison_are_answered() {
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
        let said = status.last_panic.expect("words");
        assert!(said.starts_with("poison at ") && said.contains("tests.rs"), "{said}");
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
    });
}

#[test]
fn a_message_that_no_prefetch_survives_holds_nothing_up_for_good() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        fixture.actor.deliver(vec![ask(1, "a"), ask(2, "b"), ask(3, "omen"), ask(4, "c"), ask(5, "d")]);
        fixture.sent(5).await;
        assert_eq!(fixture.recorder.answers(), answers(&[1, 2, 3, 4, 5].map(|seq| (seq, "ok"))));
        assert_eq!(fixture.actor.status().restarts, 2);
    });
}

#[test]
fn what_a_panic_leaves_unanswered_is_answered_in_a_fixed_order() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        let mut asked: Vec<Envelope> = (1..=20).rev().map(|seq| ask(seq, "hold")).collect();
        asked.push(ask(21, "poison"));
        fixture.actor.deliver(asked);
        fixture.sent(21).await;
        let sent: Vec<u64> =
            fixture.recorder.sent.lock().expect("a desk").iter().map(|sent| sent.op.seq).collect();
        assert_eq!(sent, (1..=21).collect::<Vec<u64>>());
    });
}

#[test]
fn a_mint_is_answered_crashed_after_minted_since_minted_was_not_its_last_answer() {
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
fn late_feedback_to_a_former_life_is_dropped() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        fixture.actor.deliver(vec![ask(1, "poison")]);
        // Life 0 is not over when this is queued, but is when it would be taken.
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
fn the_newest_facts_are_told_again_to_a_rebuilt_machine_but_events_only_once() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        let address = "127.0.0.1:1".parse().expect("an address");
        fixture.actor.tell(Fact::ShardChanged { shard: 0, serving: true });
        until(|| fixture.log.of_generation(0).len() == 2).await;
        fixture.actor.tell(Fact::ShardChanged { shard: 1, serving: true });
        fixture.actor.tell(Fact::ShardChanged { shard: 0, serving: false });
        fixture.actor.tell(Fact::PeerSeen { node: NodeId([1; 16]), address });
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
fn rebuilds_pause_longer_each_time_and_too_many_count_as_down_for_a_while() {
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
        assert!(!fixture.actor.status().up, "it panicked five times in the window");
        advance_ms(5000).await;
        assert!(fixture.actor.status().up, "it has been well for a whole window");
    });
}

#[test]
fn it_is_not_up_while_it_pauses_and_a_stop_ends_the_pause() {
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
fn a_factory_that_panics_is_tried_again() {
    in_virtual_time(async {
        let (recorder, log) = (RecordingSink::new(), Arc::new(EventLog::default()));
        let toys = Arc::clone(&log);
        let factory: Factory = Arc::new(move |generation| {
            assert!(generation > 2, "not yet");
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
fn a_shell_that_panics_kills_no_actor() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        until(|| fixture.actor.status().up).await;
        fixture.recorder.panic_next_send.store(true, SeqCst);
        fixture.actor.deliver(vec![ask(1, "a"), ask(2, "hold")]);
        fixture.actor.deliver(vec![ask(3, "a")]);
        fixture.sent(2).await;
        // The answer to 1 was lost with the desk's panic, as in a network; its asker has a deadline.
        assert_eq!(fixture.recorder.answers(), answers(&[(2, "Crashed"), (3, "ok")]));
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
    });
}

#[test]
fn a_stopped_actor_answers_for_all_it_held_and_takes_nothing_more() {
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
fn an_injected_panic_is_a_real_one_even_in_an_idle_machine() {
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
