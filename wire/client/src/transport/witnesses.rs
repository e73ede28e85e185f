//! Passes a sample of one node's clock to the client's clock, with those of other nodes if it needs them.
//!
//! Every request for the ring yields a sample, so a client whose clock agrees sends no further request.

use crate::transport::attempt;
use crate::transport::clock::sample_of;
use crate::transport::peer::Peer;
use crate::transport::routing::route;
use crate::transport::shared::ClientCore;
use anser_model::NodeId;
use anser_proto::client::ClientRequest;
use anser_proto::drivers::client_clock::{ClockSample, WITNESSES};
use anser_proto::drivers::retry::Attempt;
use anser_proto::{Body, Role};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a request to a witness.
const WITNESS_TIMEOUT: Duration = Duration::from_millis(800);

/// Updates the clock from a sample of `node`.
pub(crate) async fn check_clock(shared: &ClientCore, node: NodeId, sample: ClockSample) {
    let mut samples = vec![sample];
    if shared.clock.needs_witnesses(sample) {
        let peers = route::any_order(&shared.view(), &mut shared.random());
        let witnesses = peers.iter().filter(|peer| peer.node != node).take(WITNESSES);
        let requests: Vec<_> = witnesses.map(|peer| take_sample(shared, peer)).collect();
        let has_witnesses = !requests.is_empty();
        samples.extend(join_all(requests).await.into_iter().flatten());
        if has_witnesses && samples.len() == 1 {
            return shared.clock.adopt_unwitnessed(sample);
        }
    }
    shared.clock.adopt(&samples);
}

/// Updates the clock from a new sample. Returns whether a node has answered.
pub(crate) async fn sample_now(shared: &ClientCore) -> bool {
    let peers = route::any_order(&shared.view(), &mut shared.random());
    for peer in peers.iter().take(1 + WITNESSES) {
        if let Some(sample) = take_sample(shared, peer).await {
            check_clock(shared, peer.node, sample).await;
            return true;
        }
    }
    false
}

async fn take_sample(shared: &ClientCore, peer: &Arc<Peer>) -> Option<ClockSample> {
    // A handshake within the round trip would make the sample less precise.
    peer.version(&shared.endpoint).await?;
    // The cheapest request that a node answers.
    let request = Body::Client(ClientRequest::DescribeModes);
    let sent_ms = shared.clock.local_ms();
    let reply = peer.call(&shared.endpoint, Role::Membership, request, WITNESS_TIMEOUT).await;
    match attempt::classify(reply) {
        (Attempt::Done(_), reported) => sample_of(sent_ms, reported, shared.clock.local_ms()),
        _ => None,
    }
}
