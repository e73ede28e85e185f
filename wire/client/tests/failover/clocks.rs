//! The correction of the client's clock, with slow replies and wrong nodes.

use crate::nodes::{Nodes, stored, system_ms};
use crate::{SHORT, counter, put};
use anser_client::Client;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use std::time::{Duration, Instant};

const HOUR_MS: i64 = 3_600_000;
/// The delay of a slow reply. The request for the ring times out after two seconds.
const DELAY: Duration = Duration::from_millis(400);

/// Starts nodes whose clocks are ahead of this machine's by the given amounts.
fn start(ahead_ms: &[i64]) -> Nodes {
    let nodes = Nodes::start(ahead_ms.len());
    nodes.script_others(|request| {
        matches!(request, ClientRequest::DescribeModes).then(|| Outcome::Modes(Vec::new()))
    });
    for (at, ahead_ms) in ahead_ms.iter().enumerate() {
        nodes.set_clock(at, *ahead_ms);
    }
    nodes
}

/// Whether the client's time is this machine's, to the millisecond.
fn is_uncorrected(client: &Client) -> bool {
    let before_ms = system_ms();
    let time_ms = client.cluster_time_ms();
    (before_ms..=system_ms()).contains(&time_ms)
}

/// The client's correction, rounded to hours.
fn correction_hours(client: &Client) -> i64 {
    let ahead_ms = client.cluster_time_ms().cast_signed() - system_ms().cast_signed();
    (ahead_ms + HOUR_MS / 2).div_euclid(HOUR_MS)
}

/// Uses the client until its clock is uncorrected.
async fn use_until_uncorrected(client: &Client) {
    let started = Instant::now();
    while !is_uncorrected(client) {
        assert!(started.elapsed() < SHORT * 12, "the correction has stayed");
        put(client, SHORT).await.unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn slow_first_reply_does_not_backdate_later_writes() {
    let nodes = start(&[0]);
    let ring = nodes.ring();
    nodes.script_ring(0, move || {
        std::thread::sleep(DELAY);
        Some(Outcome::Ring(ring.clone()))
    });
    let client = nodes.client("client").await.unwrap();
    assert!(is_uncorrected(&client));
    let began_ms = system_ms();
    put(&client, SHORT).await.unwrap();
    assert!(nodes.writes()[0].1.issued.ms() >= began_ms);
}

#[tokio::test]
async fn rejection_by_a_wrong_node_does_not_backdate_writes_for_good() {
    let nodes = start(&[0; 3]);
    let (_counter, next_write) = counter();
    nodes.script(move |_, put| match next_write() {
        0 => Some(Outcome::Failed(Failure::BadClock { node_ms: put.issued.ms() - 5000 })),
        _ => stored(),
    });
    let client = nodes.client("client").await.unwrap();
    put(&client, SHORT).await.unwrap();
    use_until_uncorrected(&client).await;
}

#[tokio::test]
async fn wrong_clock_is_corrected_before_the_first_write() {
    for hours in [-1, 1] {
        let nodes = start(&[hours * HOUR_MS; 3]);
        let client = nodes.client("client").await.unwrap();
        assert_eq!(correction_hours(&client), hours);
    }
}

#[tokio::test]
async fn client_keeps_sampling_and_drops_an_outdated_correction() {
    let nodes = start(&[-HOUR_MS]);
    let client = nodes.client("client").await.unwrap();
    assert_eq!(correction_hours(&client), -1);
    nodes.set_clock(0, 0);
    use_until_uncorrected(&client).await;
}

#[tokio::test]
async fn other_nodes_outvote_a_wrong_bootstrap_node() {
    let nodes = start(&[-HOUR_MS, 0, 0]);
    // Only the wrong node returns the ring, so the first sample comes from it.
    for at in 1..3 {
        nodes.script_ring(at, || Some(Outcome::Failed(Failure::NotReady)));
    }
    // On a busy machine, the dials of the witnesses may outlast the client's patience.
    let started = Instant::now();
    while !is_uncorrected(&nodes.client("client").await.unwrap()) {
        assert!(started.elapsed() < SHORT * 6, "every client has adopted the wrong clock");
    }
}

#[tokio::test]
async fn overload_does_not_prolong_an_unconfirmed_correction() {
    let nodes = start(&[-HOUR_MS]);
    nodes.script(|_, _| Some(Outcome::Failed(Failure::Overloaded)));
    let client = nodes.client("client").await.unwrap();
    put(&client, DELAY).await.unwrap_err();
    assert_eq!(correction_hours(&client), -1);
    nodes.set_clock(0, 0);
    let started = Instant::now();
    while !is_uncorrected(&client) {
        assert!(started.elapsed() < SHORT * 6, "the correction has stayed");
        put(&client, SHORT).await.unwrap_err();
    }
}
