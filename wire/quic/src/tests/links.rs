//! Links between nodes: simultaneous dials, seeds, restarts and address changes.

use super::harness::{LOOPBACK, Node, Settings, TestCa};
use crate::server::shared::link::Link;
use crate::{InboundOrigin, Kind};
use anser_proto::hello::Purpose;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

/// On a busy machine a request can expire before the connection is up, but not in every attempt.
const TRIES: usize = 5;

#[tokio::test]
async fn simultaneous_dials_keep_one_connection_and_lose_no_message() {
    let ca = TestCa::new("prod");
    for _ in 0..5 {
        let a = ca.node("a");
        let b = ca.node("b");
        a.add_peer(&b);
        b.add_peer(&a);
        tokio::join!(a.round_trips(b.id, 100), b.round_trips(a.id, 100));
        for node in [&a, &b] {
            node.sink.inspect(|events| assert_eq!((events.up.len(), events.down.len()), (1, 0)));
        }
        tokio::join!(a.round_trips(b.id, 100), b.round_trips(a.id, 100));
        for purpose in [Purpose::Control, Purpose::Data] {
            let ours = a.dialled_by_lower_id(b.id, purpose);
            let theirs = b.dialled_by_lower_id(a.id, purpose);
            assert_eq!(ours.is_some(), theirs.is_some());
            assert_eq!(ours, theirs, "both sides keep the same connection");
        }
    }
}

#[tokio::test]
async fn dialling_a_seed_connects_both_directions() {
    let ca = TestCa::new("prod");
    let a = ca.node("a");
    let b = ca.node("b");
    a.handle.dial_seed(b.address());
    a.handle.dial_seed(a.address());
    a.sink.until(|events| events.peer_discovered == [(b.id, b.address())]).await;
    b.sink.until(|events| events.peer_discovered == [(a.id, a.address())]).await;
    b.round_trips(a.id, 10).await;
    a.round_trips(b.id, 10).await;
    a.sink.inspect(|events| assert!(events.up == [b.id] && !events.up.contains(&a.id)));
}

#[tokio::test]
async fn restarted_node_takes_over_once_the_old_process_has_stopped() {
    let ca = TestCa::new("prod");
    let a = ca.node("a");
    let credentials = ca.credentials(Kind::Node, "b");
    let first = Node::start(Settings::new(credentials.clone()));
    a.connect_to(&first).await;
    let second = Node::start(Settings { boot: 2, ..Settings::patient(credentials) });
    second.add_peer(&a);
    first.network.close().await;
    second.round_trips(a.id, 1).await;
    a.add_peer(&second);
    a.handle.send(vec![a.gossip(second.id)]);
    second.sink.until(|events| events.gossip == 1).await;
    a.round_trips(second.id, 10).await;
    assert!(second.sink.inspect(|events| events.requests) >= 10, "the newer process answers");
}

/// Sends a request to a peer's stale address, then corrects the address and expects a reply. `prepare` sets
/// up each link.
async fn assert_moved_peer_replies(stale: SocketAddr, prepare: impl Fn(&Link)) {
    for _ in 0..TRIES {
        if moved_peer_replies(stale, &prepare).await {
            return;
        }
    }
    panic!("the request expired before the new address was dialled");
}

async fn moved_peer_replies(stale: SocketAddr, prepare: impl Fn(&Link)) -> bool {
    let ca = TestCa::new("prod");
    let a = ca.impatient_node("a");
    let b = ca.node("b");
    a.handle.set_address(b.id, stale);
    a.handle.peer(b.id).unwrap().links().into_iter().for_each(|link| prepare(link));
    a.handle.send(vec![a.request(b.id, 1, 10)]);
    tokio::time::sleep(Duration::from_millis(50)).await;
    a.add_peer(&b);
    a.sink.until(|events| events.answers.len() == 1).await;
    a.sink.inspect(|events| events.answers[0].0 == InboundOrigin::Node(b.id))
}

#[tokio::test]
async fn address_change_resets_the_backoff() {
    // The port is closed, and the backoff is longer than a request waits for a connection.
    let stale = UdpSocket::bind(LOOPBACK).unwrap().local_addr().unwrap();
    assert_moved_peer_replies(stale, |link| (0..10).for_each(|_| link.note_failure())).await;
}

#[tokio::test]
async fn address_change_aborts_the_dial_in_progress() {
    // The socket never replies, so a dial runs into its timeout, which is longer than a request waits.
    let silent = UdpSocket::bind(LOOPBACK).unwrap();
    assert_moved_peer_replies(silent.local_addr().unwrap(), |_| {}).await;
}
