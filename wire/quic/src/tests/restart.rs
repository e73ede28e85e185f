//! Restarted and duplicated nodes, on real sockets. `simulated::restarts` checks the timing.

use super::harness::{Authority, Node, PATIENCE, Settings, put};
use crate::{CallError, Credentials, Kind};
use anser_proto::{Body, Role};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// A node with its own thread and runtime, so that it can be killed.
struct Doomed {
    node: Node,
    stop: tokio_util::sync::CancellationToken,
    thread: std::thread::JoinHandle<()>,
}

fn start(credentials: Credentials, quic: SocketAddr, boot: u64) -> Doomed {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut settings = Settings::new(credentials);
    settings.quic = quic;
    settings.boot = boot;
    let node = {
        let _inside = runtime.enter();
        Node::start(settings)
    };
    let stop = tokio_util::sync::CancellationToken::new();
    let stopped = stop.clone();
    let thread = std::thread::spawn(move || runtime.block_on(stopped.cancelled()));
    Doomed { node, stop, thread }
}

/// Stops a node without notifying its peers: first the tasks, then the sockets. Returns its address.
fn kill(doomed: Doomed) -> SocketAddr {
    let address = doomed.node.address();
    doomed.stop.cancel();
    doomed.thread.join().unwrap();
    drop(doomed.node);
    let deadline = Instant::now() + PATIENCE;
    while std::net::UdpSocket::bind(address).is_err() {
        assert!(Instant::now() < deadline, "the port is still in use");
        std::thread::sleep(Duration::from_millis(1));
    }
    address
}

#[tokio::test]
async fn restarted_peer_is_reconnected() {
    let authority = Authority::new("prod");
    let credentials = authority.credentials(Kind::Node, "b");
    let a = authority.node("a");
    let b = start(credentials.clone(), super::harness::LOOPBACK, 1);
    a.knows(&b.node);
    a.ask(b.node.id, 100).await;
    let address = tokio::task::spawn_blocking(move || kill(b)).await.unwrap();
    let b = start(credentials, address, 2);
    let begun = Instant::now();
    // A request sent on the old connection is lost without a reply, so keep sending.
    for seq in 0.. {
        a.handle.send(vec![a.request(b.node.id, seq, 10)]);
        let waited =
            tokio::time::timeout(Duration::from_millis(50), a.told.until(|seen| !seen.answers.is_empty()));
        if waited.await.is_ok() {
            break;
        }
        assert!(begun.elapsed() < PATIENCE, "never answered");
    }
    a.told
        .see(|seen| assert!(seen.answers.iter().all(|(_, answer)| !matches!(answer.body, Body::Refused(_)))));
    tokio::task::spawn_blocking(move || kill(b)).await.unwrap();
}

#[tokio::test]
async fn call_to_a_restarted_node_is_lost_and_a_new_connection_works() {
    let authority = Authority::new("prod");
    let credentials = authority.credentials(Kind::Node, "b");
    let b = start(credentials.clone(), super::harness::LOOPBACK, 1);
    let client = authority.client(Kind::Client);
    let connection = client.connect(b.node.address(), PATIENCE).await.unwrap();
    connection.call(Role::Coordinator, put(vec![1]), PATIENCE).await.unwrap();
    let address = tokio::task::spawn_blocking(move || kill(b)).await.unwrap();
    let b = start(credentials, address, 2);
    let lost = connection.call(Role::Coordinator, put(vec![1]), PATIENCE).await;
    assert_eq!(lost, Err(CallError::Lost));
    let connection = client.connect(address, PATIENCE).await.unwrap();
    connection.call(Role::Coordinator, put(vec![1]), PATIENCE).await.unwrap();
    tokio::task::spawn_blocking(move || kill(b)).await.unwrap();
}

#[tokio::test]
async fn duplicate_of_a_running_node_is_rejected_and_fenced() {
    let authority = Authority::new("prod");
    let credentials = authority.credentials(Kind::Node, "b");
    let a = authority.node("a");
    let original = Node::start(Settings::patient(credentials.clone()));
    a.knows(&original);
    a.ask(original.id, 1).await;
    let duplicate = Node::start(Settings { boot: 2, ..Settings::patient(credentials) });

    a.handle.dial_seed(duplicate.address());
    a.told.until(|seen| seen.rejected.contains(&"duplicate node")).await;
    duplicate.knows(&a);
    duplicate.handle.send(vec![duplicate.request(a.id, 1, 10)]);
    duplicate.told.until(|_| duplicate.handle.fenced().is_some()).await;
    a.ask(original.id, 1).await;
    assert_eq!(original.told.see(|seen| seen.requests), 2);

    original.network.close().await;
    a.handle.dial_seed(duplicate.address());
    a.told.until(|seen| seen.rejected.contains(&"other node than expected")).await;
    a.told.see(|seen| {
        assert!(seen.requests == 0 && !seen.learned.contains(&(duplicate.id, duplicate.address())))
    });
    assert_eq!(a.handle.fenced(), None);
}

#[tokio::test]
async fn node_that_restarts_at_another_address_is_not_a_duplicate() {
    let authority = Authority::new("prod");
    let credentials = authority.credentials(Kind::Node, "b");
    let a = authority.node("a");
    let b = start(credentials.clone(), super::harness::LOOPBACK, 1);
    let moved = Node::start(Settings { boot: 2, ..Settings::patient(credentials) });
    a.knows(&b.node);
    a.ask(b.node.id, 1).await;
    tokio::task::spawn_blocking(move || kill(b)).await.unwrap();
    moved.knows(&a);
    moved.ask(a.id, 1).await;
    assert_eq!(moved.handle.fenced(), None);
}
