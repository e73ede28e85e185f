//! Network partitions: idle timeouts detect them, and both sides reconnect afterwards.

use super::network::Faults;
use super::{advance, host, ms, simulate, until_answered};
use crate::tests::harness::{TIMEOUT, put};
use anser_proto::Role;
use std::time::Duration;

/// The range in which the 3 s idle timeout between nodes fires. It counts from the last packet received, or
/// from the first packet sent after that, which may be a keep-alive up to 500 ms later.
const IDLE_TIMEOUT: (Duration, Duration) = (ms(2400), ms(3600));
/// The 9 s idle timeout of a client, which counts from its request.
const CLIENT_IDLE_TIMEOUT: (Duration, Duration) = (ms(8900), ms(9100));
/// The longest backoff is 2 s, and a dial in progress may have sent its last packet 1.5 s ago.
const RECONNECTED_WITHIN: Duration = ms(3600);

#[test]
fn partitioned_peer_is_down_after_the_idle_timeout_and_up_soon_after_healing() {
    let mut longest = Duration::ZERO;
    for seed in 0..8 {
        simulate(seed, Faults::NONE, async |sim| {
            let (a, b) = sim.start_pair();
            a.round_trips(b.id, 20).await;
            advance(ms(1000 + seed * 37)).await;
            // Odd seeds cut one direction only: b receives nothing, but a receives b's packets until b times
            // out.
            if seed % 2 == 0 {
                sim.partition(&a, &b)
            } else {
                sim.wire.cut(host(1), host(2))
            }
            let cut = sim.now();
            b.sink.until(|events| !events.down.is_empty()).await;
            let silence = sim.now() - cut;
            assert!((IDLE_TIMEOUT.0..=IDLE_TIMEOUT.1).contains(&silence), "{seed}: {silence:?}");
            a.sink.until(|events| !events.down.is_empty()).await;
            let silence = sim.now() - cut;
            let most = if seed % 2 == 0 { IDLE_TIMEOUT.1 } else { 2 * IDLE_TIMEOUT.1 };
            assert!((IDLE_TIMEOUT.0..=most).contains(&silence), "{seed}: {silence:?}");
            for seq in 100..300 {
                a.handle.send(vec![a.request(b.id, seq, 10)]);
                advance(ms(50)).await;
            }
            a.sink.inspect(|events| events.answers.clear());
            sim.wire.heal();
            longest = longest.max(until_answered(&a, &b, 1000).await);
            for node in [&a, &b] {
                node.sink.until(|events| (events.up.len(), events.down.len()) == (2, 1)).await;
            }
        });
    }
    assert!(longest <= RECONNECTED_WITHIN, "{longest:?}");
}

#[test]
fn client_detects_a_silent_node_after_its_idle_timeout() {
    simulate(5, Faults::NONE, async |sim| {
        let b = sim.start(2, 1);
        let (_client, connection) = sim.connect(&b).await;
        connection.call(Role::Coordinator, put(vec![1; 8]), TIMEOUT).await.unwrap();
        advance(ms(22_000)).await;
        assert!(!connection.is_closed(), "keep-alives prevent the idle timeout");
        sim.wire.cut(host(2), host(super::CLIENT));
        let cut = sim.now();
        let lost = connection.call(Role::Coordinator, put(vec![2; 8]), TIMEOUT).await;
        assert_eq!(lost, Err(crate::CallError::Lost), "the request arrived, but the reply did not");
        let silence = sim.now() - cut;
        assert!((CLIENT_IDLE_TIMEOUT.0..=CLIENT_IDLE_TIMEOUT.1).contains(&silence), "{silence:?}");
        assert_eq!(b.taken().len(), 2);
    });
}
