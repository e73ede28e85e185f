//! A worker of RQ survives any outage, a write in doubt and full disks.

use super::super::super::job_record;
use super::super::super::threads::{Fault, run_with_faults};
use super::super::{Client, HANDSHAKE, Onset, is_error, remaining_output, request, run, send};
use super::sentinel::refer;
use crate::redis::session::sentinel::monitor;
use anser_model::types::operation::Command;
use anser_proto::client::Failure;
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Lets one connection take a job. The other belongs to the process that runs it.
async fn start_worker(popper: &mut Client<'_>, child: &mut Client<'_>) {
    popper.run(HANDSHAKE).await;
    child.run(HANDSHAKE).await;
    child.run("RPUSH rq:queue:default a").await;
    popper.run("BLMOVE rq:queue:default rq:queue:default:intermediate LEFT RIGHT 1").await;
    sleep(Duration::from_secs(160)).await;
}

#[test]
fn host_that_runs_a_job_outwaits_an_outage_of_any_length() {
    run(async |popper, child, outage| {
        start_worker(popper, child).await;
        outage.begin(Onset::Refusal, 1000);
        assert_eq!(child.run("LLEN jobs").await, Frame::Integer(2));
        outage.begin(Onset::Refusal, 1000);
        assert_eq!(popper.run("INCR count").await, Frame::Integer(1));
        outage.begin(Onset::Refusal, 1000);
        let reply = child.exec(["INCR a", "INCR b"].map(request)).await;
        assert_eq!(reply, Frame::Array(vec![Frame::Integer(1); 2]));
    });
}

#[test]
fn worker_in_burst_mode_outwaits_an_outage_once_it_has_taken_a_job() {
    for (pop, waits) in [
        ("LPOP rq:queue:default", true),
        ("LMOVE rq:queue:default rq:queue:default:intermediate LEFT RIGHT", true),
        ("LPOP rq:queue:empty", false),
        ("LMOVE rq:queue:empty rq:queue:empty:intermediate LEFT RIGHT", false),
        ("LMOVE jobs active LEFT RIGHT", false),
    ] {
        run(async |popper, child, outage| {
            popper.run(HANDSHAKE).await;
            child.run(HANDSHAKE).await;
            child.run("RPUSH rq:queue:default a").await;
            popper.run(pop).await;
            outage.begin(Onset::Refusal, 1000);
            assert_eq!(!child.run("HGETALL rq:job:a").await.is_error(), waits, "{pop}");
        });
    }
}

#[test]
fn worker_in_burst_mode_takes_its_next_job_after_an_outage_and_holds_none_after_its_last() {
    for pop in ["LPOP rq:queue:default", "LMOVE rq:queue:default rq:queue:default:intermediate LEFT RIGHT"] {
        run(async |child, popper, outage| {
            refer(outage);
            child.run(HANDSHAKE).await;
            popper.run(HANDSHAKE).await;
            child.run("RPUSH rq:queue:default a b").await;
            popper.run(pop).await;
            sleep(Duration::from_secs(10)).await;
            outage.begin(Onset::Refusal, 100);
            assert_eq!(popper.run(pop).await, Frame::bulk("b"), "{pop}");
            assert_eq!(popper.run(pop).await, Frame::Null, "{pop}");
            outage.begin(Onset::Refusal, 1000);
            outage.service.upgrade().unwrap().sentinel.fail();
            send(child, "LLEN jobs\r\n").await;
            assert_eq!(remaining_output(child).await, "", "{pop}");
        });
    }
}

#[test]
fn client_of_sentinel_outwaits_an_outage_of_any_length_while_its_host_runs_a_job() {
    run(async |child, popper, outage| {
        tokio::task::spawn_local(monitor::run(outage.service.upgrade().unwrap()));
        refer(outage);
        start_worker(popper, child).await;
        // A worker of Celery on the same host does not end the job of RQ.
        popper.exec(job_record()).await;
        outage.begin(Onset::Refusal, 1000);
        child.fake.is_serving.set(false);
        assert_eq!(child.run("HSET job state finished").await, Frame::Integer(1));
    });
}

#[test]
fn wait_ends_once_the_node_has_left_its_cluster() {
    run(async |popper, child, outage| {
        start_worker(popper, child).await;
        child.fake.mailboxes.set_removed();
        outage.begin(Onset::Refusal, 1000);
        send(child, "LLEN jobs\r\n").await;
        assert_eq!(remaining_output(child).await, "");
    });
}

#[test]
fn block_just_after_the_pop_of_a_job_outwaits_an_outage_of_any_length() {
    run(async |worker, _, outage| {
        worker.run(HANDSHAKE).await;
        worker.run("RPUSH rq:queue:default a").await;
        worker.run("BLPOP rq:queue:default rq:queue:other 1").await;
        outage.begin(Onset::Refusal, 1000);
        let reply = worker.exec(["INCR a", "INCR b"].map(request)).await;
        assert_eq!(reply, Frame::Array(vec![Frame::Integer(1); 2]));
    });
}

#[test]
fn write_in_doubt_learns_its_result_after_an_outage_of_any_length() {
    for onset in [Onset::LostRequest, Onset::LostReply] {
        run(async |popper, child, outage| {
            start_worker(popper, child).await;
            outage.begin(onset, 1000);
            assert_eq!(child.run("HINCRBY rq:worker:w jobs 1").await, Frame::Integer(1));
            assert_eq!(child.run("HGET rq:worker:w jobs").await, Frame::bulk("1"));
        });
    }
}

#[test]
fn write_in_doubt_on_a_host_without_workers_fails_at_the_usual_time() {
    run(async |producer, _, outage| {
        producer.run(HANDSHAKE).await;
        outage.begin(Onset::LostReply, 100);
        assert!(is_error(&producer.run("HSET rq:job:a status queued").await, "UNKNOWN"));
    });
}

#[test]
fn only_the_connection_of_a_worker_of_rq_waits_for_disk_space() {
    for (queue, waits) in [("rq:queue:default", true), ("jobs", false)] {
        let full_until = Rc::new(Cell::new(None));
        let shared = Rc::clone(&full_until);
        let fault = move |execute: &ExecuteRequest| {
            let is_full = shared.get().is_some_and(|until| Instant::now() < until);
            let grows = execute.request.commands.iter().any(Command::stores_data);
            (is_full && grows).then_some(Fault::Refusal(Failure::DiskFull))
        };
        run_with_faults(fault, async |[mut worker, mut producer, ..], _| {
            worker.run(HANDSHAKE).await;
            producer.run(HANDSHAKE).await;
            worker.run(&format!("BLPOP {queue} 1")).await;
            let fill_disks = |seconds| full_until.set(Some(Instant::now() + Duration::from_secs(seconds)));
            fill_disks(200);
            assert!(is_error(&producer.run("RPUSH rq:queue:default a").await, "OOM"), "{queue}");
            assert_eq!(
                worker.run("HSET rq:worker:w state idle").await == Frame::Integer(1),
                waits,
                "{queue}"
            );
            fill_disks(60);
            let reply = worker.exec(["SADD rq:workers w", "SADD rq:queues q"].map(request)).await;
            assert_eq!(reply == Frame::Array(vec![Frame::Integer(1); 2]), waits, "{queue}: {reply:?}");
        });
    }
}
