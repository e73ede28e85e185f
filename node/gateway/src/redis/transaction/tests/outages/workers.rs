//! The commands of a worker outwait an outage, on every connection from its host.

mod consumers;
mod huey;
mod rq;
mod sentinel;
mod wait_limit;

pub(super) use sentinel::refer;

use super::super::threads::{Fault, run_with_faults};
use super::super::{eval, job_record};
use super::{Client, HANDSHAKE, Onset, is_error, remaining_output, request, run, run_with, send};
use crate::config::Config;
use crate::redis::session::workers::await_first_quorum;
use crate::store::fake;
use anser_model::ring::{Change, ChangeId, Properties};
use anser_model::{KeyspaceId, KeyspaceName};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::objection::Objection;
use anser_resp::Frame;
use std::cell::Cell;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

/// Lets one connection take the job b. The other belongs to a further process of that worker.
async fn start_worker(popper: &mut Client<'_>, child: &mut Client<'_>) {
    popper.run(HANDSHAKE).await;
    child.run(HANDSHAKE).await;
    popper.run("BRPOP jobs 1").await;
    // The job runs for longer than any removal is remembered.
    sleep(Duration::from_secs(160)).await;
}

#[test]
fn command_of_a_worker_outwaits_an_outage() {
    let cases = [
        ("LLEN jobs", Frame::Integer(1)),
        ("HSET job state started", Frame::Integer(1)),
        ("SET result done EX 500", Frame::OK),
        ("EXPIRE jobs 500", Frame::Integer(1)),
        ("SET lock token NX PX 300000", Frame::OK),
        ("SADD bindings jobs", Frame::Integer(1)),
        ("WATCH jobs", Frame::OK),
        ("RPUSH jobs c", Frame::Integer(2)),
    ];
    for (line, expected) in cases {
        run(async |popper, child, outage| {
            start_worker(popper, child).await;
            outage.begin(Onset::Refusal, 100);
            assert_eq!(child.run(line).await, expected, "{line}");
        });
    }
}

#[test]
fn write_that_is_unsafe_to_resend_waits_only_on_the_connection_that_has_blocked() {
    for line in ["INCR count", "ZREM schedule due", "LPOP jobs"] {
        run(async |popper, child, outage| {
            start_worker(popper, child).await;
            outage.begin(Onset::Refusal, 20);
            assert!(is_error(&child.run(line).await, "NOREPLICAS"), "{line}");
            assert!(!popper.run(line).await.is_error(), "{line}");
        });
    }
}

#[test]
fn any_write_of_huey_waits_on_every_connection() {
    let cases = [("HDEL huey.results.app revoked", 0), ("LPUSH huey.redis.app next", 1)];
    for (line, expected) in cases {
        for onset in [Onset::Refusal, Onset::LostReply] {
            run(async |popper, child, outage| {
                start_worker(popper, child).await;
                outage.begin(onset, 20);
                assert_eq!(child.run(line).await, Frame::Integer(expected), "{line}");
            });
        }
    }
}

#[test]
fn idle_timeout_spares_a_worker_until_it_has_finished_its_job() {
    let config = Config { idle_timeout: Some(Duration::from_secs(10)), ..fake::config() };
    run_with(config, async |popper, _, _| {
        popper.run(HANDSHAKE).await;
        popper.run("BRPOP jobs 1").await;
        sleep(Duration::from_secs(200)).await;
        assert_eq!(popper.run("BRPOP empty 1").await, Frame::Null);
        assert_eq!(remaining_output(popper).await, "");
    });
}

#[test]
fn idle_timeout_closes_a_connection_an_hour_after_its_pop() {
    let config = Config { idle_timeout: Some(Duration::from_secs(10)), ..fake::config() };
    run_with(config, async |popper, _, _| {
        popper.run(HANDSHAKE).await;
        popper.run("BRPOP jobs 1").await;
        sleep(Duration::from_secs(3590)).await;
        let resumed = Instant::now();
        assert_eq!(remaining_output(popper).await, "");
        assert!((9..12).contains(&resumed.elapsed().as_secs()), "{:?}", resumed.elapsed());
    });
}

#[test]
fn record_of_a_job_makes_its_host_a_worker_at_a_node_that_has_seen_no_pop() {
    run(async |recorder, other, outage| {
        recorder.run(HANDSHAKE).await;
        other.run(HANDSHAKE).await;
        recorder.exec(job_record()).await;
        outage.begin(Onset::Refusal, 100);
        assert_eq!(other.run("SET result done").await, Frame::OK);
    });
}

