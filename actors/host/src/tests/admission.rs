//! Tests of admission control: a full mailbox rejects requests immediately and stays bounded.

use super::*;
use crate::admission::{Decision, GOSSIP_QUEUED_MAX, MailboxAdmission, URGENT_QUEUED_MAX};
use anser_model::{KeyspaceId, PartitionId};
use anser_proto::queries::pin::{PinAction, PinRequest, PinToken};
use anser_proto::queries::watch::{WaitRequest, WatchSelection};
use anser_proto::quorum::gossip::Gossip;
use anser_proto::quorum::relay::Relay;
use anser_proto::replicate::{KeyLocation, ReplicaRequest};

#[test]
fn full_mailbox_rejects_requests_as_busy_and_stays_bounded() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { requests_max: 10, ..config() });
        for turn in 0..100 {
            fixture.actor.deliver((0..100).map(|nth| ask(turn * 100 + nth, "a")).collect());
            assert_eq!(fixture.actor.status().mailbox_depth, 10);
        }
        assert_eq!(fixture.recorder.count_of("Busy"), 9990);
        fixture.sent(10_000).await;
        assert_eq!(fixture.recorder.count_of("ok"), 10);
        assert!((0..10).all(|seq| fixture.recorder.answers()[&seq] == ["ok"]), "the first ten were admitted");
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
        fixture.actor.deliver(vec![ask(20_000, "a")]);
        fixture.sent(10_001).await;
        assert_eq!(fixture.recorder.answers()[&20_000], ["ok"]);
    });
}

#[test]
fn request_holds_capacity_until_its_reply() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { requests_max: 2, ..config() });
        fixture.actor.deliver(vec![ask(1, "hold"), ask(2, "hold")]);
        advance_ms(10).await;
        assert_eq!(fixture.actor.status().mailbox_depth, 0);
        fixture.actor.deliver(vec![ask(3, "a")]);
        assert_eq!(fixture.recorder.answers(), answers(&[(3, "Busy")]));
    });
}

#[test]
fn capacity_is_also_bounded_in_bytes() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { request_bytes_max: 3 * size_of::<Envelope>(), ..config() });
        fixture.actor.deliver((0..5).map(|seq| ask(seq, "a")).collect());
        fixture.sent(5).await;
        assert_eq!((fixture.recorder.count_of("ok"), fixture.recorder.count_of("Busy")), (2, 3));
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
    });
}

#[test]
fn request_larger_than_the_byte_limit_is_admitted_alone() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { request_bytes_max: 1, ..config() });
        fixture.actor.deliver(vec![ask(1, "hold"), ask(2, "a")]);
        fixture.sent(1).await;
        assert_eq!(fixture.recorder.answers(), answers(&[(2, "Busy")]));
        assert_eq!(fixture.actor.requests_inside().0, 1);
    });
}

#[test]
fn one_oversized_request_is_admitted_alongside_small_ones() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { request_bytes_max: 4000, ..config() });
        let oversized: &str = "a".repeat(8000).leak();
        fixture.actor.deliver(vec![ask(1, "a"), ask(2, oversized), ask(3, oversized), ask(4, "a")]);
        fixture.sent(4).await;
        assert_eq!(fixture.recorder.answers(), answers(&[(1, "ok"), (2, "ok"), (3, "Busy"), (4, "ok")]));
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
    });
}

#[test]
fn unanswered_request_releases_capacity_after_its_deadline() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { requests_max: 1, ..config() });
        fixture.actor.deliver(vec![Envelope { deadline: Tick(500_000), ..ask(1, "hold") }]);
        advance_ms(400).await;
        assert_eq!(fixture.actor.requests_inside().0, 1);
        advance_ms(2000).await;
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
        fixture.actor.deliver(vec![ask(2, "a")]);
        fixture.sent(1).await;
        assert_eq!(fixture.recorder.answers(), answers(&[(2, "ok")]));
    });
}

#[test]
fn duplicate_requests_each_take_and_release_capacity() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        fixture.actor.deliver(vec![ask(1, "a"), ask(1, "a"), ask(1, "hold"), ask(1, "a")]);
        fixture.sent(3).await;
        assert_eq!(fixture.actor.requests_inside().0, 1);
        fixture.actor.deliver(vec![ask(2, "poison")]);
        fixture.sent(5).await;
        assert_eq!(fixture.recorder.answers(), answers(&[(1, "ok ok ok Crashed"), (2, "Crashed")]));
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
    });
}

