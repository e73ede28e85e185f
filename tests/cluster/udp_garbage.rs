//! Nodes ignore garbage on their UDP ports: random bytes, and truncated or modified QUIC packets.

use anser_client::{Client, Profile};
use anser_testkit::ledger::{Load, Plan, scatter};
use anser_testkit::{SOON, TestCluster, block_on, descriptors, threads, wait_for};
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

/// Total number of datagrams.
const DATAGRAMS: u64 = 20_000;
/// Longest datagram of random bytes.
const BYTES_MAX: u64 = 1500;
/// Pausing after each burst lets the nodes' own traffic through, as on a real network.
const BURST: u64 = 50;

/// Captures a client's first datagrams, as real packets to modify.
fn first_flight(profile: Profile) -> Vec<Vec<u8>> {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let profile = Profile { addresses: vec![socket.local_addr().unwrap()], ..profile };
    let dialling = std::thread::spawn(|| {
        // The connection is expected to fail; only the packets matter.
        let connect = async { tokio::time::timeout(Duration::from_secs(2), Client::connect(profile)).await };
        let _ = block_on(connect).map(drop);
    });
    let mut packets = Vec::new();
    for _ in 0..2 {
        let mut bytes = [0; 2048];
        let length = socket.recv(&mut bytes).unwrap();
        packets.push(bytes[..length].to_vec());
    }
    dialling.join().unwrap();
    packets
}

/// Datagram number `i`: one of five kinds.
fn datagram(i: u64, real: &[Vec<u8>]) -> Vec<u8> {
    let random = |salt: u64| scatter(i.wrapping_mul(31).wrapping_add(salt));
    let noise = |length: u64| (0..length).map(|n| scatter(random(n)).to_le_bytes()[0]).collect::<Vec<u8>>();
    let place = |length: usize| usize::try_from(random(1)).unwrap() % length;
    let mut packet = real[usize::try_from(random(2)).unwrap() % real.len()].clone();
    match i % 5 {
        0 => noise(random(0) % BYTES_MAX),
        // A long header with an arbitrary version and a connection ID, then noise.
        1 => {
            let mut bytes = noise(1200 + random(0) % 200);
            bytes[0] = 0xc0 | (bytes[0] & 0x3f);
            bytes[1..6].copy_from_slice(&[0, 0, 0, (random(3) % 3).to_le_bytes()[0], 8]);
            bytes
        }
        // A short header for an unknown connection.
        2 => {
            let mut bytes = noise(21 + random(0) % 100);
            bytes[0] = 0x40 | (bytes[0] & 0x3f);
            bytes
        }
        // A truncated real packet.
        3 => {
            packet.truncate(place(packet.len()));
            packet
        }
        // A real packet with flipped bits.
        _ => {
            for salt in 4..4 + random(0) % 8 {
                let at = usize::try_from(random(salt)).unwrap() % packet.len();
                packet[at] ^= 1 << (random(salt + 100) % 8);
            }
            packet
        }
    }
}

fn counts(cluster: &TestCluster) -> Vec<(usize, usize)> {
    let of = |pid| (descriptors(pid), threads(pid));
    cluster.nodes.iter().map(|node| of(node.pid())).collect()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn garbage_on_the_udp_ports_changes_nothing() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    let real = first_flight(cluster.profile());
    let quic = cluster.nodes.iter().map(|node| node.quic);
    let bulk = cluster.nodes.iter().map(|node| SocketAddr::new(node.quic.ip(), node.quic.port() + 1));
    let ports: Vec<SocketAddr> = quic.chain(bulk).collect();
    let load = Load::start(cluster.profile(), "meanwhile", Plan::default());
    load.await_writes(100);
    let before = counts(&cluster);
    let pids = cluster.pids();

    // Use many source ports: abandoned handshakes must not leak resources either.
    let mut socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    for i in 0..DATAGRAMS {
        if i % BURST == 0 {
            socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            std::thread::park_timeout(Duration::from_millis(2));
        }
        let to = ports[usize::try_from(i).unwrap() % ports.len()];
        // Send errors do not matter; only the nodes are under test.
        let _ = socket.send_to(&datagram(i, &real), to);
    }
    load.await_writes(100);

    let ledger = load.end();
    ledger.assert_no_errors();
    cluster.assert_holds(&ledger, None);
    cluster.wait_healthy();
    assert_eq!(pids, cluster.pids());
    // By now both the load's clients and the checking client have disconnected.
    wait_for("descriptors and threads are as before", SOON, || counts(&cluster) == before);
}