#[test]
fn command_of_a_worker_outlasts_a_brief_stall_and_a_long_one_closes_its_connection() {
    for (stall_s, may_close) in [(12, false), (60, true)] {
        let has_closed = Cell::new(false);
        // The stall meets each phase of the wait.
        for offset_ms in (0..2500).step_by(200) {
            run(async |popper, child, outage| {
                start_worker(popper, child).await;
                outage.begin(Onset::Refusal, 40);
                send(child, "LLEN jobs\r\n").await;
                sleep(Duration::from_millis(10_000 + offset_ms)).await;
                child.fake.stall(Duration::from_secs(stall_s));
                sleep(Duration::from_secs(40)).await;
                _ = child.stream.shutdown().await;
                let received = remaining_output(child).await;
                assert!(["", ":1\r\n"].contains(&&*received), "{stall_s} s at {offset_ms}: {received}");
                has_closed.update(|has_closed| has_closed || received.is_empty());
            });
        }
        assert_eq!(has_closed.get(), may_close, "{stall_s} s");
    }
}

#[test]
fn record_of_a_job_outwaits_a_long_outage_with_a_long_stall() {
    for offset_ms in (0..2500).step_by(200) {
        run(async |popper, child, outage| {
            popper.run(HANDSHAKE).await;
            child.run(HANDSHAKE).await;
            popper.run("BRPOP jobs 1").await;
            outage.begin(Onset::Refusal, 350);
            let stalling = async {
                sleep(Duration::from_millis(20_000 + offset_ms)).await;
                popper.fake.stall(Duration::from_secs(60));
            };
            let (reply, ()) = tokio::join!(child.exec(job_record()), stalling);
            assert_eq!(reply, Frame::Array(vec![Frame::Integer(1); 2]), "{offset_ms}");
        });
    }
}

#[test]
fn overloaded_node_sheds_only_the_commands_of_other_clients() {
    let other_block = || ["ZADD index 1 tag", "HSET articles tag text"].map(request);
    for (is_worker, block, outage_s, waits) in [
        (false, job_record(), 200, true),
        (true, other_block(), 100, true),
        (false, other_block(), 100, false),
    ] {
        run(async |client, _, outage| {
            client.run(HANDSHAKE).await;
            if is_worker {
                client.run("BRPOP empty 3").await;
            }
            let mut flood = outage.service.upgrade().unwrap().store.claim_share(KeyspaceId(1));
            flood.report_held(usize::MAX);
            outage.fail_locks(Onset::UnseenContention, outage_s);
            assert_eq!(client.exec(block).await == Frame::Array(vec![Frame::Integer(1); 2]), waits);
        });
    }
}

#[test]
fn shutdown_closes_the_connection_of_a_waiting_worker() {
    run(async |popper, child, outage| {
        start_worker(popper, child).await;
        outage.begin(Onset::Refusal, 100);
        send(child, "LLEN jobs\r\n").await;
        sleep(Duration::from_secs(20)).await;
        outage.stop_gateway().await;
        assert_eq!(remaining_output(child).await, "");
    });
}

#[test]
fn any_client_of_redis_py_may_be_a_worker_until_the_first_quorum() {
    for has_had_quorum in [false, true] {
        run(async |client, other, outage| {
            client.run(HANDSHAKE).await;
            client.fake.is_serving.set(has_had_quorum);
            tokio::task::spawn_local(await_first_quorum(outage.service.upgrade().unwrap()));
            sleep(Duration::from_secs(1)).await;
            outage.begin(Onset::Refusal, 100);
            assert!(other.run("LLEN jobs").await.is_error());
            send(client, "LLEN jobs\r\n").await;
            if has_had_quorum {
                assert!(is_error(&client.read().await, "NOREPLICAS"));
            } else {
                assert_eq!(remaining_output(client).await, "");
            }
        });
    }
}

#[test]
fn read_of_a_damaged_key_fails_at_the_usual_time() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "damaged").then(|| Fault::Refusal(Objection::DamagedKey.into()))
    };
    run_with_faults(fault, async |[mut worker, ..], _| {
        worker.run(HANDSHAKE).await;
        worker.run("RPUSH jobs a").await;
        worker.run("BRPOP jobs 1").await;
        for line in ["GET damaged", "SET damaged value"] {
            let sent = Instant::now();
            assert!(is_error(&worker.run(line).await, "NOREPLICAS"), "{line}");
            assert!(sent.elapsed() < Duration::from_secs(5), "{line}");
        }
        // Soon after a pop, a block waits like any write that may record the job.
        sleep(Duration::from_secs(160)).await;
        worker.run("MULTI").await;
        worker.run("GET damaged").await;
        let sent = Instant::now();
        let reply = worker.run("EXEC").await;
        assert!(is_error(&reply, "NOREPLICAS"), "{reply:?}");
        assert!(sent.elapsed() < Duration::from_secs(5), "{reply:?} after {:?}", sent.elapsed());
    });
}

