//! Restarted and duplicated nodes, on real sockets. `simulated::restarts` checks the timing.

use super::harness::{Node, Settings, TIMEOUT, TestCa, put};
use crate::{CallError, Credentials, Kind};
use anser_proto::{Body, Role};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// A node with its own thread and runtime, so that it can be killed.
struct Killable {
    node: Node,
    stop: tokio_util::sync::CancellationToken,
    thread: std::thread::JoinHandle<()>,
}

fn start(credentials: Credentials, quic: SocketAddr, boot: u64) -> Killable {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let settings = Settings { quic, boot, ..Settings::new(credentials) };
    let node = {
        let _inside = runtime.enter();
        Node::start(settings)
    };
    let stop = tokio_util::sync::CancellationToken::new();
    let stopped = stop.clone();
    let thread = std::thread::spawn(move || runtime.block_on(stopped.cancelled()));
    Killable { node, stop, thread }
}

/// Stops a node without notifying its peers: first the tasks, then the sockets. Returns its address.
fn kill(killable: Killable) -> SocketAddr {
    let address = killable.node.address();
    killable.stop.cancel();
    killable.thread.join().unwrap();
    drop(killable.node);
    let deadline = Instant::now() + TIMEOUT;
    while std::net::UdpSocket::bind(address).is_err() {
        assert!(Instant::now() < deadline, "the port is still in use");
        std::thread::sleep(Duration::from_millis(1));
    }
    address
}

#[tokio::test]
async fn restarted_peer_is_reconnected() {
    let ca = TestCa::new("prod");
    let credentials = ca.credentials(Kind::Node, "b");
    let a = ca.node("a");
    let b = start(credentials.clone(), super::harness::LOOPBACK, 1);
    a.add_peer(&b.node);
    a.round_trips(b.node.id, 100).await;
    let address = tokio::task::spawn_blocking(move || kill(b)).await.unwrap();
    let b = start(credentials, address, 2);
    let started = Instant::now();
    // A request sent on the old connection is lost without a reply, so keep sending.
    for seq in 0.. {
        a.handle.send(vec![a.request(b.node.id, seq, 10)]);
        let waited = tokio::time::timeout(
            Duration::from_millis(50),
            a.sink.until(|events| !events.answers.is_empty()),
        );
        if waited.await.is_ok() {
            break;
        }
        assert!(started.elapsed() < TIMEOUT, "never answered");
    }
    a.sink.inspect(|events| {
        assert!(events.answers.iter().all(|(_, answer)| !matches!(answer.body, Body::Refused(_))))
    });
    tokio::task::spawn_blocking(move || kill(b)).await.unwrap();
}

#[tokio::test]
async fn call_to_a_restarted_node_is_lost_and_a_new_connection_works() {
    let ca = TestCa::new("prod");
    let credentials = ca.credentials(Kind::Node, "b");
    let b = start(credentials.clone(), super::harness::LOOPBACK, 1);
    let client = ca.client(Kind::Client);
    let connection = client.connect(b.node.address(), TIMEOUT).await.unwrap();
    connection.call(Role::Coordinator, put(vec![1]), TIMEOUT).await.unwrap();
    let address = tokio::task::spawn_blocking(move || kill(b)).await.unwrap();
    let b = start(credentials, address, 2);
    let lost = connection.call(Role::Coordinator, put(vec![1]), TIMEOUT).await;
    assert_eq!(lost, Err(CallError::Lost));
    let connection = client.connect(address, TIMEOUT).await.unwrap();
    connection.call(Role::Coordinator, put(vec![1]), TIMEOUT).await.unwrap();
    tokio::task::spawn_blocking(move || kill(b)).await.unwrap();
}

#[tokio::test]
async fn duplicate_of_a_running_node_is_rejected_and_fenced() {
    let ca = TestCa::new("prod");
    let credentials = ca.credentials(Kind::Node, "b");
    let a = ca.node("a");
    let original = Node::start(Settings::patient(credentials.clone()));
    a.connect_to(&original).await;
    let duplicate = Node::start(Settings { boot: 2, ..Settings::patient(credentials) });

    a.handle.dial_seed(duplicate.address());
    a.sink.until(|events| events.rejected.contains(&"duplicate node")).await;
    duplicate.add_peer(&a);
    duplicate.handle.send(vec![duplicate.request(a.id, 1, 10)]);
    duplicate.sink.until(|_| duplicate.handle.fenced().is_some()).await;
    a.round_trips(original.id, 1).await;
    assert_eq!(original.sink.inspect(|events| events.requests), 2);

    original.network.close().await;
    a.handle.dial_seed(duplicate.address());
    a.sink.until(|events| events.rejected.contains(&"other node than expected")).await;
    a.sink.inspect(|events| {
        assert!(
            events.requests == 0 && !events.peer_discovered.contains(&(duplicate.id, duplicate.address()))
        )
    });
    assert_eq!(a.handle.fenced(), None);
}

#[tokio::test]
async fn node_that_restarts_at_another_address_is_not_a_duplicate() {
    let ca = TestCa::new("prod");
    let credentials = ca.credentials(Kind::Node, "b");
    let a = ca.node("a");
    let b = start(credentials.clone(), super::harness::LOOPBACK, 1);
    let moved = Node::start(Settings { boot: 2, ..Settings::patient(credentials) });
    a.connect_to(&b.node).await;
    tokio::task::spawn_blocking(move || kill(b)).await.unwrap();
    moved.connect_to(&a).await;
    assert_eq!(moved.handle.fenced(), None);
}
