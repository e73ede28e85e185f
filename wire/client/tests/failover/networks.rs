//! The choice of the data centre, port mappings, slow paths, replaced credentials and ended runtimes.
//!
//! I-241: with `discover = false`, a client dials only listed addresses.
//!
//! I-242: a running client adopts a certificate only after a node has accepted it.

use crate::nodes::Nodes;
use crate::{FULL_ROTATION, SHORT, counter, put, until};
use anser_client::keyspaces::DcName;
use anser_client::{Client, ClientBuilder, ClientEvent, ClientEvents, ErrorKind, RingError};
use anser_model::NodeId;
use anser_model::ring::Record;
use anser_proto::client::{ClientRequest, Outcome};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::watch;

fn builder(nodes: &Nodes, addresses: &[SocketAddr]) -> ClientBuilder {
    nodes.profile("client", addresses.to_vec()).into()
}

async fn next(events: &mut ClientEvents) -> ClientEvent {
    tokio::time::timeout(SHORT * 6, events.recv()).await.unwrap().unwrap()
}

/// The further events of a client that is connected to one node.
async fn changes(client: &Client) -> ClientEvents {
    let mut events = client.events();
    assert!(matches!(next(&mut events).await, ClientEvent::Connected { .. }));
    events
}

/// Maps a new port to `node`, for one client. Each packet is delayed by `delay`.
async fn map_port(node: SocketAddr, delay: Duration) -> SocketAddr {
    balance(watch::channel(node).1, delay).await
}

/// Like [`map_port`], to a node that can change.
async fn balance(node: watch::Receiver<SocketAddr>, delay: Duration) -> SocketAddr {
    let socket = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut client = None;
        let mut buffer = vec![0; 1 << 16];
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let client = *client.get_or_insert(from);
            let to = if from == client { *node.borrow() } else { client };
            let packet = buffer[..length].to_vec();
            let socket = Arc::clone(&socket);
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let _sent = socket.send_to(&packet, to).await;
            });
        }
    });
    address
}

/// Makes the first node advertise the address of the returned socket, which never replies.
fn hide_first_node(nodes: &Nodes) -> std::net::UdpSocket {
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut ring = nodes.ring();
    ring.addresses[0].1 = silent.local_addr().unwrap();
    nodes.script_ring(0, move || Some(Outcome::Ring(ring.clone())));
    silent
}

#[tokio::test]
async fn local_dc_overrides_the_first_address_and_must_exist() {
    let nodes = Nodes::start_with(2, |record| {
        let remote = record.roster.iter_mut().find(|entry| entry.name.as_str() == "n1");
        remote.unwrap().dc = DcName::new("dc2").unwrap();
    });
    let client = builder(&nodes, &nodes.addresses()).local_dc("dc2").connect().await.unwrap();
    put(&client, SHORT).await.unwrap();
    assert!(nodes.writes().iter().any(|(node, _)| *node == 1));

    let error = builder(&nodes, &nodes.addresses()).local_dc("dc3").connect().await.unwrap_err();
    assert!(error.kind() == ErrorKind::Config && error.to_string().contains("dc1, dc2"), "{error}");
}

#[tokio::test]
async fn application_can_restart_after_its_data_centre_was_removed() {
    let nodes = Nodes::start_with(1, |record| record.removed.push(NodeId([9; 16])));
    let builder = builder(&nodes, &nodes.addresses()).local_dc("lost");
    let client = builder.clone().connect().await.unwrap();
    put(&client, SHORT).await.unwrap();
    assert_eq!(builder.site_failover(false).connect().await.unwrap_err().kind(), ErrorKind::Config);
}

/// Waits for the warning about the client's data centre, and returns its text.
async fn unknown_data_centre(events: &mut ClientEvents) -> String {
    loop {
        let event = next(events).await;
        if matches!(event, ClientEvent::UnknownDataCentre { .. }) {
            return event.to_string();
        }
    }
}

#[tokio::test]
async fn misspelt_local_dc_causes_a_warning_after_a_removal() {
    let nodes = Nodes::start_with(1, |record| record.removed.push(NodeId([9; 16])));
    let client = builder(&nodes, &nodes.addresses()).local_dc("cd1").connect().await.unwrap();
    let warning = unknown_data_centre(&mut client.events()).await;
    assert!(warning.contains("no data centre cd1") && warning.ends_with("one of: dc1"), "{warning}");
}

#[tokio::test]
async fn running_client_warns_when_its_data_centre_disappears() {
    let nodes = Nodes::start(1);
    let client = builder(&nodes, &nodes.addresses()).local_dc("dc1").connect().await.unwrap();
    let mut events = changes(&client).await;
    let mut ring = nodes.ring();
    let mut record = Record::decode(&ring.record).unwrap();
    record.roster[0].dc = DcName::new("dc2").unwrap();
    ring.record = record.encode();
    nodes.script_ring(0, move || Some(Outcome::Ring(ring.clone())));
    // Only a client that is in use refreshes its ring.
    put(&client, SHORT).await.unwrap();
    let warning = unknown_data_centre(&mut events).await;
    assert!(warning.contains("no data centre dc1") && warning.ends_with("one of: dc2"), "{warning}");
}

