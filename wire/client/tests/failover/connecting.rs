//! Connecting through the builder, and past dead addresses.

use crate::nodes::{Nodes, stored};
use crate::{FULL_ROTATION, SHORT, VALUE, put};
use anser_client::keyspaces::DcName;
use anser_client::{Client, ClientBuilder, ErrorKind};
use anser_proto::client::{Failure, Outcome};
use std::fs::read;
use std::net::UdpSocket;
use std::sync::atomic::{AtomicBool, Ordering};

#[tokio::test]
async fn dead_addresses_do_not_delay_connecting() {
    let nodes = Nodes::start(1);
    let dead: Vec<_> = (0..60).map(|_| UdpSocket::bind("127.0.0.1:0").unwrap()).collect();
    let addresses = dead.iter().map(|socket| socket.local_addr().unwrap()).chain(nodes.addresses());
    let connect = ClientBuilder::from(nodes.profile("client", addresses.collect())).connect();
    // Even a delay of a tenth of a second per address would exceed the deadline.
    let client = tokio::time::timeout(SHORT, connect).await.unwrap().unwrap();
    client.keyspace("default").put("k", "v").timeout(SHORT).await.unwrap();
}

#[tokio::test]
async fn requests_avoid_a_member_that_was_dead_while_connecting() {
    let mut nodes = Nodes::start(2);
    let profile = nodes.profile("client", nodes.addresses());
    nodes.kill(0);
    let client = ClientBuilder::from(profile).timeout(SHORT).connect().await.unwrap();
    let keys = client.keyspace("default");
    for _ in 0..FULL_ROTATION {
        keys.put("k", VALUE).await.unwrap();
    }
    assert_eq!(client.counts().attempts, FULL_ROTATION as u64);
}

#[tokio::test]
async fn member_that_was_silent_while_connecting_is_tried_before_another_site() {
    let mut nodes = Nodes::start_with(3, |record| {
        let remote = record.roster.iter_mut().find(|entry| entry.name.as_str() == "n2");
        remote.unwrap().dc = DcName::new("dc2").unwrap();
    });
    nodes.script(|node, _| if node == 1 { Some(Outcome::Failed(Failure::NotReady)) } else { stored() });
    let profile = nodes.profile("client", nodes.addresses()[..2].to_vec());
    nodes.kill(0);
    let client = ClientBuilder::from(profile).timeout(SHORT).connect().await.unwrap();
    put(&client, SHORT * 6).await.unwrap();
    // The order is n1, n0, n2. A slow dial of n2 adds further attempts.
    assert!(client.counts().attempts >= 3);
}

#[tokio::test]
async fn refusal_of_the_ring_is_reported_although_the_last_retry_times_out() {
    let nodes = Nodes::start(1);
    let has_replied = AtomicBool::new(false);
    nodes.script_ring(0, move || {
        (!has_replied.swap(true, Ordering::Relaxed)).then_some(Outcome::Failed(Failure::NotReady))
    });
    let error = nodes.client("client").await.unwrap_err();
    assert!(error.to_string().contains("not serving yet, or was removed"), "{error}");
}

#[tokio::test]
async fn builder_takes_host_names_and_credentials_from_memory() {
    let nodes = Nodes::start(1);
    let connect = |cert: &str, key: &str| {
        let cert = nodes.profile(cert, vec![]);
        let key = nodes.profile(key, vec![]);
        Client::builder()
            .host(format!("localhost:{}", nodes.addresses()[0].port()))
            .tls_pem(read(cert.ca).unwrap(), read(cert.cert).unwrap(), read(key.key).unwrap())
            .connect()
    };
    let client = connect("client", "client").await.unwrap();
    client.keyspace("default").put("k", "v").timeout(SHORT).await.unwrap();
    let error = connect("client", "stranger").await.unwrap_err();
    assert!(error.kind() == ErrorKind::Config && error.to_string().contains("private key"), "{error}");
    let error = connect("stranger", "stranger").await.unwrap_err();
    assert!(error.kind() == ErrorKind::NotAllowed && !error.is_retryable(), "{error}");
}