#[test]
fn expired_request_is_rejected_before_reaching_the_machine() {
    in_virtual_time(async {
        let fixture = Fixture::new(config());
        advance_ms(10).await;
        fixture.actor.deliver(vec![Envelope { deadline: Tick(5000), ..ask(1, "late") }, ask(2, "a")]);
        fixture.sent(2).await;
        assert_eq!(fixture.recorder.answers(), answers(&[(1, "Busy"), (2, "ok")]));
        assert_eq!(fixture.log.of_generation(0), ["timeout", "a"]);
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
    });
}

#[test]
fn replies_enter_a_full_mailbox_and_gossip_is_bounded() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { requests_max: 0, ..config() });
        let reply = message(1, Body::Refused(Refusal::Busy));
        let gossip = message(1, Body::Gossip(Gossip::PullRing { have: RingVersion(0) }));
        for _ in 0..2 * GOSSIP_QUEUED_MAX {
            fixture.actor.deliver(vec![reply.clone(), gossip.clone(), ask(1, "a")]);
        }
        let expected = 3 * GOSSIP_QUEUED_MAX;
        assert_eq!(fixture.actor.status().mailbox_depth, expected as u64);
        until(|| fixture.log.of_generation(0).len() == expected + 1).await;
        fixture.actor.deliver(vec![gossip]);
        until(|| fixture.log.of_generation(0).len() == expected + 2).await;
        assert_eq!(fixture.recorder.count_of("Busy"), 2 * GOSSIP_QUEUED_MAX);
    });
}

#[test]
fn relay_frees_its_capacity_without_a_reply() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { requests_max: 1, ..config() });
        let place = KeyLocation {
            keyspace: KeyspaceId(1),
            partition: PartitionId(3),
            gc_generation: GcGeneration(0),
        };
        let key = Key::new(&b"k"[..]).expect("a key");
        let relay = Relay { place, key, state: bytes::Bytes::new(), peers: Vec::new(), origin: None };
        fixture.actor.deliver([1, 2].map(|seq| message(seq, Body::Relay(Box::new(relay.clone())))).into());
        advance_ms(10).await;
        assert_eq!(fixture.recorder.answers(), answers(&[(2, "Busy")]));
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
    });
}

#[test]
fn parked_wait_holds_no_capacity() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { requests_max: 1, ..config() });
        let wait = WaitRequest {
            keyspace: KeyspaceName::default(),
            selection: WatchSelection::Key(Key::new("k").expect("a key")),
            level: None,
            ticket: None,
            expires_at_ms: None,
        };
        fixture.actor.deliver(vec![message(1, Body::Client(ClientRequest::Wait(Box::new(wait))))]);
        advance_ms(10).await;
        assert_eq!(fixture.actor.requests_inside(), (0, 0));
        fixture.actor.deliver(vec![ask(2, "a")]);
        fixture.sent(1).await;
        assert_eq!(fixture.recorder.answers(), answers(&[(2, "ok")]));
    });
}

#[test]
fn siblings_share_their_capacity_and_close_together() {
    in_virtual_time(async {
        let fixture = Fixture::new(HostConfig { requests_max: 2, ..config() });
        let factory = Fixture::toy_factory(&fixture.log, None, |_| false);
        let sibling = crate::spawn_sibling(&Arbiter::current(), &fixture.actor, 1, factory);
        fixture.actor.deliver(vec![ask(1, "hold")]);
        sibling.deliver(vec![ask(2, "a"), ask(3, "a")]);
        assert_eq!((fixture.actor.requests(), sibling.slot()), (2, 1));
        fixture.sent(2).await;
        fixture.actor.refuse_requests();
        sibling.deliver(vec![ask(4, "a")]);
        assert_eq!(fixture.recorder.answers(), answers(&[(2, "ok"), (3, "Busy"), (4, "NotServing")]));
        assert_eq!(sibling.requests(), 1);
    });
}

#[test]
fn request_that_ends_a_hold_is_admitted_at_capacity() {
    let admission = MailboxAdmission::new(1, usize::MAX);
    let action = PinAction::Resume(PinToken([1; 16]));
    let request = ReplicaRequest::Pin(Box::new(PinRequest { partition: PartitionId(0), action }));
    let resume = message(3, Body::Replicate(request));
    assert_eq!(admission.admit(&ask(1, "a")), Decision::Admitted);
    assert_eq!(admission.admit(&ask(2, "a")), Decision::Refused);
    assert!((0..URGENT_QUEUED_MAX).all(|_| admission.admit(&resume) == Decision::Admitted));
    assert_eq!(admission.admit(&resume), Decision::Refused);
}
