//! Checks under faults that a request reported as "not sent" was never received.

use super::network::Faults;
use super::{advance, ms, simulate};
use crate::tests::harness::{Node, now, put};
use crate::{CallError, InboundOrigin};
use anser_proto::{Body, Envelope, Refusal, Role};
use std::collections::BTreeSet;

/// Rounds per scenario. In each, the peer is partitioned, restarted or left alone.
const ROUNDS: u64 = 12;
/// Bursts of requests per round, and the most requests per burst.
const BURSTS: u64 = 40;
const BURST_MAX: u64 = 6;

/// The outcome of each request, by sequence number.
#[derive(Default)]
struct Ledger {
    not_sent: BTreeSet<u64>,
    answered: BTreeSet<u64>,
    /// The requests that any process of the peer received.
    taken: BTreeSet<u64>,
    sent: u64,
}

impl Ledger {
    fn record(&mut self, answers: Vec<(InboundOrigin, Envelope)>) {
        for (source, answer) in answers {
            let fresh = match (source, &answer.body) {
                (InboundOrigin::Own, Body::Refused(Refusal::NotSent)) => self.not_sent.insert(answer.op.seq),
                (InboundOrigin::Node(_), Body::Replicated(_)) => self.answered.insert(answer.op.seq),
                other => panic!("{other:?}"),
            };
            assert!(fresh, "{} ended twice", answer.op.seq);
        }
    }

    /// No request reported as not sent was received, and every answered request was.
    fn check(&self, seed: u64) {
        assert!(
            self.not_sent.is_disjoint(&self.taken),
            "{seed}: {:?}",
            self.not_sent.intersection(&self.taken)
        );
        assert!(self.answered.is_subset(&self.taken), "{seed}");
    }
}

/// A request with a random size and deadline.
fn request(a: &Node, b: &Node, seq: u64, rng: &mut fastrand::Rng) -> Envelope {
    let bytes = if rng.u64(..10) == 0 { 60_000 } else { 100 };
    let timeout_ms = if rng.bool() { rng.u64(1..300) } else { rng.u64(300..4000) };
    Envelope { deadline: now().plus_ms(timeout_ms), ..a.request(b.id, seq, bytes) }
}

fn scenario(seed: u64) -> Ledger {
    simulate(seed, Faults::LOSSY, async |sim| {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut ledger = Ledger::default();
        let (a, mut b) = sim.start_pair();
        for round in 0..ROUNDS {
            let fault = rng.u64(..4);
            let at = rng.u64(..BURSTS);
            for nth in 0..BURSTS {
                if nth == at && fault == 0 {
                    sim.partition(&a, &b);
                } else if nth == at && fault == 1 {
                    ledger.taken.extend(b.taken());
                    b.kill();
                    advance(ms(rng.u64(..800))).await;
                    b = sim.start(2, 2 + round);
                }
                let burst = (0..rng.u64(1..=BURST_MAX)).map(|_| {
                    ledger.sent += 1;
                    request(&a, &b, ledger.sent, &mut rng)
                });
                a.handle.send(burst.collect());
                advance(ms(rng.u64(1..200))).await;
            }
            if rng.bool() {
                sim.wire.heal();
            }
        }
        sim.wire.heal();
        advance(ms(10_000)).await;
        ledger.taken.extend(b.taken());
        ledger.record(a.sink.inspect(|events| std::mem::take(&mut events.answers)));
        ledger
    })
}

#[test]
fn peer_request_reported_as_not_sent_was_never_received() {
    let mut not_sent = 0;
    let mut lost = 0;
    for seed in 0..6 {
        let ledger = scenario(seed);
        ledger.check(seed);
        not_sent += ledger.not_sent.len();
        lost += ledger.sent - (ledger.not_sent.len() + ledger.answered.len()) as u64;
    }
    assert!(
        not_sent > 20 && lost > 20,
        "{not_sent} not sent, {lost} lost: too few failures for a meaningful test"
    );
}

#[test]
fn client_call_reported_as_not_sent_was_never_received() {
    let mut not_sent = 0;
    let mut lost = 0;
    for seed in 0..6 {
        simulate(seed, Faults::LOSSY, async |sim| {
            let mut rng = fastrand::Rng::with_seed(seed);
            let b = sim.start(2, 1);
            let (_client, connection) = sim.connect(&b).await;
            let end = rng.u64(1..200);
            let calls: Vec<_> = (0..200_u64)
                .map(|mark| {
                    let connection = connection.clone();
                    let wait = ms(mark + rng.u64(..50));
                    let bytes = if rng.u64(..10) == 0 { 60_000 } else { 8 };
                    let mut value = vec![0; bytes];
                    value[..8].copy_from_slice(&mark.to_le_bytes());
                    let timeout = ms(rng.u64(1..300));
                    tokio::spawn(async move {
                        advance(wait).await;
                        (mark, connection.call(Role::Coordinator, put(value), timeout).await)
                    })
                })
                .collect();
            advance(ms(end)).await;
            if seed % 2 == 0 {
                connection.close()
            } else {
                sim.wire.cut(super::host(super::CLIENT), super::host(2))
            }
            let mut answered = 0;
            for call in calls {
                let (mark, result) = call.await.unwrap();
                match result {
                    Ok(_) => answered += 1,
                    Err(CallError::NotSent) => {
                        not_sent += 1;
                        assert!(!b.taken().contains(&mark), "{seed}: {mark} was received");
                    }
                    Err(CallError::Lost | CallError::TimedOut) => lost += 1,
                    Err(CallError::Busy) => panic!("the queues cannot be full"),
                }
            }
            assert!(answered > 0 || end < 50, "{seed}");
        });
    }
    assert!(
        not_sent > 20 && lost > 20,
        "{not_sent} not sent, {lost} lost: too few failures for a meaningful test"
    );
}
