//! A worker that has come through Sentinel stays at a failing node while it may hold a job.

use super::super::super::job_record;
use super::super::{Client, HANDSHAKE, Onset, Outage, is_error, remaining_output, run, send};
use super::start_worker;
use crate::redis::session::sentinel::monitor;
use anser_proto::gateway::Visitor;
use anser_resp::Frame;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep};

/// Lets the next connection that uses data count as a client of Sentinel.
pub(in super::super) fn refer(outage: &Outage) {
    let service = outage.service.upgrade().unwrap();
    let host = service.store.config().reported_address().ip();
    service.sentinel.refer_backdated(Visitor { host, library: "redis-py".into() });
}

/// Like [`start_worker`], for a worker that has finished its job.
async fn start_idle_worker(popper: &mut Client<'_>, child: &mut Client<'_>) {
    start_worker(popper, child).await;
    popper.run("BRPOP empty 1").await;
}

/// Begins an outage of 40 s, which Sentinel has noticed.
fn fail_master(outage: &Outage, onset: Onset) {
    outage.begin(onset, 40);
    outage.service.upgrade().unwrap().sentinel.fail();
}

#[test]
fn client_of_sentinel_waits_on_a_failing_node_to_record_its_job() {
    run(async |child, popper, outage| {
        refer(outage);
        start_worker(popper, child).await;
        popper.run("BRPOP jobs 1").await;
        fail_master(outage, Onset::Refusal);
        let reply = child.exec(job_record()).await;
        assert_eq!(reply, Frame::Array(vec![Frame::Integer(1); 2]));
    });
}

#[test]
fn client_of_sentinel_waits_on_the_connection_that_has_blocked() {
    run(async |popper, child, outage| {
        refer(outage);
        start_idle_worker(popper, child).await;
        fail_master(outage, Onset::Refusal);
        assert_eq!(popper.run("HSET worker state busy").await, Frame::Integer(1));
    });
}

#[test]
fn client_of_sentinel_waits_on_any_connection_while_its_host_runs_a_job() {
    for pop in ["BRPOP jobs 1", "BLMOVE jobs started LEFT RIGHT 1"] {
        run(async |child, popper, outage| {
            refer(outage);
            start_idle_worker(popper, child).await;
            popper.run(pop).await;
            sleep(Duration::from_secs(100)).await;
            fail_master(outage, Onset::Refusal);
            assert_eq!(child.run("HSET job state finished").await, Frame::Integer(1), "{pop}");
        });
    }
}

#[test]
fn client_of_sentinel_outwaits_an_outage_of_any_length_while_its_host_may_run_a_job() {
    for request_for_job in ["BRPOP jobs 1", "XREADGROUP GROUP group worker STREAMS events >"] {
        run(async |child, consumer, outage| {
            tokio::task::spawn_local(monitor::run(outage.service.upgrade().unwrap()));
            refer(outage);
            child.run(HANDSHAKE).await;
            child.run("XGROUP CREATE events group 0 MKSTREAM").await;
            consumer.run(HANDSHAKE).await;
            consumer.run(request_for_job).await;
            outage.begin(Onset::Refusal, 1000);
            child.fake.is_serving.set(false);
            assert_eq!(child.run("SET result done").await, Frame::OK, "{request_for_job}");
        });
    }
}

#[test]
fn failing_node_keeps_a_connection_open_whose_pop_in_doubt_returns_a_job() {
    for (pop, onset) in [
        ("BRPOP jobs 1\r\n", Onset::LostReply),
        ("BLMOVE jobs started LEFT RIGHT 1\r\n", Onset::LostCommitReply),
    ] {
        run(async |popper, other, outage| {
            refer(outage);
            start_idle_worker(popper, other).await;
            outage.begin(onset, 40);
            send(popper, pop).await;
            sleep(Duration::from_secs(5)).await;
            let service = outage.service.upgrade().unwrap();
            service.sentinel.fail();
            service.clients.wake_all();
            assert!(!popper.read().await.is_error(), "{pop}");
            assert_eq!(popper.run("LLEN jobs").await, Frame::Integer(0), "{pop}");
        });
    }
}

#[test]
fn client_of_sentinel_waits_for_its_write_in_doubt() {
    run(async |child, popper, outage| {
        refer(outage);
        start_idle_worker(popper, child).await;
        fail_master(outage, Onset::LostReply);
        assert_eq!(child.run("HSET job state started").await, Frame::Integer(1));
    });
}

