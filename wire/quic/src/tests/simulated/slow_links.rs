//! Large messages on a slow link: they finish in order, take as long as they need, and stop when they are
//! abandoned.

use super::network::{Delivery, Faults};
use super::{Process, Simulation, advance, ms, simulate};
use crate::tests::harness::{now, put, value_of};
use crate::{CallError, ClientConnection, ClientEndpoint};
use anser_model::state::register::Ballot;
use anser_model::{GcGeneration, Key, KeyspaceId, PartitionId};
use anser_proto::consensus::register::{RegisterAction, RegisterReply, RegisterRequest};
use anser_proto::frame::FRAME_BYTES_MAX;
use anser_proto::quorum::sync::SyncReply;
use anser_proto::replicate::{KeyLocation, PageEntry, PageKey, ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope, Role};
use std::time::Duration;

/// The link carries this many bytes per second in each direction.
const RATE: usize = 50_000;
/// Larger than a stream's flow-control window; takes a minute.
const HUGE: usize = 60 * RATE;

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Two nodes whose link slows down once all their connections are up.
async fn slow_pair(sim: &Simulation) -> (Process, Process) {
    let (a, b) = sim.start_pair();
    a.handle.send(vec![a.request(b.id, 0, RATE)]);
    a.sink.until(|events| !events.answers.is_empty()).await;
    b.sink.inspect(|events| events.taken.clear());
    // Path MTU discovery finishes.
    advance(secs(30)).await;
    sim.wire.throttle(RATE);
    (a, b)
}

/// A node and a client whose link slows down once they are connected.
async fn slow_session(sim: &Simulation) -> (Process, ClientEndpoint, ClientConnection) {
    let node = sim.start(1, 1);
    let (client, connection) = sim.connect(&node).await;
    sim.wire.throttle(RATE);
    (node, client, connection)
}

async fn within(limit: Duration, expected: &str, is_done: impl Fn() -> bool) {
    let waited = async {
        while !is_done() {
            advance(ms(50)).await;
        }
    };
    assert!(tokio::time::timeout(limit, waited).await.is_ok(), "not within {limit:?}: {expected}");
}

fn write(a: &Process, b: &Process, seq: u64, bytes: usize) -> Envelope {
    Envelope { deadline: now().plus_ms(2_000), ..a.request(b.id, seq, bytes) }
}

fn page(a: &Process, b: &Process, seq: u64, bytes: usize) -> Envelope {
    let place = PageKey { keyspace: KeyspaceId(1), key: Key::new(&b"k"[..]).unwrap() };
    let entries = vec![PageEntry { place, state: vec![7; bytes].into() }];
    Envelope { body: Body::Replicated(ReplicaReply::Range { entries, more: None }), ..write(a, b, seq, 0) }
}

fn proposal(a: &Process, b: &Process, seq: u64, key: &'static str, bytes: usize) -> Envelope {
    let place =
        KeyLocation { keyspace: KeyspaceId(1), partition: PartitionId(2), gc_generation: GcGeneration(3) };
    let action = RegisterAction::Accept { state: vec![7; bytes].into() };
    let request = RegisterRequest { place, key: Key::new(key).unwrap(), action };
    Envelope { body: Body::Replicate(ReplicaRequest::Register(Box::new(request))), ..a.request(b.id, seq, 0) }
}

/// The operations of the matching replies, in order of arrival.
fn received(node: &Process, matches: impl Fn(&Body) -> bool) -> Vec<u64> {
    node.sink.inspect(|events| {
        events
            .answers
            .iter()
            .filter(|(_, reply)| matches(&reply.body))
            .map(|(_, reply)| reply.op.seq)
            .collect()
    })
}

fn notices(node: &Process, seq: u64) -> usize {
    received(node, |body| *body == Body::Synced(SyncReply::PageInTransit))
        .into_iter()
        .filter(|of| *of == seq)
        .count()
}

fn cancellation(page: &Envelope) -> Envelope {
    Envelope { from: page.to, to: page.from, body: Body::Synced(SyncReply::PageCancelled), ..*page }
}

async fn assert_link_goes_idle(sim: &Simulation) {
    // Oversized datagrams are path MTU probes.
    let sent = || {
        sim.wire
            .datagrams()
            .iter()
            .filter(|datagram| datagram.delivery != Delivery::TooLarge)
            .map(|datagram| datagram.bytes)
            .sum::<usize>()
    };
    advance(secs(2)).await;
    let before = sent();
    advance(secs(5)).await;
    assert!(sent() - before < RATE / 2, "{} bytes were still sent", sent() - before);
}

