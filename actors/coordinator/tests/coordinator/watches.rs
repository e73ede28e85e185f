//! Single-step tests of the tickets of watches.

use crate::rig::*;
use anser_coordinator::{Config, Coordinator, CoordinatorPool};
use anser_machine::{Count, Event, TicketEnd};
use anser_model::group::{GroupRange, KeyGroup};
use anser_model::{Key, Level, RingVersion};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::queries::watch::{TICKETS_MAX, Ticket, WaitRequest, WatchSelection};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope, OpId, Refusal};

const ARMED: Body = Body::Replicated(ReplicaReply::Armed);
const CHANGED: Body = Body::Replicated(ReplicaReply::Changed);

fn request(ticket: Option<Ticket>) -> WaitRequest {
    WaitRequest {
        keyspace: name_of("default"),
        selection: WatchSelection::Key(key("k")),
        level: None,
        ticket,
        expires_at_ms: None,
    }
}

/// Sends a wait whose timeout outlasts its ticket.
fn wait(rig: &mut Rig, request: WaitRequest) -> Vec<Envelope> {
    rig.handle(Event::Message(Envelope {
        from: session(),
        to: coordinator_of(1),
        op: OpId { generation: 0, seq: 77 },
        ring_version: RingVersion(1),
        deadline: rig.tick.plus_ms(6_000),
        body: Body::Client(ClientRequest::Wait(Box::new(request))),
    }))
}

/// The sorted receivers of the messages, all of which must arm a ticket.
fn armed_nodes(sent: &[Envelope]) -> Vec<u8> {
    assert!(sent.iter().all(|sent| matches!(sent.body, Body::Replicate(ReplicaRequest::Arm(_)))), "{sent:?}");
    sorted(sent).into_iter().map(|(node, _)| node).collect()
}

fn ticket_in(sent: &[Envelope]) -> Option<Ticket> {
    match outcome(sent) {
        Outcome::Ticket(ticket) => ticket,
        other => panic!("{other:?}"),
    }
}

/// Answers as all replicas, and returns the ticket, which must await the last of them.
fn acknowledge(rig: &mut Rig, arms: &[Envelope]) -> Option<Ticket> {
    let (last, others) = arms.split_last().unwrap();
    others.iter().for_each(|arm| assert_eq!(rig.answer(arm, ARMED), []));
    ticket_in(&rig.answer(last, ARMED))
}

/// A coordinator with a new ticket, and its unanswered requests to the replicas.
fn arming() -> (Rig, Vec<Envelope>) {
    let mut rig = Rig::new();
    let arms = wait(&mut rig, request(None));
    (rig, arms)
}

/// Like [`arming`], once the client waits with the ticket.
fn parked() -> (Rig, Vec<Envelope>) {
    let (mut rig, arms) = arming();
    let ticket = acknowledge(&mut rig, &arms);
    assert_eq!(wait(&mut rig, request(ticket)), []);
    (rig, arms)
}

#[test]
fn ticket_arms_and_awaits_every_replica_that_a_read_could_ask() {
    for (level, replicas) in [(Level::Count(1), 6), (Level::Quorum, 6), (Level::LocalQuorum, 3)] {
        let mut rig = Rig::two_data_centres();
        let arms = wait(&mut rig, WaitRequest { level: Some(level), ..request(None) });
        assert_eq!(armed_nodes(&arms), (1..=replicas).collect::<Vec<_>>(), "{level}");
        assert!(acknowledge(&mut rig, &arms).is_some());
    }
}

#[test]
fn change_between_the_read_and_the_wait_is_not_lost() {
    let (mut rig, arms) = arming();
    let ticket = acknowledge(&mut rig, &arms);
    assert_eq!(rig.answer(&arms[0], CHANGED), []);
    assert_eq!(armed_nodes(&wait(&mut rig, request(ticket))), [1, 2, 3]);
}

#[test]
fn replica_that_receives_a_write_later_fires_the_next_ticket() {
    let (mut rig, first) = parked();
    let second = rig.answer(&first[0], CHANGED);
    let ticket = acknowledge(&mut rig, &second);
    assert_eq!(wait(&mut rig, request(ticket)), []);
    assert_eq!(rig.answer(&first[1], CHANGED), [], "that ticket has fired");
    assert_eq!(armed_nodes(&rig.answer(&second[1], CHANGED)), [1, 2, 3]);
    assert_eq!(rig.counts, vec![Count::Ticket(TicketEnd::Changed); 2]);
}

#[test]
fn change_during_arming_lets_the_client_read_with_a_fired_ticket() {
    let (mut rig, arms) = arming();
    let ticket = ticket_in(&rig.answer(&arms[0], CHANGED));
    assert!(ticket.is_some());
    assert_eq!(armed_nodes(&wait(&mut rig, request(ticket))), [1, 2, 3]);
}

