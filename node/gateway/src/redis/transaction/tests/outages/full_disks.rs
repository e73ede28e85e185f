//! Nearly full disks, or a quota, make no library drop a job that it has received.

use super::super::threads::{Fault, run_with_faults};
use super::super::{Request, eval};
use super::requeue::{TAKE_ALL, take_due_jobs};
use super::*;
use crate::store::fake::FakeNode;
use anser_model::NodeId;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::gateway::{GatewayReply, GatewayRequest};
use anser_proto::{Body, Envelope, Version};
use flate2::Compression;
use flate2::read::{GzEncoder, ZlibEncoder};
use std::io::Read;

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

/// One of ten IDs of Huey's tasks.
fn task_id(number: u8) -> String {
    format!("1b4e28ba-2fa1-41d2-883f-0016d3cca42{number}")
}

fn task(number: u8) -> String {
    format!("header-{}-body", task_id(number))
}

/// Sends each write, with its task in place of `TASK` and that task's ID in place of `ID`. Checks whether it
/// succeeds.
async fn check_writes(client: &mut Client<'_>, writes: &[(&str, u8, bool)]) {
    for (write, number, succeeds) in writes {
        let line = write.replace("TASK", &format!("new-{}", task(*number))).replace("ID", &task_id(*number));
        let reply = client.run(&line).await;
        assert!(if *succeeds { !reply.is_error() } else { is_error(&reply, "OOM") }, "{line}: {reply:?}");
    }
}

#[test]
fn huey_queues_its_due_tasks_on_any_connection() {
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
        check_writes(scheduler, &[("LPUSH huey.redis.app compressed", 0, true)]).await;
    });
}

#[test]
fn huey_queues_the_retry_and_successor_of_a_popped_task_on_any_connection() {
    for (push, pop) in [
        ("LPUSH huey.redis.app", "BRPOP huey.redis.app 1"),
        ("LPUSH huey.redis.app", "RPOP huey.redis.app"),
        ("ZADD huey.redis.app 0", "BZPOPMIN huey.redis.app 1"),
    ] {
        run_with_disks(async |worker, pooled, is_full| {
            worker.run(&format!("{push} {}{}", task(1), task(2))).await;
            is_full.set(true);
            worker.run(pop).await;
            let push = format!("{push} TASK");
            check_writes(pooled, &[(&push, 1, true), (&push, 2, true), (&push, 3, false)]).await;
        });
    }
}

#[test]
fn huey_queues_the_retry_and_successor_of_a_compressed_task_on_any_connection() {
    for uses_zlib in [false, true] {
        let push = |task: String| {
            let mut compressed = Vec::new();
            if uses_zlib {
                ZlibEncoder::new(task.as_bytes(), Compression::best()).read_to_end(&mut compressed).unwrap();
            } else {
                GzEncoder::new(task.as_bytes(), Compression::best()).read_to_end(&mut compressed).unwrap();
            }
            vec!["LPUSH".into(), "huey.redis.app".into(), compressed.into()]
        };
        run_with_disks(async |worker, pooled, is_full| {
            worker.call(push(format!("{}{}{}", task(1), "argument".repeat(10_000), task(2)))).await;
            is_full.set(true);
            worker.run("BRPOP huey.redis.app 1").await;
            for (number, passes) in [(1, true), (2, true), (3, false)] {
                let reply = pooled.call(push(task(number).repeat(10))).await;
                assert!(if passes { !reply.is_error() } else { is_error(&reply, "OOM") }, "{reply:?}");
            }
        });
    }
}

/// Answers the question for the ID of task 1 as one of two peers. The other never answers.
async fn answer_as_peer(fake: &FakeNode, is_known: bool) {
    fake.peers.replace(vec![NodeId([2; 16]), NodeId([3; 16])]);
    while fake.unanswered.borrow().is_empty() {
        sleep(Duration::from_millis(10)).await;
    }
    let request = fake.unanswered.borrow_mut().pop().unwrap();
    let id = u128::from_str_radix(&task_id(1).replace('-', ""), 16).unwrap();
    assert_eq!(request.body, Body::Gateway(GatewayRequest::FindWorkerId(id.to_be_bytes())));
    let body = Body::GatewayReply(GatewayReply::WorkerIdFound(is_known));
    let reply = Envelope { from: request.to, to: request.from, body, ..request };
    fake.mailboxes.get(0).unwrap().push(vec![reply]);
}

