//! Network partitions: idle timeouts detect them, and both sides reconnect afterwards.

use super::network::Weather;
use super::{host, ms, pass, until_answered, virtually};
use crate::tests::harness::{PATIENCE, put};
use anser_proto::Role;
use std::time::Duration;

/// The range in which the 3 s idle timeout between nodes fires. It counts from the last packet received, or
/// from the first packet sent after that, which may be a keep-alive up to 500 ms later.
const SILENCE: (Duration, Duration) = (ms(2400), ms(3600));
/// The same for the 4 s idle timeout of a client.
const CLIENT_SILENCE: (Duration, Duration) = (ms(2900), ms(4100));
/// The longest backoff is 2 s, and a dial in progress may take 1.5 s.
const MENDED: Duration = ms(3600);

#[test]
fn partitioned_peer_is_down_after_the_idle_timeout_and_up_soon_after_healing() {
    let mut longest = Duration::ZERO;
    for seed in 0..8 {
        virtually(seed, Weather::FINE, async |stage| {
            let (a, b) = stage.two();
            a.ask(b.id, 20).await;
            pass(ms(1000 + seed * 37)).await;
            // Odd seeds cut one direction only: b receives nothing, but a receives b's packets until b times
            // out.
            if seed % 2 == 0 {
                stage.part(&a, &b)
            } else {
                stage.wire.cut(host(1), host(2))
            }
            let cut = stage.now();
            b.told.until(|seen| !seen.down.is_empty()).await;
            let silence = stage.now() - cut;
            assert!((SILENCE.0..=SILENCE.1).contains(&silence), "{seed}: {silence:?}");
            a.told.until(|seen| !seen.down.is_empty()).await;
            let silence = stage.now() - cut;
            let most = if seed % 2 == 0 { SILENCE.1 } else { 2 * SILENCE.1 };
            assert!((SILENCE.0..=most).contains(&silence), "{seed}: {silence:?}");
            for seq in 100..300 {
                a.handle.send(vec![a.request(b.id, seq, 10)]);
                pass(ms(50)).await;
            }
            a.told.see(|seen| seen.answers.clear());
            stage.wire.mend();
            longest = longest.max(until_answered(&a, &b, 1000).await);
            for node in [&a, &b] {
                node.told.until(|seen| (seen.up.len(), seen.down.len()) == (2, 1)).await;
            }
        });
    }
    assert!(longest <= MENDED, "{longest:?}");
}

#[test]
fn client_detects_a_silent_node_after_its_idle_timeout() {
    virtually(5, Weather::FINE, async |stage| {
        let b = stage.start(2, 1);
        let (_client, connection) = stage.connect(&b).await;
        connection.call(Role::Coordinator, put(vec![1; 8]), PATIENCE).await.unwrap();
        pass(ms(10_000)).await;
        assert!(!connection.is_closed(), "keep-alives prevent the idle timeout");
        stage.wire.cut(host(2), host(super::CLIENT));
        let cut = stage.now();
        let lost = connection.call(Role::Coordinator, put(vec![2; 8]), PATIENCE).await;
        assert_eq!(lost, Err(crate::CallError::Lost), "the request arrived, but the reply did not");
        let silence = stage.now() - cut;
        assert!((CLIENT_SILENCE.0..=CLIENT_SILENCE.1).contains(&silence), "{silence:?}");
        assert_eq!(b.taken().len(), 2);
    });
}
