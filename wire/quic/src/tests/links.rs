//! Links between nodes: simultaneous dials, seeds, restarts and address changes.

use super::harness::{Authority, LOOPBACK, Node, Settings};
use crate::server::peer::link::Link;
use crate::{Kind, Source};
use anser_proto::hello::Purpose;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

/// On a busy machine a request can expire before the connection is up, but not in every attempt.
const TRIES: usize = 5;

#[tokio::test]
async fn simultaneous_dials_keep_one_connection_and_lose_no_message() {
    let authority = Authority::new("prod");
    for _ in 0..5 {
        let (a, b) = (authority.node("a"), authority.node("b"));
        a.knows(&b);
        b.knows(&a);
        tokio::join!(a.ask(b.id, 100), b.ask(a.id, 100));
        for node in [&a, &b] {
            node.told.see(|seen| assert_eq!((seen.up.len(), seen.down.len()), (1, 0)));
        }
        tokio::join!(a.ask(b.id, 100), b.ask(a.id, 100));
        for purpose in [Purpose::Control, Purpose::Data] {
            let (ours, theirs) = (a.kept(b.id, purpose), b.kept(a.id, purpose));
            assert_eq!(ours.is_some(), theirs.is_some());
            assert_eq!(ours, theirs, "both sides keep the same connection");
        }
    }
}

#[tokio::test]
async fn dialling_a_seed_connects_both_directions() {
    let authority = Authority::new("prod");
    let (a, b) = (authority.node("a"), authority.node("b"));
    a.handle.dial_seed(b.address());
    a.handle.dial_seed(a.address());
    a.told.until(|seen| seen.learned == [(b.id, b.address())]).await;
    b.told.until(|seen| seen.learned == [(a.id, a.address())]).await;
    b.ask(a.id, 10).await;
    a.ask(b.id, 10).await;
    a.told.see(|seen| assert!(seen.up == [b.id] && !seen.up.contains(&a.id)));
}

#[tokio::test]
async fn restarted_node_takes_over_once_the_old_process_has_stopped() {
    let authority = Authority::new("prod");
    let a = authority.node("a");
    let credentials = authority.credentials(Kind::Node, "b");
    let first = Node::start(Settings::new(credentials.clone()));
    a.knows(&first);
    a.ask(first.id, 1).await;
    let mut settings = Settings::patient(credentials);
    settings.boot = 2;
    let second = Node::start(settings);
    second.knows(&a);
    first.network.close().await;
    second.ask(a.id, 1).await;
    a.knows(&second);
    a.handle.send(vec![a.gossip(second.id)]);
    second.told.until(|seen| seen.gossip == 1).await;
    a.ask(second.id, 10).await;
    assert!(second.told.see(|seen| seen.requests) >= 10, "the newer process answers");
}

/// Sends a request to a peer's stale address, then corrects the address and expects a reply. `prepare` sets
/// up each link.
async fn ask_who_moved(gone: SocketAddr, begin: impl Fn(&Link)) {
    for _ in 0..TRIES {
        if answers_who_moved(gone, &begin).await {
            return;
        }
    }
    panic!("the request expired before the new address was dialled");
}

async fn answers_who_moved(gone: SocketAddr, begin: impl Fn(&Link)) -> bool {
    let authority = Authority::new("prod");
    let (a, b) = (authority.impatient_node("a"), authority.node("b"));
    a.handle.set_address(b.id, gone);
    a.handle.peer(b.id).unwrap().links().into_iter().for_each(|link| begin(link));
    a.handle.send(vec![a.request(b.id, 1, 10)]);
    tokio::time::sleep(Duration::from_millis(50)).await;
    a.knows(&b);
    a.told.until(|seen| seen.answers.len() == 1).await;
    a.told.see(|seen| seen.answers[0].0 == Source::Node(b.id))
}

#[tokio::test]
async fn address_change_resets_the_backoff() {
    // The port is closed, and the backoff is longer than a request waits for a connection.
    let gone = UdpSocket::bind(LOOPBACK).unwrap().local_addr().unwrap();
    ask_who_moved(gone, |link| (0..10).for_each(|_| link.note_failure())).await;
}

#[tokio::test]
async fn address_change_aborts_the_dial_in_progress() {
    // The socket never replies, so a dial runs into its timeout, which is longer than a request waits.
    let silent = UdpSocket::bind(LOOPBACK).unwrap();
    ask_who_moved(silent.local_addr().unwrap(), |_| {}).await;
}
