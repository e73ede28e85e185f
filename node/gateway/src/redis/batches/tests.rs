//! Tests of the time, the memory and the admission of a batch's task.

use super::*;
use crate::store::fake;
use anser_evaluator::LoadedKeys;
use anser_model::types::operation::Command;

const BUDGET_BYTES: usize = 4 << 20;
const SECOND: Duration = Duration::from_secs(1);

/// Runs a test with a task that has all admission, and one that has all memory.
fn run(test: impl AsyncFnOnce(Runner<'_>, Runner<'_>)) {
    fake::run(
        |_| fake::done(),
        async |store, caller, _| {
            let context = TaskContext {
                store: store.clone(),
                keyspace: store.keyspace(0).unwrap(),
                limits: WorkspaceLimits::default(),
                shared_run_max: Duration::from_millis(20),
                budget: CopyBudget::new(BUDGET_BYTES),
            };
            let admitted = Runner::new(&context, caller.clone());
            let reserved = Runner::new(&context, caller.clone());
            admitted.admit(Instant::now()).await.unwrap();
            assert!(reserved.try_reserve_memory(BUDGET_BYTES));
            assert!(reserved.admit(Instant::now()).await.is_err());
            test(admitted, reserved).await;
        },
    );
}

#[test]
fn call_shares_its_batch_while_it_reaches_further_keys() {
    run(async |runner, _| {
        for (keys_max, expected_ms) in [(1, 20), (41, 420), (4096, 1020)] {
            let started = Instant::now();
            let elapsed_ms = || started.elapsed().as_millis() as usize;
            let _driver = runner.begin(Hlc(1));
            runner.until_slow(1, || elapsed_ms().min(keys_max)).await;
            assert!((expected_ms..expected_ms + 10).contains(&elapsed_ms()), "{keys_max} keys");
        }
    });
}

#[test]
fn slow_calls_share_one_extension_and_gain_little_from_unused_keys() {
    run(async |runner, _| {
        for (used_keys, expected_ms) in [(0, 130), (101, 910), (101, 20)] {
            let started = Instant::now();
            runner.until_slow(101, || used_keys).await;
            assert!((expected_ms..expected_ms + 10).contains(&started.elapsed().as_millis()));
        }
    });
}

#[test]
fn brief_call_stays_in_its_batch_while_its_thread_is_busy() {
    run(async |runner, _| {
        for (is_brief, expected_ms) in [(false, 20), (true, 1020)] {
            let (messages, _unread) = mpsc::unbounded_channel();
            let caller = runner.caller.borrow().clone();
            let ending = CancellationToken::new();
            let ticket = Ticket {
                caller,
                parted: ending.clone(),
                ending,
                is_move: false,
                is_repeated: false,
                is_final: false,
                give_way: None,
                hold: None,
                is_brief,
                declared_keys: 1,
                deadline: Instant::now(),
                messages,
            };
            let fork = Workspace::new(&LoadedKeys::default(), runner.environment(), runner.limits());
            let started = Instant::now();
            assert!(matches!(runner.evaluate(&ticket, fork, false).await, Evaluated::Slow));
            assert!((expected_ms..expected_ms + 10).contains(&started.elapsed().as_millis()));
        }
    });
}

#[test]
fn wait_for_memory_leaves_the_admission_to_the_holder_of_the_memory() {
    run(async |admitted, reserved| {
        let holder = async {
            reserved.admit(Instant::now() + SECOND).await.unwrap();
            drop(reserved);
        };
        let (has_memory, ()) = tokio::join!(admitted.await_memory(BUDGET_BYTES, 2 * SECOND), holder);
        assert!(has_memory);
    });
}

#[test]
fn request_after_a_failed_wait_for_memory_needs_admission() {
    run(async |failed, reserved| {
        let read = || vec![Part { key: Key::new("k").unwrap(), commands: vec![Command::Get] }];
        assert!(!failed.await_memory(BUDGET_BYTES, SECOND).await);
        reserved.admit(Instant::now()).await.unwrap();
        assert!(failed.send(read(), SECOND).await[0].is_err());
        drop(reserved);
        assert!(failed.send(read(), SECOND).await[0].is_ok());
    });
}
