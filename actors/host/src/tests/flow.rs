//! Tests of effect batching, fairness under load, the watchdog, and actor shutdown.

use super::*;
use crate::ActorWatchdog;
use std::sync::mpsc::channel;

#[test]
fn drain_batches_effects_by_kind() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        let batch = ["a", "save", "b", "save", "c"].iter().enumerate();
        fixture.actor.deliver(batch.map(|(seq, key)| ask(seq as u64, key)).collect());
        fixture.sent(3).await;
        let calls = (fixture.recorder.send_calls.load(SeqCst), fixture.recorder.disk_calls.load(SeqCst));
        assert_eq!((calls, fixture.recorder.other_effects.load(SeqCst)), ((1, 1), 4));
    });
}

#[test]
fn long_batch_is_split_by_the_budget() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { yield_every: 10, ..config() });
        fixture.actor.deliver((0..95).map(|seq| ask(seq, "a")).collect());
        fixture.sent(95).await;
        let calls = fixture.recorder.send_calls.load(SeqCst);
        assert!((9..=11).contains(&calls), "{calls}");
        let order: Vec<u64> = fixture
            .recorder
            .sent
            .lock()
            .expect("an unpoisoned lock")
            .iter()
            .map(|sent| sent.op.seq)
            .collect();
        assert!(order.is_sorted());
    });
}

/// Runs in real time. Each step outlasts a turn, however slow the machine is.
#[test]
fn slow_steps_yield_before_the_budget_is_spent() {
    System::new().block_on(async {
        let fixture = Fixture::new(config());
        fixture.actor.deliver((0..8).map(|seq| ask(seq, "spin:6000")).collect());
        fixture.sent(8).await;
        assert_eq!(fixture.recorder.send_calls.load(SeqCst), 8);
    });
}

#[test]
fn batches_that_fit_the_budget_are_not_split() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { yield_every: 10, ..config() });
        for turn in 0..5 {
            fixture.actor.deliver((0..7).map(|seq| ask(7 * turn + seq, "a")).collect());
        }
        fixture.sent(35).await;
        assert_eq!(fixture.recorder.send_calls.load(SeqCst), 5);
    });
}

#[test]
fn queued_deliveries_share_a_drain_up_to_the_budget() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { yield_every: 10, ..config() });
        (0..30).for_each(|seq| fixture.actor.deliver_later(vec![ask(seq, "a")]));
        fixture.sent(30).await;
        assert_eq!(fixture.recorder.send_calls.load(SeqCst), 3);
        for seq in 30..32 {
            fixture.actor.deliver(vec![ask(seq, "a")]);
            fixture.sent(seq as usize + 1).await;
        }
        assert_eq!(fixture.actor.status().mailbox_depth, 0);
    });
}

#[test]
fn message_overtakes_neither_feedback_nor_a_fact() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        let fact = Fact::ShardChanged { shard: 0, serving: true };
        fixture.actor.deliver(vec![ask(1, "a")]);
        fixture.actor.feed(0, vec![Feedback::DiskFailed]);
        fixture.actor.deliver(vec![ask(2, "b")]);
        fixture.actor.publish_fact(fact.clone());
        fixture.actor.deliver(vec![ask(3, "c")]);
        fixture.sent(3).await;
        let mut events = fixture.log.of_generation(0);
        events.retain(|event| event != "timeout");
        assert_eq!(events, ["a", "feedback", "b", &format!("{fact:?}"), "c"]);
    });
}

#[test]
fn deliver_later_yields_to_other_tasks_and_preserves_order() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        until(|| fixture.actor.status().up).await;
        fixture.actor.deliver_later(vec![ask(1, "a")]);
        fixture.actor.deliver(vec![ask(2, "a")]);
        let recorder = Arc::clone(&fixture.recorder);
        let seen = tokio::spawn(async move { recorder.answers().len() });
        assert_eq!(seen.await.expect("a task"), 0);
        fixture.sent(2).await;
        assert!(
            fixture.recorder.sent.lock().expect("an unpoisoned lock").is_sorted_by_key(|sent| sent.op.seq)
        );
    });
}

