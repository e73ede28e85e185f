//! Connections whose dialler changes its address, and packets with a forged source (I-243 to I-245).
//!
//! I-243: a connection follows its dialler to a new address, and stays there only if the dialler answers a
//! challenge. Also checked by `tests/torture/forgery.py`.
//!
//! I-244: an open connection sends unvalidated addresses only its fixed allowance, and a share of its
//! endpoint's budget.
//!
//! I-245: a node dials, and attributes requests to, no source address that a handshake has not validated.

use super::network::{Faults, SentDatagram};
use super::{CLIENT, PORT, Process, Simulation, advance, credentials, host, ms, simulate};
use crate::tests::harness::{Settings, TIMEOUT, put, reply_with, value_of};
use crate::{ClientConnection, Kind};
use anser_proto::keep_alive::CLIENT_KEEP_ALIVE_MS;
use anser_proto::{Body, Role};
use std::net::SocketAddr;
use tokio::task::JoinHandle;

/// The host number of a NAT.
const NAT: u8 = 201;
/// The number of a host that takes no part, and answers nothing.
const BYSTANDER: u8 = 202;
const LARGE_BYTES: usize = 1 << 20;
/// Set in the first byte of the packets of a handshake.
const LONG_HEADER: u8 = 0x80;

fn address(number: u8, port: u16) -> SocketAddr {
    SocketAddr::new(host(number), port)
}

/// A new port for the client, and then a new host.
fn new_addresses() -> [SocketAddr; 2] {
    [address(CLIENT, 9000), address(NAT, 9000)]
}

/// Starts a put of 8 bytes. The result is the size of the value in its reply.
fn call(connection: &ClientConnection) -> JoinHandle<usize> {
    let connection = connection.clone();
    tokio::spawn(async move {
        value_of(connection.call(Role::Coordinator, put(vec![1; 8]), TIMEOUT).await.unwrap()).len()
    })
}

fn enlarge_next_reply(node: &Process) {
    let reply = Body::ClientReply(reply_with(vec![7; LARGE_BYTES].into()));
    node.sink.inspect(|events| events.next_reply = Some(reply));
}

fn bytes_of(sim: &Simulation, is_counted: impl Fn(&SentDatagram) -> bool) -> usize {
    sim.wire.datagrams().into_iter().filter(is_counted).map(|datagram| datagram.bytes).sum()
}

#[test]
fn busy_client_survives_any_number_of_new_addresses() {
    for faults in [Faults::NONE, Faults::LOSSY] {
        simulate(1, faults, async |sim| {
            let node = sim.start(1, 1);
            let (_client, connection) = sim.connect(&node).await;
            for (port, number) in (9000..9100).zip([CLIENT, CLIENT, NAT].into_iter().cycle()) {
                advance(ms(1000)).await;
                sim.wire.translate(address(CLIENT, PORT), address(number, port));
                call(&connection).await.unwrap();
            }
            assert_eq!(node.taken().len(), 100);
        });
    }
}

#[test]
fn idle_client_survives_a_new_address() {
    simulate(2, Faults::NONE, async |sim| {
        let node = sim.start(1, 1);
        let (_client, connection) = sim.connect(&node).await;
        advance(ms(10_000)).await;
        for public in new_addresses() {
            sim.wire.translate(address(CLIENT, PORT), public);
            advance(ms(60_000)).await;
        }
        call(&connection).await.unwrap();
    });
}

#[test]
fn waiting_client_gets_its_reply_after_the_next_keep_alive() {
    simulate(3, Faults::NONE, async |sim| {
        let node = sim.start_with(1, Settings { mute: true, ..Settings::new(credentials(Kind::Node, 1)) });
        let (_client, connection) = sim.connect(&node).await;
        for public in new_addresses() {
            // Path MTU discovery ends meanwhile. Its probes would announce the new address.
            advance(ms(30_000)).await;
            let waiting = call(&connection);
            advance(ms(500)).await;
            sim.wire.translate(address(CLIENT, PORT), public);
            let moved = sim.now();
            node.handle.send(vec![node.sink.inspect(|events| events.withheld.take()).unwrap()]);
            waiting.await.unwrap();
            assert!(sim.now() - moved <= ms(CLIENT_KEEP_ALIVE_MS), "{:?}", sim.now() - moved);
        }
    });
}

#[test]
fn large_reply_continues_at_a_new_address() {
    for public in new_addresses() {
        simulate(4, Faults::NONE, async |sim| {
            sim.wire.throttle(LARGE_BYTES);
            let node = sim.start(1, 1);
            let (_client, connection) = sim.connect(&node).await;
            enlarge_next_reply(&node);
            let large = call(&connection);
            advance(ms(500)).await;
            sim.wire.translate(address(CLIENT, PORT), public);
            assert_eq!(large.await.unwrap(), LARGE_BYTES);
            assert!(bytes_of(&sim, |datagram| datagram.to == public) > LARGE_BYTES / 2);
        });
    }
}