#[test]
fn write_of_a_worker_passes_if_another_node_knows_its_id() {
    let writes = [request(&format!("LPUSH huey.redis.app {}", task(1))), dramatiq_call("enqueue", 1, "next")];
    for write in writes {
        for is_known in [true, false] {
            run_with_disks(async |pooled, _, is_full| {
                tokio::time::resume();
                is_full.set(true);
                let ((), reply) =
                    tokio::join!(answer_as_peer(pooled.fake, is_known), pooled.call(write.clone()));
                assert!(if is_known { !reply.is_error() } else { is_error(&reply, "OOM") }, "{reply:?}");
            });
        }
    }
}

#[test]
fn peers_are_not_asked_for_an_id_before_protocol_7() {
    run_with_disks(async |pooled, _, is_full| {
        pooled.fake.peers.replace(vec![NodeId([2; 16])]);
        pooled.fake.cluster_version.set(Version::SIX);
        is_full.set(true);
        check_writes(pooled, &[("LPUSH huey.redis.app TASK", 1, false)]).await;
        assert!(pooled.fake.unanswered.borrow().is_empty());
    });
}

#[test]
fn huey_stores_the_delay_lock_and_result_of_a_task_from_another_node() {
    run_with_disks(async |worker, _, is_full| {
        is_full.set(true);
        let writes = [
            ("ZADD huey.schedule.app 5 compressed", 0, true),
            ("HSET huey.results.app ID error", 1, true),
            ("HSET huey.results.app chord:ID:0 result", 1, true),
            ("HINCRBY huey.counters.app chord:ID 1", 1, true),
            ("SET huey.r.app.ID result EX 60", 1, true),
            ("HSETNX huey.results.app app.lock.report 1", 1, true),
            ("SET huey.r.app.app.lock.report 1 NX", 1, true),
            ("HINCRBY huey.counters.app app.rl.mail 1", 1, true),
            ("HSET huey.results.app app.rl.mail.w window", 1, true),
            ("HSET huey.results.app user:ID data", 1, false),
            ("SET huey.r.app.user:ID data", 1, false),
            ("HSET results ID error", 1, false),
            ("LPUSH huey.redis.app TASK", 1, false),
        ];
        check_writes(worker, &writes).await;
        let count = ["INCR huey.c.app.chord:7d3a", "EXPIRE huey.c.app.chord:7d3a 60"];
        assert_eq!(worker.exec(count.map(request)).await, Frame::Array(vec![Frame::Integer(1); 2]));
    });
}

#[test]
fn consumer_of_huey_writes_any_of_its_keys_and_a_producer_does_not() {
    let writes = ["LPUSH huey.redis.app compressed", "HSET huey.results.app custom-id result"];
    for (evidence, is_consumer) in [
        ("RPOP huey.redis.app", true),
        ("HDEL huey.results.app r:ID", true),
        ("DEL huey.r.app.r:ID", true),
        ("HDEL huey.results.app r:revoked", false),
        ("HDEL huey.results.app ID", false),
        ("HDEL results r:ID", false),
        ("RPOP other", false),
    ] {
        run_with_disks(async |client, producer, is_full| {
            producer.run("HSET huey.results.app r:revoked once").await;
            is_full.set(true);
            check_writes(client, &[(evidence, 1, true), ("LPUSH other job", 0, false)]).await;
            check_writes(client, &writes.map(|write| (write, 0, is_consumer))).await;
            check_writes(producer, &writes.map(|write| (write, 0, false))).await;
            sleep(Duration::from_secs(60)).await;
            check_writes(client, &[(writes[0], 0, evidence == "RPOP huey.redis.app")]).await;
        });
    }
}

