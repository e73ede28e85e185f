//! Tests of effect batching, fairness under load, the watchdog, and actor shutdown.

use super::*;
use crate::Watchdog;
use std::sync::mpsc::channel;

#[test]
fn drain_batches_effects_by_kind() {
    virtually(async {
        let scene = Scene::new(config());
        let batch = ["a", "save", "b", "save", "c"].iter().enumerate();
        scene.actor.deliver(batch.map(|(seq, key)| ask(seq as u64, key)).collect());
        scene.sent(3).await;
        let calls = (scene.desk.send_calls.load(SeqCst), scene.desk.disk_calls.load(SeqCst));
        assert_eq!((calls, scene.desk.others.load(SeqCst)), ((1, 1), 4));
    });
}

#[test]
fn long_batch_is_split_by_the_budget() {
    virtually(async {
        let scene = Scene::new(HostConfig { yield_every: 10, ..config() });
        scene.actor.deliver((0..95).map(|seq| ask(seq, "a")).collect());
        scene.sent(95).await;
        let calls = scene.desk.send_calls.load(SeqCst);
        assert!((9..=11).contains(&calls), "{calls}");
        let order: Vec<u64> =
            scene.desk.sent.lock().expect("an unpoisoned lock").iter().map(|sent| sent.op.seq).collect();
        assert!(order.is_sorted());
    });
}

#[test]
fn batches_that_fit_the_budget_are_not_split() {
    virtually(async {
        let scene = Scene::new(HostConfig { yield_every: 10, ..config() });
        for turn in 0..5 {
            scene.actor.deliver((0..7).map(|seq| ask(7 * turn + seq, "a")).collect());
        }
        scene.sent(35).await;
        assert_eq!(scene.desk.send_calls.load(SeqCst), 5);
    });
}

#[test]
fn deliver_later_yields_to_other_tasks_and_preserves_order() {
    virtually(async {
        let scene = Scene::new(config());
        until(|| scene.actor.status().up).await;
        scene.actor.deliver_later(vec![ask(1, "a")]);
        scene.actor.deliver(vec![ask(2, "a")]);
        let desk = Arc::clone(&scene.desk);
        let seen = tokio::spawn(async move { desk.answers().len() });
        assert_eq!(seen.await.expect("a task"), 0);
        scene.sent(2).await;
        assert!(scene.desk.sent.lock().expect("an unpoisoned lock").is_sorted_by_key(|sent| sent.op.seq));
    });
}

/// Runs in real time, but counts steps between timeouts, so that system load does not affect the result. A
/// timeout every 10 ms and 50 microseconds per step give 200 steps, plus one or two budgets.
#[test]
fn flood_starves_neither_timers_nor_other_actors() {
    const STEPS: usize = 4000;
    System::new().block_on(async {
        let flooded = Scene::with(config(), Some(10), |_| false);
        let neighbour_config = HostConfig { life_first: 100, ..config() };
        let neighbour = flooded.beside(neighbour_config, Some(10), |_| false);
        until(|| neighbour.status().up).await;
        for turn in 0..20 {
            flooded.actor.deliver((0..181).map(|_| ask(turn, "spin:50")).collect());
            (0..19).for_each(|_| flooded.actor.deliver(vec![ask(turn, "spin:50")]));
        }
        flooded.sent(STEPS).await;
        for generation in [0, 100] {
            let gaps = flooded.diary.gaps("spin:50", generation);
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
        let (desk, diary) = (Desk::new(), Arc::new(Diary::default()));
        let theirs = Arc::clone(&diary);
        let factory: Factory = Arc::new(move |generation| {
            Box::new(Toy {
                generation,
                diary: Arc::clone(&theirs),
                timeout: None,
                every_ms: None,
                sick: false,
            })
        });
        let config = HostConfig { watchdog_after_ms: 200, ..config() };
        let actor = spawn(&arbiter.handle(), config, factory, Arc::clone(&desk) as Arc<dyn EffectSink>);
        let (report, reports) = channel();
        let watchdog = Watchdog::start(vec![actor.clone()], move |stuck| {
            report.send(stuck.name().to_owned()).expect("a listener");
        })
        .expect("a thread");
        until(|| actor.status().up).await;
        assert!(!actor.status().stuck);
        actor.deliver(vec![ask(1, "block")]);
        until(|| actor.status().stuck).await;
        assert_eq!(reports.recv_timeout(PATIENCE), Ok("replica".to_owned()));
        // On a busy machine, an earlier step may also have been reported.
        assert!((0..3).any(|_| reports.recv_timeout(SEVERAL_CHECKS).is_err()), "reported at every check");
        diary.note(0, "unblock", desk.now());
        until(|| desk.answers().len() == 1).await;
        until(|| !actor.status().stuck).await;
        assert!(watchdog.is_alive());
        drop(watchdog);
        assert!(reports.iter().all(|name| name == "replica"));
        arbiter.stop();
    });
}

#[test]
fn actor_stops_with_its_last_handle_or_its_arbiter() {
    virtually(async {
        let scene = Scene::new(config());
        until(|| scene.actor.status().up).await;
        let diary = Arc::downgrade(&scene.diary);
        drop(scene);
        until(|| diary.strong_count() == 0).await;
    });
    System::new().block_on(async {
        let arbiter = Arbiter::new();
        let desk = Desk::new();
        let factory: Factory = Arc::new(|generation| {
            Box::new(Toy { generation, diary: Arc::default(), timeout: None, every_ms: None, sick: false })
        });
        let actor = spawn(&arbiter.handle(), config(), factory, Arc::clone(&desk) as Arc<dyn EffectSink>);
        until(|| actor.status().up).await;
        arbiter.stop();
        until(|| !actor.status().up).await;
        actor.deliver(vec![ask(1, "a")]);
        assert_eq!(desk.answers(), answers(&[(1, "NotServing")]));
    });
}