#[test]
fn other_connection_through_sentinel_closes_instead_of_sending_an_error() {
    for (input, output) in [
        ("LLEN jobs\r\n", ""),
        ("RPUSH jobs c\r\n", ""),
        ("MULTI\r\nINCR a\r\nINCR b\r\nEXEC\r\n", "+OK\r\n+QUEUED\r\n+QUEUED\r\n"),
    ] {
        run(async |child, popper, outage| {
            refer(outage);
            start_idle_worker(popper, child).await;
            fail_master(outage, Onset::Refusal);
            let sent = Instant::now();
            send(child, input).await;
            assert_eq!(remaining_output(child).await, output, "{input}");
            assert!(sent.elapsed() < Duration::from_secs(5), "{input}");
        });
    }
}

#[test]
fn subscriber_of_sentinel_stays_while_a_pop_of_its_host_is_in_doubt() {
    for (onset, outage_s, moves_after_s) in
        [(Onset::Refusal, 40, 0..3), (Onset::LostReply, 40, 149..153), (Onset::LostReply, 300, 149..153)]
    {
        run(async |subscriber, popper, outage| {
            tokio::task::spawn_local(monitor::run(outage.service.upgrade().unwrap()));
            popper.run(HANDSHAKE).await;
            subscriber.fake.is_serving.set(true);
            for line in [HANDSHAKE, "ROLE", "SUBSCRIBE +switch-master"] {
                assert!(!subscriber.run(line).await.is_error(), "{line}");
            }
            outage.begin(onset, outage_s);
            let started = Instant::now();
            send(popper, "BRPOP jobs 1\r\n").await;
            subscriber.fake.is_serving.set(false);
            remaining_output(subscriber).await;
            let stayed_s = started.elapsed().as_secs();
            assert!(moves_after_s.contains(&stayed_s), "{stayed_s} s of {outage_s} s");
        });
    }
}

#[test]
fn failing_node_names_itself_only_to_a_host_that_holds_a_job() {
    for (library, queue, is_named) in
        [("redis-py", "jobs", true), ("redis-py", "empty", false), ("ioredis", "jobs", false)]
    {
        run(async |popper, other, _| {
            popper.run(HANDSHAKE).await;
            other.run(&format!("CLIENT SETINFO LIB-NAME {library}")).await;
            other.run("LLEN jobs").await;
            popper.run(&format!("BRPOP {queue} 1")).await;
            popper.fake.is_serving.set(false);
            assert_eq!(other.run("SENTINEL MASTERS").await.is_error(), !is_named, "{library}, {queue}");
        });
    }
}

#[test]
fn failing_node_names_itself_to_celery_until_its_job_is_recorded_or_given_up() {
    for ending in ["record", "next pop", "departure"] {
        run(async |popper, other, _| {
            popper.run(HANDSHAKE).await;
            other.run(HANDSHAKE).await;
            popper.run("BRPOP jobs 1").await;
            other.fake.is_serving.set(false);
            sleep(Duration::from_secs(100)).await;
            assert!(!other.run("SENTINEL MASTERS").await.is_error(), "{ending}");
            other.fake.is_serving.set(true);
            match ending {
                "record" => drop(other.exec(job_record()).await),
                "next pop" => drop(popper.run("BRPOP empty 1").await),
                _ => popper.stream.shutdown().await.unwrap(),
            }
            sleep(Duration::from_secs(1)).await;
            other.fake.is_serving.set(false);
            assert!(other.run("SENTINEL MASTERS").await.is_error(), "{ending}");
        });
    }
}

#[test]
fn node_that_has_failed_for_long_no_longer_names_itself() {
    run(async |popper, other, outage| {
        tokio::task::spawn_local(monitor::run(outage.service.upgrade().unwrap()));
        refer(outage);
        start_worker(popper, other).await;
        other.fake.is_serving.set(false);
        sleep(Duration::from_secs(140)).await;
        assert!(!other.run("SENTINEL MASTERS").await.is_error());
        sleep(Duration::from_secs(20)).await;
        assert!(other.run("SENTINEL MASTERS").await.is_error());
    });
}

#[test]
fn error_is_sent_if_a_resend_could_repeat_a_write() {
    run(async |child, popper, outage| {
        refer(outage);
        start_idle_worker(popper, child).await;
        fail_master(outage, Onset::LostReply);
        send(child, "INCR count\r\nLLEN jobs\r\n").await;
        assert!(is_error(&child.read().await, "UNKNOWN"));
        assert!(child.read().await.is_error());
    });
}