#[test]
fn retry_and_successor_of_celery_pass_and_a_new_task_is_refused() {
    for (retries, parent, passes) in [(0, "null", false), (1, "null", true), (0, r#""7d3a""#, true)] {
        run_with_disks(async |worker, _, is_full| {
            let message =
                format!(r#"{{"body": "", "headers": {{"retries": {retries}, "parent_id": {parent}}}}}"#);
            is_full.set(true);
            let reply = worker.call(vec!["LPUSH".into(), "celery".into(), message.into()]).await;
            assert!(if passes { reply == Frame::Integer(1) } else { is_error(&reply, "OOM") }, "{reply:?}");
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

/// How a write ends on full disks.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    Passes,
    Waits,
    IsRefused,
}

/// Sends one command, or several as a block, while the disks are full for some minutes.
async fn ending_of(client: &mut Client<'_>, lines: &[&str], is_full: &Cell<bool>) -> Ending {
    is_full.set(true);
    let operator = async {
        sleep(Duration::from_secs(200)).await;
        is_full.set(false);
    };
    let write = async {
        let reply = match lines {
            [line] => client.run(line).await,
            _ => client.exec(lines.iter().map(|line| request(line))).await,
        };
        match reply {
            _ if is_error(&reply, "OOM") => Ending::IsRefused,
            Frame::Error(error) => panic!("{lines:?}: {error:?}"),
            _ if is_full.get() => Ending::Passes,
            _ => Ending::Waits,
        }
    };
    tokio::join!(write, operator).0
}

#[test]
fn worker_of_rq_records_its_jobs_and_a_producer_is_refused() {
    let record: &[&str] = &["HINCRBY rq:worker:w successful_job_count 1", "HSET rq:job:a status finished"];
    let cases: [(&[&str], Ending); 10] = [
        (&["HSET rq:job:a last_heartbeat now"], Ending::Passes),
        (&["HSET rq:job:a status scheduled"], Ending::Passes),
        (record, Ending::Passes),
        (&["EXPIRE rq:worker:w 480", "HSET rq:worker:w last_heartbeat now"], Ending::Passes),
        (&["SET rq:clean_registries:default 1 NX EX 899"], Ending::Passes),
        (&["SET rq:scheduler-lock:default name EX 60"], Ending::Passes),
        (&["SET rq:clean_groups 1 NX EX 899"], Ending::Passes),
        (&["SET rq:queue:default:intermediate:first_seen:a 1 NX EX 86400"], Ending::Passes),
        (&["HSET rq:job:a status queued", "RPUSH rq:queue:default a"], Ending::IsRefused),
        (&["HSET rq:job:a status queued"], Ending::IsRefused),
    ];
    for (lines, expected) in cases {
        run_with_disks(async |client, _, is_full| {
            assert_eq!(ending_of(client, lines, is_full).await, expected, "{lines:?}");
        });
    }
    run_with_disks(async |worker, _, is_full| {
        worker.run("BLPOP rq:queue:default 0.1").await;
        assert_eq!(ending_of(worker, record, is_full).await, Ending::Passes);
    });
}

#[test]
fn writes_of_a_running_task_wait_while_even_moves_have_no_room() {
    let writes: [&[&str]; 4] = [
        &["HSETNX huey.results.app app.lock.report 1"],
        &["INCR huey.c.app.chord:7d3a", "EXPIRE huey.c.app.chord:7d3a 60"],
        &["HSET rq:job:a last_heartbeat now"],
        &["SETEX app_celery-task-meta-7d3a 60 result", "PUBLISH app_celery-task-meta-7d3a result"],
    ];
    for lines in writes {
        let is_full = Rc::new(Cell::new(false));
        let shared = Rc::clone(&is_full);
        let fault = move |execute: &ExecuteRequest| {
            let stores = execute.request.commands.iter().any(Command::stores_data);
            (stores && shared.get()).then_some(Fault::Refusal(Failure::DiskFull))
        };
        run_with_faults(fault, async |[mut worker, ..], _| {
            worker.run(HANDSHAKE).await;
            assert_eq!(ending_of(&mut worker, lines, &is_full).await, Ending::Waits, "{lines:?}");
        });
    }
}

#[test]
fn task_of_celery_binds_its_queues_and_waits_with_its_chords() {
    let size = "SET celery-taskset-meta-7d3a.s 2 EX 60";
    let part = ["ZADD celery-taskset-meta-7d3a.j 0 result", "GET celery-taskset-meta-7d3a.t"];
    let binding = ["SADD _kombu.binding.celery queue", "SADD _kombu.binding_permanent.celery queue"];
    // The endings without a worker on the client's host, and with one.
    let cases: [(&[&str], [Ending; 2]); 7] = [
        (&[size], [Ending::IsRefused, Ending::Waits]),
        (&[size, "PUBLISH celery-taskset-meta-7d3a.s 2"], [Ending::IsRefused, Ending::Waits]),
        (&part, [Ending::Waits; 2]),
        (&binding[..1], [Ending::Passes; 2]),
        (&binding, [Ending::Passes; 2]),
        (&["SET app_unacked_mutex token NX PX 300000"], [Ending::Passes; 2]),
        (&[binding[0], "SADD other queue"], [Ending::IsRefused; 2]),
    ];
    for (lines, endings) in cases {
        for (has_worker, expected) in [false, true].into_iter().zip(endings) {
            run_with_disks(async |worker, task, is_full| {
                if has_worker {
                    worker.run("BRPOP celery 0.1").await;
                }
                assert_eq!(ending_of(task, lines, is_full).await, expected, "{lines:?}, {has_worker}");
            });
        }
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

/// A call of Dramatiq's script, which here only stores its last argument.
fn dramatiq_call(operation: &str, process: u8, message: &str) -> Request {
    let source = "return redis.call('RPUSH', KEYS[1], ARGV[9])";
    eval(source, &format!("1 dramatiq {operation} 5 default {} 60 60 0 99 {message}", task_id(process)))
}

#[test]
fn worker_of_dramatiq_enqueues_on_any_connection_and_a_producer_is_refused() {
    run_with_disks(async |worker, pooled, is_full| {
        tokio::time::resume();
        is_full.set(true);
        assert_eq!(worker.call(dramatiq_call("fetch", 1, "10")).await, Frame::Integer(1));
        let retry = r#"{"options":{"requeue_timestamp":1}}"#;
        for (process, message, passes) in [(1, "successor", true), (2, "new", false), (2, retry, true)] {
            let reply = pooled.call(dramatiq_call("enqueue", process, message)).await;
            assert!(if passes { !reply.is_error() } else { is_error(&reply, "OOM") }, "{message}: {reply:?}");
        }
    });
}

#[test]
fn worker_of_dramatiq_causes_no_refusal() {
    let fault = |execute: &ExecuteRequest| {
        assert!(execute.request.is_move() || !execute.request.commands.iter().any(Command::stores_data));
        None
    };
    run_with_faults(fault, async |[mut worker, ..], _| {
        tokio::time::resume();
        assert_eq!(worker.call(dramatiq_call("fetch", 1, "10")).await, Frame::Integer(1));
    });
}

#[test]
fn retry_of_dramatiq_outwaits_an_outage() {
    for (message, waits) in [(r#"{"requeue_timestamp":1}"#, true), ("new", false)] {
        run(async |worker, _, outage| {
            tokio::time::resume();
            worker.run(HANDSHAKE).await;
            outage.begin(Onset::Refusal, 6);
            let reply = worker.call(dramatiq_call("enqueue", 1, message)).await;
            assert_eq!(reply == Frame::Integer(1), waits, "{message}: {reply:?}");
        });
    }
}

#[test]
fn worker_of_dramatiq_counts_down_a_group_and_a_producer_starts_none() {
    let [barrier, absent] = [1, 2].map(task_id);
    let events = format!("{barrier}@events");
    for (command, key, value, expected) in [
        ("SET", &barrier, "9", Ending::Passes),
        ("SET", &barrier, "a-larger-value", Ending::IsRefused),
        ("SET", &absent, "9", Ending::IsRefused),
        ("RPUSH", &events, "x", Ending::Passes),
    ] {
        run_with_disks(async |worker, _, is_full| {
            worker.run(&format!("SET {barrier} 10")).await;
            if command == "SET" {
                worker.run(&format!("WATCH {key}")).await;
            }
            let block = [format!("{command} {key} {value}"), format!("PEXPIRE {key} 9000000")];
            let lines = block.each_ref().map(String::as_str);
            assert_eq!(ending_of(worker, &lines, is_full).await, expected, "{block:?}");
        });
    }
}
