//! Two nodes of a large cluster: idle connections cost little, and failures are still noticed soon.

use super::network::{Delivery, Faults};
use super::{Process, Simulation, advance, credentials, host, ms, simulate, until_answered};
use crate::Kind;
use crate::tests::harness::Settings;
use anser_model::NodeId;
use anser_proto::keep_alive::keep_alive_ms;
use std::net::SocketAddr;

/// The size of a keep-alive or acknowledgement with UDP and IP headers, as `cargo scale` counts it.
const PACKET_BYTES: u64 = 67;
const HEADER_BYTES: usize = 28;

/// Gives a node further peers, to which it never sends.
fn add_peers(process: &Process, peers: u16) {
    for peer in 1..peers {
        let node = NodeId(u128::from(peer).to_be_bytes());
        process.handle.set_address(node, SocketAddr::new(host(99), peer));
    }
}

async fn connected_pair(sim: &Simulation, peers: u16) -> (Process, Process) {
    let (a, b) = sim.start_pair();
    add_peers(&a, peers);
    add_peers(&b, peers);
    a.round_trips(b.id, 1).await;
    advance(ms(10_000)).await;
    (a, b)
}

#[test]
fn idle_connections_stay_open_at_the_cost_that_the_scale_table_assumes() {
    // The longer run includes the time at which quinn would repeat path MTU discovery by default.
    for (peers, idle_ms) in [(9, 20_000), (40, 660_000), (999, 100_000)] {
        simulate(1, Faults::NONE, async |sim| {
            let (a, b) = connected_pair(&sim, peers).await;
            let before = sim.wire.datagrams().len();
            advance(ms(idle_ms)).await;
            let datagrams = sim.wire.datagrams().split_off(before);
            assert!(datagrams.iter().all(|one| one.delivery == Delivery::Arrives), "{peers} peers");
            let bytes: usize = datagrams.iter().map(|one| one.bytes + HEADER_BYTES).sum();
            // On each of two connections, a keep-alive and its acknowledgement.
            let assumed = 4 * PACKET_BYTES * idle_ms / keep_alive_ms(peers.into());
            assert!((assumed / 2..=assumed).contains(&(bytes as u64)), "{peers} peers: {bytes} of {assumed}");
            assert!([a, b].iter().all(|node| node.sink.inspect(|events| events.down.is_empty())));
        });
    }
}

#[test]
fn silent_peer_is_down_soon_after_a_request_and_up_soon_after_healing() {
    simulate(2, Faults::NONE, async |sim| {
        let (a, b) = connected_pair(&sim, 500).await;
        sim.partition(&a, &b);
        a.handle.send(vec![a.request(b.id, 50, 10), a.gossip(b.id)]);
        advance(ms(2900)).await;
        assert_eq!(a.sink.inspect(|events| events.down.len()), 0);
        advance(ms(1200)).await;
        assert_eq!(a.sink.inspect(|events| events.down.len()), 1);
        sim.wire.heal();
        assert!(until_answered(&a, &b, 100).await <= ms(250));
    });
}

#[test]
fn first_request_to_a_restarted_peer_is_not_lost() {
    // Only the node with the lower ID dials the data connection in advance.
    for is_swapped in [false, true] {
        simulate(3, Faults::NONE, async |sim| {
            let (a, b) = connected_pair(&sim, 500).await;
            let (a, b) = if is_swapped { (b, a) } else { (a, b) };
            let number = b.number;
            b.kill();
            let b = sim.start(number, 2);
            b.add_peer(&a);
            b.handle.send(vec![b.gossip(a.id)]);
            advance(ms(1000)).await;
            a.handle.send(vec![a.request(b.id, 7, 10)]);
            advance(ms(250)).await;
            assert_eq!(b.taken(), [7]);
        });
    }
}

#[test]
fn duplicate_of_an_idle_peer_is_refused() {
    simulate(4, Faults::NONE, async |sim| {
        let (a, _b) = connected_pair(&sim, 500).await;
        let duplicate = sim.start_with(3, Settings { boot: 2, ..Settings::new(credentials(Kind::Node, 2)) });
        duplicate.add_peer(&a);
        duplicate.handle.send(vec![duplicate.gossip(a.id)]);
        advance(ms(1000)).await;
        assert!(duplicate.handle.fenced().is_some());
    });
}
