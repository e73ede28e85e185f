//! The workers that nodes announce to each other.
//!
//! I-645: a node announces only the workers that use it.

use super::super::eval;
use super::dramatiq::{PROCESS, call};
use super::requeue::TAKE_ALL;
use super::workers::refer;
use super::*;
use crate::redis::session::{announcements, peer_requests};
use anser_model::NodeId;
use anser_proto::gateway::{GatewayRequest, WorkerIdentity};
use anser_proto::{Body, Version};

const PEER: NodeId = NodeId([2; 16]);
const TASK: &str = "6fa459ea-ee8a-4ca4-894e-db77e160355e";
/// Far less than the usual interval of announcements.
const AT_ONCE: Duration = Duration::from_millis(200);
const SEVERAL_INTERVALS: Duration = Duration::from_secs(10);

async fn start_announcing(client: &Client<'_>, outage: &Outage) {
    client.fake.peers.replace(vec![PEER]);
    tokio::task::spawn_local(announcements::run(outage.service.upgrade().unwrap()));
    sleep(AT_ONCE).await;
}

/// The workers in the last announcement of the coming period.
async fn announced_within(client: &Client<'_>, period: Duration) -> Vec<WorkerIdentity> {
    sleep(period).await;
    let Some(envelope) = client.fake.unanswered.take().pop() else { return Vec::new() };
    assert_eq!(envelope.to.node, PEER);
    let Body::Gateway(GatewayRequest::AnnounceWorkers(workers)) = envelope.body else {
        panic!("{envelope:?}")
    };
    workers
}

/// Delivers an announcement of a peer.
async fn receive(client: &Client<'_>, outage: &Outage, worker: WorkerIdentity) {
    let service = outage.service.upgrade().unwrap();
    client.fake.peers.replace(vec![PEER]);
    service.store.tell_peers(&GatewayRequest::AnnounceWorkers(vec![worker]), 1_000);
    let envelope = client.fake.unanswered.take().pop().unwrap();
    tokio::task::spawn_local(peer_requests::serve(service));
    sleep(AT_ONCE).await;
    assert!(client.fake.mailboxes.offer(envelope).is_none());
    sleep(AT_ONCE).await;
}

fn bytes_of(uuid: &str) -> [u8; 16] {
    u128::from_str_radix(&uuid.replace('-', ""), 16).unwrap().to_be_bytes()
}

fn process() -> WorkerIdentity {
    WorkerIdentity::Process(bytes_of(PROCESS))
}

fn due_task() -> WorkerIdentity {
    WorkerIdentity::DueTask(bytes_of(TASK))
}

fn waiting_host() -> WorkerIdentity {
    WorkerIdentity::WaitingHost(fake::config().reported_address().ip())
}

fn popping_host() -> WorkerIdentity {
    WorkerIdentity::PoppingHost(fake::config().reported_address().ip(), KeyspaceId(1))
}

#[test]
fn host_is_announced_at_once_and_until_its_connection_closes() {
    for (handshake, pop, expected) in [
        (HANDSHAKE, "BRPOP jobs 1", vec![waiting_host(), popping_host()]),
        (HANDSHAKE, "BRPOPLPUSH jobs active 1", vec![waiting_host()]),
        ("PING", "BRPOP jobs 1", vec![popping_host()]),
        (HANDSHAKE, "RPOP jobs", vec![]),
    ] {
        run(async |worker, _, outage| {
            start_announcing(worker, outage).await;
            worker.run(handshake).await;
            worker.run(pop).await;
            assert_eq!(announced_within(worker, AT_ONCE).await, expected, "{pop}");
            assert_eq!(announced_within(worker, SEVERAL_INTERVALS).await, expected, "{pop}");
            worker.run("QUIT").await;
            worker.stream.shutdown().await.unwrap();
            announced_within(worker, SEVERAL_INTERVALS).await;
            assert_eq!(announced_within(worker, SEVERAL_INTERVALS).await, [], "{pop}");
        });
    }
}

#[test]
fn process_of_dramatiq_is_announced_after_each_call_of_a_worker() {
    run(async |worker, _, outage| {
        start_announcing(worker, outage).await;
        // Virtual time would jump to the next timeout whenever a script runs on its thread.
        let mut announced_after = async |operation, period| {
            tokio::time::resume();
            worker.call(call(operation, "job")).await;
            tokio::time::pause();
            announced_within(worker, period).await
        };
        assert_eq!(announced_after("enqueue", SEVERAL_INTERVALS).await, []);
        assert_eq!(announced_after("fetch", AT_ONCE).await, [process()]);
        assert_eq!(announced_after("ack", SEVERAL_INTERVALS).await, [process()]);
        assert_eq!(announced_within(worker, SEVERAL_INTERVALS).await, []);
    });
}