#[test]
fn worker_gets_the_error_of_its_own_command_after_an_outage() {
    run(async |popper, child, outage| {
        start_worker(popper, child).await;
        outage.begin(Onset::Refusal, 20);
        assert!(is_error(&child.run("GET jobs").await, "WRONGTYPE"));
    });
}

#[test]
fn script_of_a_worker_outwaits_an_outage() {
    for (name, source) in [
        ("EVAL", "return redis.call('INCR', KEYS[1])"),
        ("EVAL_RO", "return redis.call('EXISTS', KEYS[1]) + 1"),
    ] {
        run(async |popper, child, outage| {
            start_worker(popper, child).await;
            // Virtual time would jump to the next timeout whenever a script runs on its thread.
            tokio::time::resume();
            outage.begin(Onset::Refusal, 5);
            let mut call = eval(source, "1 count");
            call[0] = name.into();
            assert_eq!(child.call(call).await, Frame::Integer(1), "{name}");
        });
    }
}

#[test]
fn command_of_a_worker_outwaits_an_abandoned_pop_in_doubt() {
    for (key, lines) in [
        ("jobs", "EVAL \"return redis.call('RPUSH', KEYS[1], 'c')\" 1 jobs\n"),
        ("jobs", "MULTI\nRPUSH jobs c\nEXEC\n"),
        ("jobs", "BRPOP jobs 0\n"),
        ("jobs", "BLMOVE jobs active LEFT LEFT 0\n"),
        ("rq:queue:mail", "LMOVE rq:queue:mail rq:queue:mail:intermediate LEFT RIGHT\n"),
        ("rq:queue:mail", "LPOP rq:queue:mail\n"),
        ("rq:queue:mail", "LMPOP 1 rq:queue:mail LEFT\n"),
        ("events", "XREADGROUP GROUP group worker STREAMS events >\n"),
        ("events", "XREADGROUP GROUP group worker BLOCK 2000 STREAMS events >\n"),
    ] {
        run(async |leaver, worker, outage| {
            leaver.run(HANDSHAKE).await;
            for line in [HANDSHAKE, "XGROUP CREATE events group 0 MKSTREAM", "XADD events 1-1 job a"] {
                worker.run(line).await;
            }
            worker.run("RPUSH rq:queue:mail a b").await;
            outage.begin(Onset::LostRequest, 100);
            send(leaver, &format!("BLPOP {key} 1\n")).await;
            sleep(Duration::from_secs(5)).await;
            leaver.stream.shutdown().await.unwrap();
            sleep(Duration::from_secs(1)).await;
            send(worker, lines).await;
            sleep(Duration::from_millis(93_900)).await;
            // Virtual time would jump to the next timeout whenever a script runs on its thread.
            tokio::time::resume();
            for _ in lines.lines() {
                let reply = worker.read().await;
                assert!(!reply.is_error() && reply != Frame::Null, "{lines}: {reply:?}");
            }
        });
    }
}

#[test]
fn script_of_a_chord_outwaits_an_outage_at_a_node_that_has_seen_no_worker() {
    for (key, waits) in [("celery-taskset-meta-7d3a.j", true), ("count", false)] {
        run(async |client, _, outage| {
            client.run(HANDSHAKE).await;
            tokio::time::resume();
            outage.begin(Onset::Refusal, 6);
            let reply = client.call(eval("return redis.call('INCR', KEYS[1])", &format!("1 {key}"))).await;
            assert_eq!(reply == Frame::Integer(1), waits, "{key}: {reply:?}");
        });
    }
}

#[test]
fn command_of_a_worker_waits_in_any_linearizable_keyspace() {
    for is_linearizable in [true, false] {
        run(async |popper, child, outage| {
            let name = KeyspaceName::new("db1").unwrap();
            let change = Change::CreateKeyspace { name, properties: Properties::default() };
            let mut record = fake::record().next(ChangeId(1), &change).unwrap().unwrap();
            record.linearizable.insert(KeyspaceId(1));
            record.linearizable.extend(is_linearizable.then_some(KeyspaceId(2)));
            child.fake.join(record);
            start_worker(popper, child).await;
            assert_eq!(child.run("SELECT 1").await, Frame::OK);
            outage.begin(Onset::Refusal, 100);
            assert_eq!(child.run("SET celery-task-meta-7d3a done").await == Frame::OK, is_linearizable);
        });
    }
}