#[test]
fn slow_and_queued_pages_outlive_their_deadline_and_report_progress() {
    simulate(1, Faults { lost: 10, ..Faults::NONE }, async |sim| {
        let (a, b) = slow_pair(&sim).await;
        a.handle.send(vec![page(&a, &b, 1, HUGE), page(&a, &b, 2, 10_000)]);
        for _ in 0..15 {
            let before = [notices(&b, 1), notices(&b, 2)];
            advance(secs(3)).await;
            assert!(notices(&b, 1) > before[0] && notices(&b, 2) > before[1], "at {:?}", sim.now());
        }
        within(secs(45), "both pages", || received(&b, Body::is_page).len() == 2).await;
        assert_link_goes_idle(&sim).await;
    });
}

#[test]
fn page_survives_a_short_outage() {
    simulate(1, Faults::NONE, async |sim| {
        let (a, b) = slow_pair(&sim).await;
        a.handle.send(vec![page(&a, &b, 1, 6 * RATE)]);
        advance(secs(2)).await;
        sim.partition(&a, &b);
        advance(secs(5)).await;
        sim.wire.heal();
        within(secs(15), "the page", || received(&b, Body::is_page) == [1]).await;
    });
}

#[test]
fn fast_pages_cause_no_notices() {
    simulate(1, Faults::NONE, async |sim| {
        let (a, b) = sim.start_pair();
        for seq in 0..100 {
            a.handle.send(vec![page(&a, &b, seq, 10_000)]);
            advance(ms(15)).await;
        }
        within(secs(1), "all pages", || received(&b, Body::is_page).len() == 100).await;
        assert_eq!(received(&b, |body| !body.is_page()), []);
    });
}

#[test]
fn streams_finish_in_order() {
    simulate(2, Faults::NONE, async |sim| {
        let (a, b) = slow_pair(&sim).await;
        a.handle.send((0..10).map(|seq| page(&a, &b, seq, 2 * RATE)).collect());
        for count in 1..=10 {
            within(secs(4), "the next page", || received(&b, Body::is_page).len() >= count).await;
        }
        assert_eq!(received(&b, Body::is_page), Vec::from_iter(0..10));
    });
}

#[test]
fn cancelled_pages_release_the_link_and_its_flow_control_credit() {
    simulate(3, Faults::NONE, async |sim| {
        let (a, b) = slow_pair(&sim).await;
        // Together they exceed the connection's window. The first is buffered completely, the second in part,
        // and the third is queued.
        for round in 0..5 {
            let pages = [(1, HUGE / 2), (2, HUGE), (3, HUGE)]
                .map(|(seq, bytes)| page(&a, &b, 10 * round + seq, bytes));
            a.handle.send(pages.to_vec());
            within(secs(3), "a notice", || notices(&b, 10 * round + 3) > 0).await;
            b.handle.send(pages.iter().map(cancellation).collect());
            assert_link_goes_idle(&sim).await;
        }
        a.handle.send(vec![page(&a, &b, 99, RATE)]);
        within(secs(3), "the next page", || received(&b, Body::is_page) == [99]).await;
    });
}

#[test]
fn expired_writes_release_the_link() {
    simulate(4, Faults::NONE, async |sim| {
        let (a, b) = slow_pair(&sim).await;
        a.handle.send(vec![write(&a, &b, 1, HUGE), write(&a, &b, 2, HUGE), page(&a, &b, 3, RATE)]);
        within(secs(16), "the page behind the writes", || received(&b, Body::is_page) == [3]).await;
        assert_eq!(received(&a, |body| matches!(body, Body::Refused(_))), [2], "only this one never left");
        assert_link_goes_idle(&sim).await;
    });
}

#[test]
fn overloaded_link_still_delivers_complete_writes() {
    simulate(5, Faults::NONE, async |sim| {
        let (a, b) = slow_pair(&sim).await;
        for seq in 0..200 {
            a.handle.send(vec![write(&a, &b, seq, RATE)]);
            advance(ms(250)).await;
        }
        assert!(b.taken().len() >= 35, "{} arrived, and the link has capacity for 50", b.taken().len());
    });
}

#[test]
fn proposal_is_repeated_only_after_its_first_copy_has_arrived() {
    simulate(11, Faults::NONE, async |sim| {
        let (a, b) = slow_pair(&sim).await;
        for _ in 0..3 {
            a.handle.send(vec![proposal(&a, &b, 1, "k", 4 * RATE)]);
            advance(secs(1)).await;
        }
        advance(secs(15)).await;
        assert_eq!(b.taken(), [1]);
        a.handle.send(vec![proposal(&a, &b, 1, "k", 4 * RATE)]);
        within(secs(8), "the repetition", || b.taken() == [1, 1]).await;
    });
}

#[test]
fn large_vote_is_not_repeated_while_it_is_in_transit() {
    simulate(12, Faults::NONE, async |sim| {
        let (a, b) = slow_pair(&sim).await;
        let vote = |seq| {
            let newer = Some(vec![7; 2 * RATE].into());
            let reply = RegisterReply::Voted { promised: Ballot::default(), newer };
            Envelope { body: Body::Replicated(ReplicaReply::Register(reply)), ..a.request(b.id, seq, 0) }
        };
        a.handle.send(vec![vote(1), vote(1), vote(2), vote(3)]);
        advance(secs(15)).await;
        assert_eq!(received(&b, |_| true), [1, 2, 3]);
    });
}

