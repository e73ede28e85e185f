//! Nearly full disks, or a quota, make Huey and Celery drop no task that they have received.

use super::super::eval;
use super::super::threads::{Fault, run_with_faults};
use super::requeue::{TAKE_ALL, take_due_jobs};
use super::*;
use anser_proto::consensus::register::ExecuteRequest;

/// Runs a test with two connections of redis-py, and a switch that leaves room only for moves.
fn run_with_disks(test: impl AsyncFnOnce(&mut Client<'_>, &mut Client<'_>, &Cell<bool>)) {
    let is_full = Rc::new(Cell::new(false));
    let shared = Rc::clone(&is_full);
    let fault = move |execute: &ExecuteRequest| {
        let adds = execute.request.commands.iter().any(Command::stores_data) && !execute.request.is_move();
        (adds && shared.get()).then_some(Fault::Refusal(Failure::DiskFull))
    };
    run_with_faults(fault, async |[mut worker, mut pooled, ..], _| {
        worker.run(HANDSHAKE).await;
        pooled.run(HANDSHAKE).await;
        test(&mut worker, &mut pooled, &is_full).await;
    });
}

/// A task of Huey, with one of ten IDs.
fn task(number: u8) -> String {
    format!("header-1b4e28ba-2fa1-41d2-883f-0016d3cca42{number}-body")
}

/// Sends each write, with its task in place of `TASK`, and checks whether it succeeds.
async fn check_writes(client: &mut Client<'_>, writes: &[(&str, u8, bool)]) {
    for (write, number, succeeds) in writes {
        let reply = client.run(&write.replace("TASK", &format!("new-{}", task(*number)))).await;
        assert!(if *succeeds { !reply.is_error() } else { is_error(&reply, "OOM") }, "{write} {number}");
    }
}

#[test]
fn huey_queues_only_its_due_tasks() {
    run_with_disks(async |scheduler, pooled, is_full| {
        scheduler.run(&format!("ZADD huey.schedule.app 1 {} 2 {} 20 {}", task(1), task(2), task(3))).await;
        is_full.set(true);
        take_due_jobs(scheduler, TAKE_ALL, "huey.schedule.app").await;
        assert!(!scheduler.read().await.is_error());
        let writes = [
            ("LPUSH huey.redis.app TASK", 3, false),
            ("LPUSH other TASK", 1, false),
            ("LPUSH huey.redis.app TASK", 1, true),
            ("ZADD huey.redis.ranked 0 TASK", 2, true),
        ];
        check_writes(pooled, &writes).await;
    });
}

#[test]
fn huey_stores_the_delay_result_retry_and_successor_of_a_popped_task() {
    for (push, pop) in [
        ("LPUSH huey.redis.app", "BRPOP huey.redis.app 1"),
        ("LPUSH huey.redis.app", "RPOP huey.redis.app"),
        ("ZADD huey.redis.app 0", "BZPOPMIN huey.redis.app 1"),
    ] {
        run_with_disks(async |worker, pooled, is_full| {
            worker.run(&format!("{push} {}{}", task(1), task(2))).await;
            is_full.set(true);
            worker.run(pop).await;
            let writes = [
                ("ZADD huey.schedule.app 5 TASK", 1, true),
                ("HSET huey.results.app TASK error", 1, true),
                (&*format!("{push} TASK"), 1, true),
                (&*format!("{push} TASK"), 2, true),
                (&*format!("{push} TASK"), 3, false),
                ("HSET huey.results.app TASK error", 3, false),
                ("HINCRBY huey.counters.app chord:TASK 1", 2, true),
                ("SET huey.r.app.TASK result EX 60", 1, true),
                ("SET huey.r.app.TASK result EX 60", 3, false),
            ];
            check_writes(pooled, &writes).await;
        });
    }
}

#[test]
fn retry_and_successor_of_celery_wait_for_space_and_a_new_task_does_not() {
    for (retries, parent, waits) in [(0, "null", false), (1, "null", true), (0, r#""7d3a""#, true)] {
        run_with_disks(async |worker, _, is_full| {
            let message =
                format!(r#"{{"body": "", "headers": {{"retries": {retries}, "parent_id": {parent}}}}}"#);
            is_full.set(true);
            let operator = async {
                sleep(Duration::from_secs(200)).await;
                is_full.set(false);
            };
            let push = worker.call(vec!["LPUSH".into(), "celery".into(), message.into()]);
            let (reply, ()) = tokio::join!(push, operator);
            assert!(if waits { reply == Frame::Integer(1) } else { is_error(&reply, "OOM") }, "{reply:?}");
        });
    }
}

#[test]
fn result_of_celery_waits_for_space_and_the_group_of_a_producer_does_not() {
    for (key, waits) in [("celery-task-meta-7d3a", true), ("celery-taskset-meta-7d3a", false)] {
        run_with_disks(async |worker, _, is_full| {
            is_full.set(true);
            let operator = async {
                sleep(Duration::from_secs(200)).await;
                is_full.set(false);
            };
            let block = [format!("SETEX {key} 60 result"), format!("PUBLISH {key} result")];
            let (reply, ()) = tokio::join!(worker.exec(block.map(|line| request(&line))), operator);
            assert!(if waits { !reply.is_error() } else { is_error(&reply, "OOM") }, "{reply:?}");
        });
    }
}

#[test]
fn only_the_script_of_a_chord_waits_for_space() {
    for (key, waits) in [("celery-taskset-meta-7d3a.j", true), ("other", false)] {
        run_with_disks(async |worker, _, is_full| {
            // Virtual time would jump to the next timeout whenever a script runs on its thread.
            tokio::time::resume();
            is_full.set(true);
            let operator = async {
                sleep(Duration::from_secs(3)).await;
                is_full.set(false);
            };
            let script = eval("return redis.call('ZADD', KEYS[1], 0, 'result')", &format!("1 {key}"));
            let (reply, ()) = tokio::join!(worker.call(script), operator);
            assert!(if waits { reply == Frame::Integer(1) } else { is_error(&reply, "OOM") }, "{reply:?}");
        });
    }
}