#[test]
fn block_of_a_worker_outwaits_an_outage_and_runs_once() {
    let on_two_keys = (["ZADD index 1 job", "HSET unacked job a"], Onset::LostCommitReply);
    let on_one_key = (["SADD taken a", "SCARD taken"], Onset::LostReply);
    let of_reads = (["LLEN jobs", "EXISTS jobs other"], Onset::LostReply);
    for (lines, lost_reply) in [on_two_keys, on_one_key, of_reads] {
        for onset in [Onset::Refusal, Onset::LostRequest, lost_reply] {
            run(async |popper, child, outage| {
                start_worker(popper, child).await;
                outage.begin(onset, 35);
                assert_eq!(child.exec(lines.map(request)).await, Frame::Array(vec![Frame::Integer(1); 2]));
            });
        }
    }
}

#[test]
fn write_in_doubt_waits_only_if_a_library_may_send_it_again() {
    for (line, success, waits) in [
        ("HSET job state started", Frame::Integer(1), true),
        ("INCR count", Frame::Integer(1), false),
        ("RPUSH other a", Frame::Integer(1), false),
        ("SADD claimed a", Frame::Integer(1), false),
        ("SREM _kombu.binding.reply a", Frame::Integer(0), true),
        ("SET unacked_mutex token NX", Frame::OK, true),
    ] {
        run(async |popper, child, outage| {
            start_worker(popper, child).await;
            outage.begin(Onset::LostReply, 20);
            let reply = popper.run(line).await;
            assert_eq!(reply == success, waits, "{reply:?}");
            assert_eq!(is_error(&reply, "UNKNOWN"), !waits, "{reply:?}");
        });
    }
}

#[test]
fn host_is_remembered_for_a_while_after_an_outage_has_closed_its_blocked_connection() {
    for (pause_s, waits) in [(140, true), (160, false)] {
        run(async |popper, child, outage| {
            start_worker(popper, child).await;
            outage.begin(Onset::Refusal, pause_s + 15);
            send(popper, "BRPOP jobs 60\r\n").await;
            assert_eq!(remaining_output(popper).await, "");
            sleep(Duration::from_secs(pause_s)).await;
            assert_eq!(child.run("LLEN jobs").await == Frame::Integer(1), waits, "{pause_s}");
        });
    }
}

#[test]
fn pop_of_a_worker_without_a_time_limit_outwaits_an_outage() {
    run(async |worker, other, outage| {
        worker.run(HANDSHAKE).await;
        send(worker, "BRPOP taskiq 0\r\n").await;
        sleep(Duration::from_secs(1)).await;
        outage.begin(Onset::Refusal, 400);
        sleep(Duration::from_secs(500)).await;
        other.run("LPUSH taskiq job").await;
        assert_eq!(worker.read().await, Frame::Array(vec![Frame::bulk("taskiq"), Frame::bulk("job")]));
    });
}

#[test]
fn other_clients_fail_at_the_usual_time() {
    let cases = [
        ("the worker may give up in silence", "PING", "BRPOP jobs 1", HANDSHAKE),
        ("the client may give up in silence", HANDSHAKE, "BRPOP jobs 1", "PING"),
        ("nobody has blocked for a job", HANDSHAKE, "RPOP jobs", HANDSHAKE),
    ];
    for (case, greeting, pop, other_greeting) in cases {
        run(async |popper, other, outage| {
            popper.run(greeting).await;
            popper.run(pop).await;
            other.run(other_greeting).await;
            outage.begin(Onset::Refusal, 20);
            let sent = Instant::now();
            assert!(is_error(&other.run("SET key value").await, "NOREPLICAS"), "{case}");
            assert!(sent.elapsed() < Duration::from_secs(5), "{case}");
        });
    }
}

#[test]
fn host_is_remembered_for_as_long_as_its_commands_fail() {
    run(async |popper, child, outage| {
        start_worker(popper, child).await;
        outage.begin(Onset::Refusal, 220);
        send(popper, "BRPOP jobs 60\r\n").await;
        assert_eq!(remaining_output(popper).await, "");
        sleep(Duration::from_secs(100)).await;
        assert_eq!(child.run("LLEN jobs").await, Frame::Integer(1));
    });
}

#[test]
fn write_of_a_worker_that_has_left_is_not_repeated() {
    run(async |popper, child, outage| {
        start_worker(popper, child).await;
        outage.begin(Onset::Refusal, 20);
        send(child, "SET count 1\r\n").await;
        sleep(Duration::from_secs(10)).await;
        child.stream.shutdown().await.unwrap();
        sleep(Duration::from_secs(30)).await;
        assert_eq!(popper.run("EXISTS count").await, Frame::Integer(0));
    });
}
