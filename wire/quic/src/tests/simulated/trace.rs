//! Determinism: a seed fixes the time, addresses, size and outcome of every datagram, and the events at every
//! node.

use super::network::{Faults, SentDatagram};
use super::{advance, ms, simulate};

/// A scenario with every kind of traffic and fault. Returns the datagrams, and a summary of each node's
/// events.
fn scenario(seed: u64) -> (Vec<SentDatagram>, Vec<String>) {
    simulate(seed, Faults::LOSSY, async |sim| {
        let (a, b) = sim.start_pair();
        let c = sim.start(3, 1);
        c.handle.dial_seed(a.address());
        let mut seq = 0;
        let mut talk = async |from: &super::Process, to: &super::Process| {
            for _ in 0..20 {
                seq += 1;
                let bytes = if seq % 7 == 0 { 50_000 } else { 200 };
                from.handle.send(vec![from.request(to.id, seq, bytes), from.gossip(to.id)]);
                advance(ms(10)).await;
            }
        };
        talk(&a, &b).await;
        talk(&c, &a).await;
        sim.partition(&a, &b);
        talk(&b, &a).await;
        advance(ms(4000)).await;
        talk(&a, &b).await;
        sim.wire.heal();
        talk(&a, &b).await;
        b.kill();
        let b = sim.start(2, 2);
        talk(&a, &b).await;
        talk(&c, &a).await;
        advance(ms(1000)).await;
        let summary = [&a, &b, &c].map(|process| {
            process.sink.inspect(|events| {
                let answers: Vec<_> = events
                    .answers
                    .iter()
                    .map(|(source, answer)| (source, answer.op.seq, answer.body.name()))
                    .collect();
                format!("{answers:?} {} {:?} {:?} {:?}", events.gossip, events.taken, events.up, events.down)
            })
        });
        (sim.wire.datagrams(), summary.to_vec())
    })
}

#[test]
fn same_seed_gives_the_same_trace() {
    let (datagrams, summary) = scenario(1);
    assert!(datagrams.len() > 500, "{}", datagrams.len());
    for _ in 0..10 {
        let (again, summary_again) = scenario(1);
        for (nth, (first, second)) in datagrams.iter().zip(&again).enumerate() {
            assert_eq!(first, second, "datagram {nth}");
        }
        assert_eq!((datagrams.len(), &summary), (again.len(), &summary_again));
    }
    assert_ne!(scenario(2).0, datagrams, "another seed gives another trace");
}