#[test]
fn forged_source_gets_no_large_reply_and_does_not_keep_the_connection() {
    /// Each attempt to validate the address may exceed the limit by a datagram and an MTU probe.
    const EXCESS_BYTES_MAX: usize = 16_000;
    // On the client's own host, the new path inherits the congestion window.
    for forged in [address(BYSTANDER, PORT), address(CLIENT, 9000)] {
        simulate(5, Faults::NONE, async |sim| {
            let node = sim.start(1, 1);
            let (_client, connection) = sim.connect(&node).await;
            enlarge_next_reply(&node);
            call(&connection).await.unwrap();
            advance(ms(1000)).await;

            sim.wire.forge(move |from, _| if from.ip() == host(CLIENT) { forged } else { from });
            enlarge_next_reply(&node);
            let large = call(&connection);
            advance(ms(1200)).await;
            sim.wire.heal();
            call(&connection).await.unwrap();
            assert_eq!(large.await.unwrap(), LARGE_BYTES);

            let received = bytes_of(&sim, |datagram| datagram.from == forged);
            let sent = bytes_of(&sim, |datagram| datagram.to == forged);
            assert!((1..=3 * received + EXCESS_BYTES_MAX).contains(&sent), "{sent} for {received}");
        });
    }
}

#[test]
fn ever_new_forged_sources_share_one_budget_and_close_no_connection() {
    // The limits that node/docs/internals/certificates.md states.
    const BYTES_PER_SECOND: usize = 64 * 1024;
    const BYTES_PER_CONNECTION: usize = 4800;
    for target in [BYSTANDER, CLIENT] {
        simulate(6, Faults::NONE, async |sim| {
            let node = sim.start(1, 1);
            let (client, _first) = sim.connect(&node).await;
            let mut connections = Vec::new();
            for _ in 0..8 {
                connections.push(client.connect(node.address(), TIMEOUT).await.unwrap());
            }
            advance(ms(1000)).await;
            // A few packets keep their source, so that the client gets acknowledgements and goes on sending.
            let mut ports = (0..11).cycle();
            sim.wire.forge(move |from, _| {
                if from.ip() != host(CLIENT) {
                    return from;
                }
                match ports.next().unwrap() {
                    0 => from,
                    port => address(target, port),
                }
            });
            let started = sim.now();
            for connection in connections.iter().cycle().take(1000) {
                let _outcome = connection.call(Role::Coordinator, put(vec![1; 8]), ms(2)).await;
            }
            let seconds = (sim.now() - started).as_secs() as usize + 1;
            let sent_max = seconds * BYTES_PER_SECOND + (connections.len() + 1) * BYTES_PER_CONNECTION;
            let sent = bytes_of(&sim, |datagram| datagram.to.port() < PORT);
            assert!((BYTES_PER_SECOND..=sent_max).contains(&sent), "{sent} in {seconds} s");

            sim.wire.heal();
            for connection in &connections {
                call(connection).await.unwrap();
            }
        });
    }
}

#[test]
fn all_connections_behind_a_restarted_nat_move_at_once() {
    simulate(9, Faults::NONE, async |sim| {
        let node = sim.start(1, 1);
        let (client, first) = sim.connect(&node).await;
        // Their challenges exceed the endpoint's budget.
        let mut connections = vec![first];
        for _ in 0..80 {
            connections.push(client.connect(node.address(), TIMEOUT).await.unwrap());
        }
        // Without refunds, the allowances would not last for these moves.
        for port in 9000..9008 {
            advance(ms(2000)).await;
            sim.wire.translate(address(CLIENT, PORT), address(CLIENT, port));
            let moved = sim.now();
            let calls: Vec<_> = connections.iter().map(call).collect();
            for reply in calls {
                reply.await.unwrap();
            }
            assert!(sim.now() - moved < ms(900), "waited for the next budget: {:?}", sim.now() - moved);
        }
    });
}

#[test]
fn dialling_node_survives_a_new_address() {
    simulate(7, Faults::NONE, async |sim| {
        // The node with the lower ID dials both the control and the data connection.
        let mut nodes = [sim.start(1, 1), sim.start(2, 1)];
        nodes.sort_by_key(|node| node.id);
        let [dialler, acceptor] = nodes;
        dialler.connect_to(&acceptor).await;
        advance(ms(1000)).await;
        sim.wire.translate(dialler.address(), address(NAT, 9000));
        advance(ms(10_000)).await;
        acceptor.round_trips(dialler.id, 1).await;
        assert!(acceptor.sink.inspect(|events| events.down.is_empty()));
    });
}

#[test]
fn forged_source_never_becomes_the_address_of_a_peer() {
    simulate(8, Faults::NONE, async |sim| {
        let dialler = sim.start(1, 1);
        let acceptor = sim.start(2, 1);
        // The hello is among the packets that follow the handshake.
        sim.wire.forge(|from, content| {
            let is_forged = from.ip() == host(1) && content[0] & LONG_HEADER == 0;
            if is_forged { address(BYSTANDER, PORT) } else { from }
        });
        dialler.add_peer(&acceptor);
        dialler.handle.send(vec![dialler.gossip(acceptor.id)]);
        acceptor.sink.until(|events| !events.peer_discovered.is_empty()).await;
        let discovered = acceptor.sink.inspect(|events| events.peer_discovered[0]);
        assert_eq!(discovered, (dialler.id, dialler.address()));
    });
}
