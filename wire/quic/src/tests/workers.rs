//! Connections that are spread over worker threads.

use super::harness::{Node, Settings, TIMEOUT, TestCa, put, value_of};
use crate::server::watchdog::NetworkWatchdog;
use crate::server::workers::Workers;
use crate::{ClientConnection, Kind, NodeNetwork};
use anser_proto::{Body, Refusal, Role};
use std::collections::HashSet;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A thread with a runtime, which ends when this is dropped.
struct Worker {
    runtime: Handle,
    thread: ThreadId,
    _stop: oneshot::Sender<()>,
}

fn worker() -> Worker {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let handle = runtime.handle().clone();
    let (stop, stopped) = oneshot::channel();
    let thread = thread::spawn(move || runtime.block_on(stopped)).thread().id();
    Worker { runtime: handle, thread, _stop: stop }
}

fn runtimes(workers: &[Worker]) -> Vec<Handle> {
    workers.iter().map(|worker| worker.runtime.clone()).collect()
}

fn node(ca: &TestCa, name: &str, workers: &[Worker]) -> Node {
    Node::start_by(Settings::patient(ca.credentials(Kind::Node, name)), |config, sink| {
        NodeNetwork::start_with_workers(config, sink, runtimes(workers))
    })
}

/// Opens a session, and returns it with the thread that delivers its requests.
async fn session(ca: &TestCa, node: &Node) -> (ClientConnection, ThreadId) {
    let connection = ca.client(Kind::Client).connect(node.address(), TIMEOUT).await.unwrap();
    for bytes in [100_000, 10] {
        let answer = connection.call(Role::Coordinator, put(vec![7; bytes]), TIMEOUT).await.unwrap();
        assert_eq!(value_of(answer), vec![7; bytes]);
    }
    (connection, node.sink.inspect(|events| events.last_thread.unwrap()))
}

#[tokio::test]
async fn sessions_go_to_the_worker_with_the_fewest_connections() {
    let ca = TestCa::new("prod");
    let workers = [worker(), worker(), worker()];
    let node = node(&ca, "a", &workers);
    let mut sessions = Vec::new();
    for _ in 0..6 {
        sessions.push(session(&ca, &node).await);
    }
    for worker in &workers {
        assert_eq!(sessions.iter().filter(|(_, thread)| *thread == worker.thread).count(), 2);
    }
    let emptied = &workers[1];
    sessions.retain(|(_, thread)| *thread != emptied.thread);
    node.sink.until(|events| events.closed.len() == 2).await;
    // The worker releases the assignments in tasks that were woken together with those of the sessions.
    emptied.runtime.spawn(tokio::task::yield_now()).await.unwrap();
    for _ in 0..2 {
        let (connection, thread) = session(&ca, &node).await;
        assert_eq!(thread, emptied.thread);
        sessions.push((connection, thread));
    }
}

#[tokio::test]
async fn data_connections_run_on_workers_whichever_side_dials() {
    let ca = TestCa::new("prod");
    let workers = [worker(), worker()];
    let threads: HashSet<_> = workers.iter().map(|worker| Some(worker.thread)).collect();
    let [a, b] = ["a", "b"].map(|name| node(&ca, name, &workers));
    a.add_peer(&b);
    b.add_peer(&a);
    tokio::join!(a.round_trips(b.id, 1000), b.round_trips(a.id, 1000));
    for node in [&a, &b] {
        assert!(threads.contains(&node.sink.inspect(|events| events.last_thread)));
    }
}

/// Overloads a worker until the result is dropped. Tasks from other threads then wait for about 300 ms.
fn overload(worker: &Worker) -> tokio::task::JoinSet<()> {
    let mut feeders = tokio::task::JoinSet::new();
    for _ in 0..60 {
        let runtime = worker.runtime.clone();
        feeders.spawn(async move {
            while runtime.spawn(async { thread::sleep(Duration::from_millis(5)) }).await.is_ok() {}
        });
    }
    feeders
}

#[tokio::test]
async fn lagging_worker_refuses_requests_without_delivering_them_and_recovers() {
    let ca = TestCa::new("prod");
    let workers = [worker()];
    let node = node(&ca, "a", &workers);
    let (connection, _) = session(&ca, &node).await;
    let call = async |role, bytes| connection.call(role, put(vec![7; bytes]), TIMEOUT).await.unwrap();
    let delivered = || node.sink.inspect(|events| events.requests);
    let mut load = overload(&workers[0]);
    // The delay is measured only while packets arrive.
    let sender = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    sender.connect(node.address()).await.unwrap();
    load.spawn(async move {
        while sender.send(b"noise").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    let deadline = Instant::now() + TIMEOUT;
    for bytes in [10, 100_000] {
        let mut served = delivered();
        while call(Role::Coordinator, bytes).await != Body::Refused(Refusal::Busy) {
            served += 1;
            assert!(Instant::now() < deadline, "no request of {bytes} bytes was refused");
        }
        assert_eq!(delivered(), served);
    }
    assert_eq!(value_of(call(Role::Membership, 1).await), vec![7]);
    assert_eq!(node.handle.stats().shed(), 2);
    load.shutdown().await;
    workers[0].runtime.spawn(async {}).await.unwrap();
    // The measured delay ends only once the markers that were queued meanwhile have run.
    for bytes in [10, 100_000] {
        let served = delivered();
        while call(Role::Coordinator, bytes).await == Body::Refused(Refusal::Busy) {
            assert!(Instant::now() < deadline, "the worker did not recover");
        }
        assert!(delivered() > served);
    }
}

#[tokio::test(start_paused = true)]
async fn worker_that_stops_running_tasks_is_detected() {
    let stalling = Builder::new_current_thread().build().unwrap();
    let watchdog = NetworkWatchdog::default();
    let workers = Workers::new(vec![stalling.handle().clone()]);
    let mut failed = std::pin::pin!(watchdog.worker_failed(&workers));
    // The worker runs the first probe, and then nothing.
    assert!(tokio::time::timeout(Duration::ZERO, &mut failed).await.is_err());
    thread::scope(|scope| scope.spawn(|| stalling.block_on(tokio::task::yield_now())).join().unwrap());
    let is_detected = tokio::time::timeout(TIMEOUT, failed).await.is_ok();
    stalling.shutdown_background();
    assert!(is_detected && watchdog.is_unresponsive());
}
