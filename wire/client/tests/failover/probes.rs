//! The probes of a node that has timed out must not prolong its overload.

use crate::nodes::{Nodes, stored};
use crate::{SHORT, connected, counter, put, until};
use anser_client::Client;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The least duration of the throttling after a refusal.
const THROTTLING: Duration = Duration::from_secs(4);
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

fn count_unanswered_probes(nodes: &Nodes) -> Arc<AtomicUsize> {
    let (probes, next_probe) = counter();
    nodes.script_others(move |request| {
        if matches!(request, ClientRequest::DescribeModes) {
            next_probe();
        }
        None
    });
    probes
}

#[tokio::test]
async fn silent_node_has_one_probe_in_flight_until_that_times_out() {
    let (nodes, client) = connected(1).await;
    nodes.script(|_, _| None);
    let probes = count_unanswered_probes(&nodes);

    let started = Instant::now();
    while probes.load(Ordering::Relaxed) < 2 {
        assert!(started.elapsed() < SHORT * 6, "the probe was not repeated");
        put(&client, Duration::from_millis(500)).await.unwrap_err();
    }
    assert!(started.elapsed() >= PROBE_TIMEOUT, "the node was probed twice within {:?}", started.elapsed());
}

#[tokio::test]
async fn overloaded_node_that_times_out_is_probed_only_after_the_throttling() {
    let (nodes, client) = connected(1).await;
    let (_writes, next_write) = counter();
    nodes.script(move |_, _| match next_write() {
        0 => Some(Outcome::Failed(Failure::Overloaded)),
        1 => stored(),
        _ => None,
    });
    let probes = count_unanswered_probes(&nodes);

    let started = Instant::now();
    put(&client, SHORT).await.unwrap();
    put(&client, THROTTLING / 2).await.unwrap_err();
    until(|| probes.load(Ordering::Relaxed) > 0).await;
    assert!(started.elapsed() >= THROTTLING, "the node was probed within {:?}", started.elapsed());
}

/// The connection ID of a packet with a long header. Each dial chooses a new one.
fn dial_id(packet: &[u8]) -> Option<Vec<u8>> {
    const LONG_HEADER: u8 = 0x80;
    const ID_LENGTH_AT: usize = 5;
    (packet[0] & LONG_HEADER != 0).then(|| packet[ID_LENGTH_AT + 1..][..packet[ID_LENGTH_AT].into()].to_vec())
}

#[tokio::test]
async fn node_that_completes_no_handshake_is_dialled_ever_more_rarely() {
    let nodes = Nodes::start(2);
    let silent = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let reachable = nodes.addresses()[0];
    let mut ring = nodes.ring();
    for (_, address) in ring.addresses.iter_mut().filter(|(_, address)| *address != reachable) {
        *address = silent.local_addr().unwrap();
    }
    nodes.script_ring(0, move || Some(Outcome::Ring(ring.clone())));
    nodes.script(|_, _| None);
    let client = Client::connect(nodes.profile("client", vec![reachable])).await.unwrap();
    put(&client, Duration::from_secs(2)).await.unwrap_err();

    tokio::time::pause();
    let mut dials = HashSet::new();
    let mut packet = [0; 2048];
    let listen = async {
        while let Ok(length) = silent.recv(&mut packet).await {
            dials.extend(dial_id(&packet[..length]));
        }
    };
    tokio::time::timeout(Duration::from_secs(300), listen).await.unwrap_err();
    assert!((30..150).contains(&dials.len()), "{} dials in five minutes", dials.len());
}
