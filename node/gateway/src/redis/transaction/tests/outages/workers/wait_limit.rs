//! The wait of a worker has a limit only where its library loses nothing if the connection closes.

use super::super::super::threads::{Fault, run_with_faults};
use super::super::super::{eval, job_record};
use super::super::{Client, HANDSHAKE, Onset, is_error, remaining_output, request, run, send};
use super::start_worker;
use anser_proto::client::Failure;
use anser_proto::consensus::register::ExecuteRequest;
use anser_resp::Frame;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

/// A command that only Celery's consumer sends.
const LOCK: &str = "GET unacked_mutex";

async fn start_celery_consumer(popper: &mut Client<'_>, consumer: &mut Client<'_>) {
    start_worker(popper, consumer).await;
    consumer.run(LOCK).await;
}

#[test]
fn command_of_a_worker_outwaits_an_outage_of_any_length() {
    for (line, expected) in [("SET result done", Frame::OK), ("HGET huey.results.app r:id", Frame::Null)] {
        run(async |popper, child, outage| {
            start_worker(popper, child).await;
            outage.begin(Onset::Refusal, 1000);
            assert_eq!(child.run(line).await, expected, "{line}");
        });
    }
}

#[test]
fn block_after_a_removal_outwaits_an_outage_of_any_length_only_for_a_worker() {
    for (first_pop, waits) in [("BRPOP empty 1", true), ("RPOP empty", false)] {
        run(async |client, _, outage| {
            for line in [HANDSHAKE, first_pop, "RPOP jobs"] {
                client.run(line).await;
            }
            outage.begin(Onset::Refusal, 1000);
            let reply = client.exec(["INCR a", "INCR b"].map(request)).await;
            assert_eq!(reply == Frame::Array(vec![Frame::Integer(1); 2]), waits, "{first_pop}: {reply:?}");
        });
    }
}

#[test]
fn record_of_a_job_limits_only_the_later_waits_of_its_own_connection() {
    run(async |consumer, task, outage| {
        consumer.run(HANDSHAKE).await;
        task.run(HANDSHAKE).await;
        consumer.exec(job_record()).await;
        outage.begin(Onset::Refusal, 1000);
        send(consumer, "LLEN jobs\r\n").await;
        assert_eq!(remaining_output(consumer).await, "");
        assert_eq!(task.run("SET result done").await, Frame::OK);
    });
}

#[test]
fn only_the_keys_of_a_consumer_limit_the_waits_of_a_connection() {
    for (command, is_limited) in [
        (request("SET app:unacked_mutex token NX"), true),
        (request("SMEMBERS _kombu.binding.reply.celery.pidbox"), true),
        (request("SADD _kombu.binding.celeryev queue"), true),
        (eval("return 1", "1 _kombu.binding_deadlines"), true),
        (request("SMEMBERS _kombu.binding.celery"), false),
        (request("HSET rq:worker:w state idle"), false),
    ] {
        run(async |popper, child, outage| {
            start_worker(popper, child).await;
            // Virtual time would jump to the next timeout whenever a script runs on its thread.
            tokio::time::resume();
            assert!(!child.call(command.clone()).await.is_error(), "{command:?}");
            tokio::time::pause();
            outage.begin(Onset::Refusal, 300);
            send(child, "LLEN jobs\r\n").await;
            sleep(Duration::from_secs(310)).await;
            _ = child.stream.shutdown().await;
            assert_eq!(remaining_output(child).await, if is_limited { "" } else { ":1\r\n" }, "{command:?}");
        });
    }
}

#[test]
fn declaration_of_a_queue_for_remote_control_has_a_limit() {
    run(async |popper, consumer, outage| {
        start_worker(popper, consumer).await;
        outage.begin(Onset::Refusal, 1000);
        send(consumer, "MULTI\nLLEN w.reply.celery.pidbox\nLLEN w.reply.celery.pidbox-3\nEXEC\n").await;
        assert_eq!(remaining_output(consumer).await, "+OK\r\n+QUEUED\r\n+QUEUED\r\n");
    });
}

#[test]
fn block_after_a_removal_closes_the_connection_of_a_consumer_at_its_limit() {
    run(async |popper, child, outage| {
        start_celery_consumer(popper, child).await;
        child.run("RPOP jobs").await;
        outage.begin(Onset::Refusal, 1000);
        send(child, "MULTI\nZREM index job\nHDEL unacked job\nEXEC\n").await;
        assert_eq!(remaining_output(child).await, "+OK\r\n+QUEUED\r\n+QUEUED\r\n");
    });
}

#[test]
fn worker_gets_the_error_that_its_library_takes_for_a_lost_connection() {
    let fault = |execute: &ExecuteRequest| {
        (execute.key.as_bytes() == "loading").then_some(Fault::Refusal(Failure::NotReady))
    };
    run_with_faults(fault, async |[mut popper, mut child, ..], _| {
        popper.run(HANDSHAKE).await;
        child.run(HANDSHAKE).await;
        popper.run("BRPOP empty 1").await;
        child.run(LOCK).await;
        popper.fake.is_serving.set(false);
        let sent = Instant::now();
        assert!(is_error(&child.run("GET loading").await, "LOADING"));
        assert!(sent.elapsed() > Duration::from_secs(140), "{:?}", sent.elapsed());
    });
}

#[test]
fn commands_of_a_pipeline_share_the_limit_of_the_wait() {
    run(async |popper, child, outage| {
        start_celery_consumer(popper, child).await;
        outage.begin(Onset::Refusal, 1000);
        let sent = Instant::now();
        send(child, &String::from_iter((0..200).map(|key| format!("GET {key}\r\n")))).await;
        // The connection closes instead of sending the last error.
        assert_eq!(remaining_output(child).await.lines().filter(|line| line.starts_with('-')).count(), 199);
        assert!(sent.elapsed() < Duration::from_secs(180), "{:?}", sent.elapsed());
    });
}

#[test]
fn each_pipeline_of_a_consumer_has_its_own_limit() {
    run(async |popper, child, outage| {
        start_celery_consumer(popper, child).await;
        for _ in 0..5 {
            outage.begin(Onset::Refusal, 100);
            assert_eq!(child.run("LLEN jobs").await, Frame::Integer(1));
        }
    });
}

#[test]
fn connection_of_a_consumer_closes_at_the_limit_of_its_wait() {
    for input in ["LLEN jobs\n", "MULTI\nINCR a\nEXEC\n", "MULTI\nINCR a\nINCR b\nEXEC\n"] {
        run(async |popper, child, outage| {
            start_celery_consumer(popper, child).await;
            outage.begin(Onset::Refusal, 1000);
            let sent = Instant::now();
            send(child, input).await;
            let output = remaining_output(child).await;
            assert!(output.lines().all(|line| line.starts_with('+')), "{input} {output}");
            assert!((145..160).contains(&sent.elapsed().as_secs()), "{input} {:?}", sent.elapsed());
        });
    }
}
