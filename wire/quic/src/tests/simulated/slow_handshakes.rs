//! Handshakes that take far longer than on a healthy network.

use super::network::Faults;
use super::{Process, Simulation, advance, ms, simulate};
use std::time::Duration;

const CONNECTED_WITHIN: Duration = ms(20_000);

/// Sends requests until one arrives, which takes a control and a data connection.
async fn until_delivered(sim: &Simulation, a: &Process, b: &Process) {
    let started = sim.now();
    for seq in 0.. {
        a.handle.send(vec![a.request(b.id, seq, 10)]);
        advance(ms(100)).await;
        if !b.taken().is_empty() && a.sink.inspect(|events| !events.up.is_empty()) {
            return;
        }
        assert!(sim.now() - started < CONNECTED_WITHIN);
    }
}

#[test]
fn nodes_connect_although_every_handshake_exceeds_the_first_timeout() {
    for one_way in [ms(450), ms(800), ms(1200)] {
        simulate(1, Faults::NONE, async |sim| {
            sim.wire.delay(one_way);
            let (a, b) = sim.start_pair();
            until_delivered(&sim, &a, &b).await;
        });
    }
}

#[test]
fn long_timeouts_do_not_delay_the_end_of_a_partition() {
    for seed in 0..8 {
        simulate(seed, Faults::NONE, async |sim| {
            let (a, b) = sim.start_pair();
            // Its idle timeout is long, as those of all connections are in a large cluster.
            let bulk = |seq| a.request(b.id, seq, 100_000);
            a.round_trips(b.id, 1).await;
            sim.partition(&a, &b);
            for seq in 0..300 + 10 * seed {
                a.handle.send(vec![bulk(seq)]);
                advance(ms(100)).await;
            }
            sim.wire.heal();
            let healed = sim.now();
            let link = a.handle.peer(b.id).unwrap().bulk.clone();
            while !link.is_connected() {
                a.handle.send(vec![bulk(1000)]);
                advance(ms(100)).await;
                assert!(sim.now() - healed < ms(3600));
            }
        });
    }
}