#[test]
fn slow_replica_gets_the_proposal_in_transit_and_the_latest_of_each_key() {
    // With a pause, a superseded proposal has a stream already. Without one, it is still queued.
    for pause in [ms(100), Duration::ZERO] {
        simulate(13, Faults::NONE, async |sim| {
            let (a, b) = slow_pair(&sim).await;
            a.handle.send(vec![proposal(&a, &b, 1, "busy", 2 * RATE)]);
            advance(ms(100)).await;
            for (seq, key) in [(2, "busy"), (3, "other"), (4, "busy"), (5, "busy")] {
                a.handle.send(vec![proposal(&a, &b, seq, key, 2 * RATE)]);
                if !pause.is_zero() {
                    advance(pause).await;
                }
            }
            advance(secs(20)).await;
            assert_eq!(b.taken(), [1, 3, 5]);
        });
    }
}

#[test]
fn stalled_frame_is_stopped() {
    simulate(6, Faults::NONE, async |sim| {
        let (a, b) = slow_pair(&sim).await;
        let connection = a.handle.peer(b.id).unwrap().bulk.active().unwrap().connection;
        let mut stream = connection.open_uni().await.unwrap();
        stream.write_all(&1_000_000_u32.to_le_bytes()).await.unwrap();
        let stopped = tokio::time::timeout(secs(35), stream.stopped()).await;
        assert!(matches!(stopped, Ok(Ok(Some(_)))), "{stopped:?}");
    });
}

/// Trickles frames of these lengths for 50 s. Returns whether the receiver still reads all of them.
fn trickled_frames_survive(is_member: bool, lengths: &[usize]) -> bool {
    simulate(10, Faults::NONE, async |sim| {
        let (a, b) = slow_pair(&sim).await;
        b.sink.inspect(|events| events.non_members.extend((!is_member).then_some(a.id)));
        let connection = a.handle.peer(b.id).unwrap().bulk.active().unwrap().connection;
        let mut streams = Vec::new();
        for length in lengths {
            let mut stream = connection.open_uni().await.unwrap();
            stream.write_all(&u32::try_from(*length).unwrap().to_le_bytes()).await.unwrap();
            streams.push(stream);
        }
        for _ in 0..10 {
            advance(secs(5)).await;
            for stream in &mut streams {
                if stream.write_all(&[0; 8192]).await.is_err() {
                    return false;
                }
            }
        }
        true
    })
}

#[test]
fn only_members_may_send_oversized_frames_or_hold_an_exhausted_budget() {
    for lengths in [&[2 * FRAME_BYTES_MAX][..], &[FRAME_BYTES_MAX - 1024; 5]] {
        assert!(trickled_frames_survive(true, lengths));
        assert!(!trickled_frames_survive(false, lengths));
    }
    assert!(trickled_frames_survive(false, &[HUGE]), "no other frame waits");
}

#[test]
fn client_call_lasts_while_its_value_makes_progress() {
    simulate(7, Faults::NONE, async |sim| {
        let (_node, _client, connection) = slow_session(&sim).await;
        let echo =
            connection.call_while_progressing(Role::Coordinator, put(vec![1; 15 * RATE]), ms(800), secs(60));
        assert_eq!(value_of(echo.await.unwrap()).len(), 15 * RATE);
    });
}

#[test]
fn client_cancels_the_transfer_of_a_call_that_timed_out() {
    simulate(8, Faults::NONE, async |sim| {
        let (node, _client, connection) = slow_session(&sim).await;
        let echo = |bytes, limit| {
            connection.call_while_progressing(Role::Coordinator, put(vec![1; bytes]), ms(800), limit)
        };
        // The first call ends during the upload, the second early in the download.
        for (limit, requests) in [(secs(5), 0), (secs(70), 1)] {
            let started = sim.now();
            assert_eq!(echo(HUGE, limit).await.err(), Some(CallError::TimedOut));
            assert_eq!(((sim.now() - started).as_secs(), node.taken().len()), (limit.as_secs(), requests));
            assert_link_goes_idle(&sim).await;
        }
        assert_eq!(value_of(echo(RATE, secs(10)).await.unwrap()).len(), RATE, "both writers survive");
    });
}

#[test]
fn client_call_ends_soon_after_progress_stops() {
    simulate(9, Faults::NONE, async |sim| {
        let (node, _client, connection) = slow_session(&sim).await;
        let call =
            connection.call_while_progressing(Role::Coordinator, put(vec![1; HUGE]), ms(800), secs(300));
        let (result, ()) = tokio::join!(call, async {
            advance(secs(5)).await;
            node.kill();
        });
        assert_eq!((result.err(), sim.now().as_secs()), (Some(CallError::TimedOut), 7));
    });
}