/// Runs in real time, but counts steps between timeouts, so that system load does not affect the result. A
/// timeout every 10 ms and 50 microseconds per step give 200 steps, plus one or two budgets.
#[test]
fn flood_starves_neither_timers_nor_other_actors() {
    const STEPS: usize = 4000;
    System::new().block_on(async {
        let flooded = Fixture::with(config(), Some(10), |_| false);
        let neighbour_config = HostConfig { first_generation: 100, ..config() };
        let neighbour = flooded.spawn_neighbour(neighbour_config, Some(10), |_| false);
        until(|| neighbour.status().up).await;
        for turn in 0..20 {
            flooded.actor.deliver((0..181).map(|_| ask(turn, "spin:50")).collect());
            (0..19).for_each(|_| flooded.actor.deliver(vec![ask(turn, "spin:50")]));
        }
        flooded.sent(STEPS).await;
        for generation in [0, 100] {
            let gaps = flooded.log.gaps("spin:50", generation);
            let longest = gaps.iter().max().copied().unwrap_or(0);
            assert!(
                longest <= 500 && gaps.iter().sum::<usize>() == STEPS,
                "generation {generation}: {gaps:?}"
            );
        }
    });
}

/// Long enough for several watchdog checks.
const SEVERAL_CHECKS: Duration = Duration::from_millis(350);

/// Runs in real time, because a stuck step blocks its thread.
#[test]
fn watchdog_reports_a_stuck_step_once_and_clears_it() {
    System::new().block_on(async {
        let arbiter = Arbiter::new();
        let recorder = RecordingSink::new();
        let log = Arc::new(EventLog::default());
        let theirs = Arc::clone(&log);
        let factory: Factory = Arc::new(move |generation| {
            Box::new(Toy {
                generation,
                log: Arc::clone(&theirs),
                timeout: None,
                every_ms: None,
                faulty: false,
            })
        });
        let config = HostConfig { watchdog_after_ms: 200, ..config() };
        let actor = spawn(&arbiter.handle(), config, factory, Arc::clone(&recorder) as Arc<dyn EffectSink>);
        let (report, reports) = channel();
        let watchdog = ActorWatchdog::start(vec![actor.clone()], move |stuck| {
            report.send(stuck.name().to_owned()).expect("a listener");
        })
        .expect("a thread");
        until(|| actor.status().up).await;
        assert!(!actor.status().stuck);
        actor.deliver(vec![ask(1, "block")]);
        until(|| actor.status().stuck).await;
        assert_eq!(reports.recv_timeout(WAIT_TIMEOUT), Ok("replica".to_owned()));
        // On a busy machine, an earlier step may also have been reported.
        assert!((0..3).any(|_| reports.recv_timeout(SEVERAL_CHECKS).is_err()), "reported at every check");
        log.note(0, "unblock", recorder.now());
        until(|| recorder.answers().len() == 1).await;
        until(|| !actor.status().stuck).await;
        assert!(watchdog.is_alive());
        drop(watchdog);
        assert!(reports.iter().all(|name| name == "replica"));
        arbiter.stop();
    });
}

#[test]
fn actor_stops_with_its_last_handle_or_its_arbiter() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        until(|| fixture.actor.status().up).await;
        let log = Arc::downgrade(&fixture.log);
        drop(fixture);
        until(|| log.strong_count() == 0).await;
    });
    System::new().block_on(async {
        let arbiter = Arbiter::new();
        let recorder = RecordingSink::new();
        let factory: Factory = Arc::new(|generation| {
            Box::new(Toy { generation, log: Arc::default(), timeout: None, every_ms: None, faulty: false })
        });
        let actor = spawn(&arbiter.handle(), config(), factory, Arc::clone(&recorder) as Arc<dyn EffectSink>);
        until(|| actor.status().up).await;
        arbiter.stop();
        until(|| !actor.status().up).await;
        actor.deliver(vec![ask(1, "a")]);
        assert_eq!(recorder.answers(), answers(&[(1, "NotServing")]));
    });
}