#[test]
fn ticket_counts_as_fired_for_another_coordinator_keyspace_selection_or_level() {
    let (mut rig, arms) = arming();
    let ticket = acknowledge(&mut rig, &arms).unwrap();
    let own = request(Some(ticket));
    let others = [
        request(Some(Ticket { node: node(2), ..ticket })),
        request(Some(Ticket { generation: ticket.generation - 1, ..ticket })),
        WaitRequest { keyspace: name_of("strict"), ..own.clone() },
        WaitRequest { selection: WatchSelection::Key(key("other")), ..own.clone() },
        WaitRequest { level: LEVEL_ALL, ..own.clone() },
    ];
    for other in others {
        assert_eq!(armed_nodes(&wait(&mut rig, other.clone())), [1, 2, 3], "{other:?}");
    }
    assert_eq!(wait(&mut rig, own.clone()), []);
    assert_eq!(armed_nodes(&wait(&mut rig, own)), [1, 2, 3], "a second wait must not displace the first");
}

#[test]
fn ticket_fires_at_a_new_epoch_a_death_or_its_age() {
    let (mut rig, _) = parked();
    assert_eq!(rig.change_ring(|_| ()), []);
    assert_eq!(armed_nodes(&rig.change_epoch()), [1, 2, 3]);

    let (mut rig, _) = parked();
    assert_eq!(armed_nodes(&rig.peers(&[(3, PeerState::Dead)])), [1, 2]);

    let (mut rig, _) = parked();
    assert_eq!(rig.pass(4_500_000), []);
    assert_eq!(armed_nodes(&rig.pass(500_000)[..3]), [1, 2, 3]);
    rig.pass(5_000_000);
    assert_eq!(rig.machine.tickets(), 0, "the client has not returned");
}

#[test]
fn ticket_fires_when_a_watched_value_expires() {
    let (mut rig, arms) = arming();
    let ticket = acknowledge(&mut rig, &arms);
    assert_eq!(wait(&mut rig, WaitRequest { expires_at_ms: Some(WALL_MS + 300), ..request(ticket) }), []);
    assert_eq!(rig.pass(299_000), []);
    assert_eq!(armed_nodes(&rig.pass(1_000)), [1, 2, 3]);
}

#[test]
fn late_or_busy_replica_shortens_the_ticket_to_a_second() {
    for answer in [ARMED, Body::Refused(Refusal::Busy)] {
        let (mut rig, arms) = arming();
        assert_eq!(rig.pass(99_000), []);
        let ticket = ticket_in(&rig.pass(401_000));
        assert_eq!(rig.answer(&arms[2], answer), []);
        assert_eq!(wait(&mut rig, request(ticket)), []);
        assert_eq!(rig.pass(999_000), []);
        assert_eq!(armed_nodes(&rig.pass(1_000)), [1, 2, 3]);
    }
}

#[test]
fn waits_take_no_capacity_from_other_requests() {
    let mut rig = Rig::with_capacity(1);
    for _ in 0..100 {
        let arms = wait(&mut rig, request(None));
        let ticket = acknowledge(&mut rig, &arms);
        assert_eq!(wait(&mut rig, request(ticket)), []);
    }
    assert_eq!(brief(&rig.get(get()))[0], (1, "full"));
}

#[test]
fn tickets_are_bounded_in_number_and_size() {
    // This coordinator's share is 8,192 tickets and 2 MiB.
    let pool = CoordinatorPool::new(16).unwrap();
    let config = Config { pool, ..Config::new(node(1), dc(), 4, 1) };
    let mut rig = Rig::without_ring();
    rig.machine = Coordinator::new(config);
    rig.adopt(record(3));
    rig.peers(&[(2, PeerState::Alive), (3, PeerState::Alive)]);
    for (key_bytes, admitted) in [(1, TICKETS_MAX / 8), (512, TICKETS_MAX / 16)] {
        let selection = WatchSelection::Key(Key::new(vec![b'k'; key_bytes]).unwrap());
        let request = WaitRequest { selection, ..request(None) };
        for _ in 0..admitted {
            assert_eq!(armed_nodes(&wait(&mut rig, request.clone())), [1, 2, 3]);
        }
        assert_eq!(ticket_in(&wait(&mut rig, request)), None);
        rig.pass(5_000_000);
    }
}

#[test]
fn watch_of_a_range_needs_a_grouped_keyspace() {
    let selection = WatchSelection::Range(GroupRange::whole(KeyGroup::named(b"g").unwrap()));
    let sent = wait(&mut Rig::new(), WaitRequest { selection, ..request(None) });
    assert_eq!(outcome(&sent), Outcome::Failed(Failure::NotGrouped));
}