#[test]
fn due_task_of_huey_is_announced_once() {
    run(async |scheduler, _, outage| {
        start_announcing(scheduler, outage).await;
        scheduler.run(&format!("ZADD huey.schedule.app 5 {TASK}")).await;
        tokio::time::resume();
        scheduler.call(eval(TAKE_ALL, "1 huey.schedule.app 10")).await;
        tokio::time::pause();
        assert_eq!(announced_within(scheduler, AT_ONCE).await, [due_task()]);
        assert_eq!(announced_within(scheduler, SEVERAL_INTERVALS).await, []);
    });
}

#[test]
fn push_of_an_announced_task_outlasts_its_client() {
    for (identity, length) in [(due_task(), 1), (waiting_host(), 0)] {
        run(async |scheduler, other, outage| {
            receive(scheduler, outage, identity).await;
            scheduler.run(HANDSHAKE).await;
            outage.begin(Onset::Refusal, 30);
            send(scheduler, &format!("LPUSH huey.redis.app {TASK}\n")).await;
            sleep(Duration::from_secs(5)).await;
            scheduler.stream.shutdown().await.unwrap();
            sleep(Duration::from_secs(30)).await;
            assert_eq!(other.run("LLEN huey.redis.app").await, Frame::Integer(length), "{identity:?}");
        });
    }
}

#[test]
fn nothing_is_announced_before_protocol_7() {
    run(async |worker, _, outage| {
        worker.fake.cluster_version.set(Version::SIX);
        start_announcing(worker, outage).await;
        worker.run("BRPOP jobs 1").await;
        assert_eq!(announced_within(worker, SEVERAL_INTERVALS).await, []);
    });
}

#[test]
fn workers_of_a_peer_are_not_announced_again() {
    for identity in [process(), due_task(), waiting_host(), popping_host()] {
        run(async |client, _, outage| {
            receive(client, outage, identity).await;
            start_announcing(client, outage).await;
            assert_eq!(announced_within(client, SEVERAL_INTERVALS).await, [], "{identity:?}");
        });
    }
}

#[test]
fn command_from_an_announced_host_outwaits_an_outage() {
    for (identity, line, waits) in [
        (waiting_host(), "LPUSH huey.redis.app next", true),
        (popping_host(), "LPUSH huey.redis.app next", false),
        (WorkerIdentity::WaitingHost([10, 0, 0, 9].into()), "LLEN jobs", false),
        (popping_host(), "ZCARD dead", true),
    ] {
        run(async |pooled, _, outage| {
            receive(pooled, outage, identity).await;
            pooled.run(HANDSHAKE).await;
            outage.begin(Onset::Refusal, 100);
            assert_eq!(!pooled.run(line).await.is_error(), waits, "{identity:?}: {line}");
        });
    }
}

#[test]
fn successor_from_an_announced_process_outwaits_an_outage() {
    for (identity, waits) in [(process(), true), (WorkerIdentity::Process([9; 16]), false)] {
        run(async |pooled, _, outage| {
            receive(pooled, outage, identity).await;
            tokio::time::resume();
            pooled.run(HANDSHAKE).await;
            outage.begin(Onset::Refusal, 6);
            let reply = pooled.call(call("enqueue", "successor")).await;
            assert_eq!(reply == Frame::Integer(1), waits, "{identity:?}: {reply:?}");
        });
    }
}

#[test]
fn announced_host_outwaits_an_outage_of_any_length() {
    for (key, expected) in [("rq:job:a", ":0\r\n"), ("other", ":0\r\n"), ("unacked_mutex", "")] {
        run(async |child, _, outage| {
            receive(child, outage, waiting_host()).await;
            child.run(HANDSHAKE).await;
            outage.begin(Onset::Refusal, 1000);
            send(child, &format!("EXISTS {key}\r\n")).await;
            sleep(Duration::from_secs(1010)).await;
            _ = child.stream.shutdown().await;
            assert_eq!(remaining_output(child).await, expected, "{key}");
        });
    }
}

#[test]
fn announced_host_is_remembered_while_the_node_has_no_quorum() {
    for has_quorum in [false, true] {
        run(async |child, _, outage| {
            receive(child, outage, waiting_host()).await;
            start_announcing(child, outage).await;
            child.run(HANDSHAKE).await;
            child.fake.is_serving.set(has_quorum);
            sleep(Duration::from_secs(170)).await;
            outage.begin(Onset::Refusal, 20);
            assert_eq!(child.run("SET result done").await == Frame::OK, !has_quorum);
        });
    }
}

#[test]
fn announcement_does_not_revive_a_forgotten_consumer() {
    run(async |child, consumer, outage| {
        refer(outage);
        child.run(HANDSHAKE).await;
        child.run("XGROUP CREATE events group 0 MKSTREAM").await;
        consumer.run(HANDSHAKE).await;
        consumer.run("XREADGROUP GROUP group worker STREAMS events >").await;
        consumer.stream.shutdown().await.unwrap();
        sleep(Duration::from_secs(160)).await;
        receive(child, outage, waiting_host()).await;
        outage.begin(Onset::Refusal, 40);
        outage.service.upgrade().unwrap().sentinel.fail();
        send(child, "LLEN jobs\r\n").await;
        assert_eq!(remaining_output(child).await, "");
    });
}
