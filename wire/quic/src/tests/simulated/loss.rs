//! Packet loss: lanes lose nothing while the connection lasts, and datagrams are not retransmitted.

use super::network::{Delivery, Faults};
use super::{advance, credentials, ms, simulate};
use crate::tests::harness::Settings;
use crate::{Direction, InboundOrigin, Kind, Limits, Traffic};
use anser_proto::{Body, Envelope};

const GOSSIP: usize = 300;
const REQUESTS: u64 = 300;
/// Every tenth request is too large for a lane.
const LARGE_BYTES: usize = 100_000;

/// Returns how many gossip messages arrived, and checks that each request was received and answered exactly
/// once.
fn arrived(seed: u64, faults: Faults) -> usize {
    simulate(seed, faults, async |sim| {
        let b = sim.start(2, 1);
        // With heavy loss, the bulk connection can take long to come up.
        let limits = Limits { unconnected_wait_ms: 20_000, ..Limits::default() };
        let a = sim.start_with(1, Settings { limits, ..Settings::new(credentials(Kind::Node, 1)) });
        a.connect_to(&b).await;
        // Until the peer is up, gossip is queued for the control lane.
        a.sink.until(|events| !events.up.is_empty()).await;
        b.sink.inspect(|events| events.taken.clear());
        for seq in 0..REQUESTS {
            let bytes = if seq % 10 == 0 { LARGE_BYTES } else { 100 };
            a.handle.send(vec![a.request(b.id, seq, bytes), a.gossip(b.id)]);
            advance(ms(5)).await;
        }
        a.sink.until(|events| events.answers.len() >= REQUESTS as usize).await;
        advance(ms(1000)).await;
        assert_eq!(b.taken(), (0..REQUESTS).collect::<Vec<_>>(), "each once");
        a.sink.inspect(|events| {
            let fine = |(source, answer): &(InboundOrigin, Envelope)| {
                *source == InboundOrigin::Node(b.id) && matches!(answer.body, Body::Replicated(_))
            };
            assert!(events.answers.iter().all(fine) && events.answers.len() == REQUESTS as usize);
            assert!(events.down.is_empty(), "no peer was reported down");
        });
        let sent = a.handle.stats().messages(Traffic::Datagram, Direction::Sent);
        assert_eq!(sent, GOSSIP as u64, "each as one datagram");
        let lost = sim.wire.datagrams().iter().filter(|datagram| datagram.delivery == Delivery::Lost).count();
        assert_eq!(lost > 0, faults.lost > 0);
        b.sink.inspect(|events| events.gossip)
    })
}

#[test]
fn lost_gossip_is_not_retransmitted_and_lanes_lose_nothing() {
    for seed in 0..3 {
        assert_eq!(arrived(seed, Faults::NONE), GOSSIP);
        let duplicated = Faults { duplicated: 300, late: 100, ..Faults::NONE };
        assert_eq!(arrived(seed, duplicated), GOSSIP, "no message is delivered twice");
        let arrived = arrived(seed, Faults { lost: 100, ..Faults::LOSSY });
        assert!((GOSSIP * 80 / 100..GOSSIP * 97 / 100).contains(&arrived), "{seed}: {arrived}");
    }
}
