//! Traffic between data centres: the backlog of asynchronous replication, and compression.

use super::network::Faults;
use super::{Process, Simulation, advance, credentials, ms, simulate};
use crate::tests::harness::{Settings, now};
use crate::{Direction, Kind, Limits, Traffic};
use anser_proto::quorum::relay::{BACKLOG_MS_MAX, Relay};
use anser_proto::replicate::ReplicaRequest;
use anser_proto::{Body, Envelope, Role};
use std::iter::repeat_with;

/// The link carries this many bytes per second in each direction.
const RATE: usize = 250_000;
const BACKLOG_BYTES_MAX: usize = 8 * RATE;

/// Two connected nodes in different data centres.
async fn remote_pair(sim: &Simulation) -> (Process, Process) {
    let limits = Limits { backlog_bytes_max: BACKLOG_BYTES_MAX, ..Limits::default() };
    let a = sim.start_with(1, Settings { limits, ..Settings::new(credentials(Kind::Node, 1)) });
    let b = sim.start(2, 1);
    a.add_peer(&b);
    a.sink.inspect(|events| events.remote.push(b.id));
    sim.wire.throttle(RATE);
    a.handle.send(vec![a.gossip(b.id)]);
    advance(ms(2_000)).await;
    (a, b)
}

/// An asynchronous relay of `bytes` incompressible bytes.
fn relay(a: &Process, b: &Process, seq: u64, bytes: usize) -> Envelope {
    let mut envelope = a.request(b.id, seq, 0);
    let Body::Replicate(ReplicaRequest::StoreState { place, key, .. }) = envelope.body else { panic!() };
    let state = repeat_with(|| fastrand::u8(..)).take(bytes).collect();
    envelope.body = Body::Relay(Box::new(Relay { place, key, state, peers: Vec::new(), origin: None }));
    envelope.to.role = Role::Coordinator;
    Envelope { deadline: now().plus_ms(BACKLOG_MS_MAX), ..envelope }
}

fn arrivals(node: &Process) -> Vec<bool> {
    node.sink.inspect(|events| events.backlog_arriving.clone())
}

#[test]
fn overload_is_bounded_and_does_not_delay_requests() {
    simulate(1, Faults::NONE, async |sim| {
        let (a, b) = remote_pair(&sim).await;
        // Twice the link's rate, for twenty seconds.
        for tick in 0..200 {
            a.handle.send((0..50).map(|n| relay(&a, &b, 1_000 + tick * 50 + n, 1000)).collect());
            assert!(a.handle.backlogs()[0].bytes <= BACKLOG_BYTES_MAX);
            advance(ms(100)).await;
        }
        let backlog = a.handle.backlogs()[0];
        assert!(backlog.bytes > BACKLOG_BYTES_MAX / 2 && backlog.dropped > 0, "{backlog:?}");
        assert_eq!(arrivals(&b), [true]);
        let before = sim.now();
        a.round_trips(b.id, 1).await;
        assert!(sim.now() - before < ms(1_000), "a request took {:?}", sim.now() - before);

        advance(ms(12_000)).await;
        let arrived = b.taken().into_iter().filter(|seq| *seq >= 1_000).count() as u64;
        assert_eq!(arrived + backlog.dropped, 10_000, "a write arrives once, or counts as dropped");
        assert!(arrived > 5_500, "the link was idle: only {arrived} writes arrived");
        assert_eq!(arrivals(&b), [true, false]);
    });
}

#[test]
fn slow_value_outlives_its_deadline_and_is_reported_while_it_arrives() {
    simulate(2, Faults::NONE, async |sim| {
        let (a, b) = remote_pair(&sim).await;
        a.handle.send(vec![relay(&a, &b, 1, 100)]);
        advance(ms(1_000)).await;
        assert_eq!((b.taken(), arrivals(&b)), (vec![1], vec![]));
        sim.wire.throttle(RATE / 10);
        a.handle.send(vec![relay(&a, &b, 2, 7 * RATE), relay(&a, &b, 3, 100)]);
        advance(ms(BACKLOG_MS_MAX)).await;
        assert_eq!((b.taken(), arrivals(&b)), (vec![1], vec![true]));
        advance(ms(30_000)).await;
        assert_eq!((b.taken(), a.handle.backlogs()[0].dropped), (vec![1, 2], 1), "the last write expired");
    });
}

#[test]
fn backlog_for_a_dead_relay_is_dropped() {
    simulate(3, Faults::NONE, async |sim| {
        let (a, b) = remote_pair(&sim).await;
        let write = relay(&a, &b, 1, 100);
        b.kill();
        a.handle.send(vec![write]);
        advance(ms(11_000)).await;
        let backlog = a.handle.backlogs()[0];
        assert_eq!((backlog.bytes, backlog.dropped), (0, 1));
    });
}

#[test]
fn another_replica_relays_while_the_relay_is_unreachable() {
    simulate(5, Faults::NONE, async |sim| {
        let (a, b) = remote_pair(&sim).await;
        let c = sim.start(3, 1);
        a.add_peer(&c);
        let write = |seq| {
            let mut write = relay(&a, &b, seq, 100);
            let Body::Relay(relay) = &mut write.body else { panic!() };
            relay.peers.push(c.id);
            a.handle.send(vec![write]);
        };
        sim.partition(&a, &b);
        write(1);
        advance(ms(3_000)).await;
        write(2);
        advance(ms(300)).await;
        assert_eq!(c.taken(), [1, 2], "only the first write waits for the failed dial");
        sim.wire.heal();
        write(3);
        advance(ms(5_000)).await;
        write(4);
        advance(ms(1_000)).await;
        assert_eq!((b.taken(), c.taken()), (vec![4], vec![1, 2, 3]));
    });
}

#[test]
fn only_traffic_between_data_centres_is_compressed() {
    simulate(4, Faults::NONE, async |sim| {
        let (a, b) = remote_pair(&sim).await;
        for (from, to) in [(&a, &b), (&b, &a)] {
            from.handle.send([10_000, 10_000, 100_000].map(|bytes| from.request(to.id, 1, bytes)).into());
            to.sink.until(|events| events.requests == 3).await;
        }
        let sent = |node: &Process, traffic| node.handle.stats().bytes(traffic, Direction::Sent);
        assert!(sent(&a, Traffic::Data) < 1_000 && sent(&a, Traffic::Bulk) < 1_000);
        assert!(sent(&b, Traffic::Data) > 20_000 && sent(&b, Traffic::Bulk) > 100_000);
    });
}