#[tokio::test]
async fn client_without_discovery_dials_only_listed_addresses() {
    let nodes = Nodes::start(3);
    let mapped = map_port(nodes.addresses()[0], Duration::ZERO).await;
    let client = builder(&nodes, &[mapped]).discover(false).connect().await.unwrap();
    for _ in 0..FULL_ROTATION {
        put(&client, SHORT).await.unwrap();
    }
    assert!(nodes.sessions(1).is_empty() && nodes.sessions(2).is_empty());
}

#[tokio::test]
async fn client_without_discovery_follows_a_load_balancer_to_another_node() {
    let nodes = Nodes::start(2);
    let target = watch::Sender::new(nodes.addresses()[0]);
    let balancer = balance(target.subscribe(), Duration::ZERO).await;
    let client = builder(&nodes, &[balancer]).discover(false).connect().await.unwrap();
    let mut events = changes(&client).await;
    nodes.retire_sessions(0);
    assert!(matches!(next(&mut events).await, ClientEvent::Disconnected { .. }));
    target.send_replace(nodes.addresses()[1]);
    // A request keeps its candidates, so those before the next refresh of the view may fail.
    let recovered = async {
        while put(&client, SHORT / 10).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(SHORT * 6, recovered).await.unwrap();
    assert!(matches!(nodes.writes().as_slice(), [(1, _), ..]));
}

#[tokio::test]
async fn idle_client_reports_a_lost_connection_and_redials_the_listed_address() {
    let nodes = Nodes::start(1);
    let _advertised = hide_first_node(&nodes);
    let client = nodes.client("client").await.unwrap();
    let mut events = changes(&client).await;
    nodes.retire_sessions(0);
    assert!(matches!(next(&mut events).await, ClientEvent::Disconnected { node, .. } if node == "n0"));
    put(&client, SHORT).await.unwrap();
    let listed = nodes.addresses()[0];
    assert!(matches!(next(&mut events).await, ClientEvent::Connected { address, .. } if address == listed));
}

#[tokio::test]
async fn timeouts_allow_for_a_slow_path() {
    let nodes = Nodes::start(1);
    nodes.script_others(|request| {
        matches!(request, ClientRequest::DescribeKeyspaces).then(|| Outcome::Keyspaces(Vec::new()))
    });
    let mapped = map_port(nodes.addresses()[0], Duration::from_millis(550)).await;
    let client = builder(&nodes, &[mapped]).discover(false).timeout(SHORT * 6).connect().await.unwrap();
    put(&client, SHORT * 6).await.unwrap();
    assert_eq!(client.counts().attempts, 1);

    // A call with a fixed timeout has time for a dial.
    let mut events = changes(&client).await;
    nodes.retire_sessions(0);
    assert!(matches!(next(&mut events).await, ClientEvent::Disconnected { .. }));
    client.keyspaces().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn silent_port_gets_the_whole_timeout_and_its_error_names_udp() {
    let nodes = Nodes::start(1);
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for (timeout_s, expected_s) in [(1, 2), (30, 30)] {
        let started = tokio::time::Instant::now();
        let builder = builder(&nodes, &[silent.local_addr().unwrap()]);
        let error = builder.timeout(Duration::from_secs(timeout_s)).connect().await.unwrap_err();
        assert_eq!(started.elapsed().as_secs(), expected_s);
        assert!(error.to_string().contains("UDP"), "{error}");
    }
}

#[tokio::test]
async fn late_handshake_does_not_extend_a_long_timeout() {
    let nodes = Nodes::start(1);
    let mapped = map_port(nodes.addresses()[0], Duration::from_millis(1600)).await;
    // The dial's two round trips exceed the timeout, so the client never asks for the ring.
    let (requests, count_request) = counter();
    nodes.script_ring(0, move || {
        count_request();
        None
    });
    builder(&nodes, &[mapped]).timeout(Duration::from_secs(6)).connect().await.unwrap_err();
    assert_eq!(requests.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn only_an_accepted_certificate_replaces_the_working_one() {
    let nodes = Nodes::start(1);
    let client = nodes.client("client").await.unwrap();
    let own = nodes.profile("client", Vec::new());
    let install = |name: &str| {
        let other = nodes.profile(name, Vec::new());
        std::fs::copy(other.cert, &own.cert).unwrap();
        std::fs::copy(other.key, &own.key).unwrap();
    };

    install("stranger");
    until(|| nodes.rejections(0) > 0).await;
    let mut events = changes(&client).await;
    nodes.retire_sessions(0);
    assert!(matches!(next(&mut events).await, ClientEvent::Disconnected { .. }));
    put(&client, SHORT).await.unwrap();

    let mut events = changes(&client).await;
    install("operator");
    assert!(matches!(next(&mut events).await, ClientEvent::CredentialsReloaded));
    until(|| nodes.sessions(0) == ["operator"]).await;
    put(&client, SHORT).await.unwrap();
}

#[test]
fn client_that_outlives_its_runtime_says_so() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let client = runtime().block_on(async {
        let nodes = Nodes::start(1);
        nodes.client("client").await.unwrap()
    });
    runtime().block_on(async {
        let keys = client.keyspace("default");
        for error in [keys.put("k", "v").await.unwrap_err(), keys.get("k").await.unwrap_err()] {
            assert!(error.to_string().contains("Tokio runtime"), "{error}");
            assert!(!error.is_retryable() && !error.is_unknown());
        }
        assert_eq!(client.keyspaces().await.unwrap_err(), RingError::RuntimeEnded);
    });
}
