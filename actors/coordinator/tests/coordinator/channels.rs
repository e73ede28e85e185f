//! Single-step tests of the rules of pub/sub that the simulator does not reach.

use crate::rig::*;
use anser_model::KeyspaceId;
use anser_proto::indirect::{Content, Indirect};
use anser_proto::pubsub::{Broadcast, ChannelMessage, ChannelReply, ChannelRequest, Position};
use anser_proto::{Body, Envelope, OpId, Refusal};

fn publish(rig: &mut Rig, sizes: &[usize]) -> Vec<Envelope> {
    let message = |size: &usize| ChannelMessage {
        keyspace: KeyspaceId(1),
        channel: "c".into(),
        payload: vec![0; *size].into(),
    };
    rig.ask(session(), Body::Channel(ChannelRequest::Publish(sizes.iter().map(message).collect())))
}

/// The last batch for node 2.
fn batch(sent: &[Envelope]) -> Broadcast {
    let to_second: Vec<&Body> =
        sent.iter().filter(|sent| sent.to.node == node(2)).map(|sent| &sent.body).collect();
    let [.., Body::Channel(ChannelRequest::Broadcast(batch))] = to_second[..] else { panic!("{sent:?}") };
    batch.clone()
}

fn acknowledge(rig: &mut Rig, next: Position) -> Vec<Envelope> {
    rig.ask(coordinator_of(2), Body::ChannelReply(ChannelReply::Received(next)))
}

#[test]
fn member_has_one_bounded_batch_in_flight() {
    let mut rig = Rig::new();
    let Broadcast { first, messages, .. } = batch(&publish(&mut rig, &[100_000, 100_000, 1 << 20]));
    assert_eq!(messages.len(), 2);
    assert_eq!(publish(&mut rig, &[1]).len(), 1, "only the reply");
    assert_eq!(acknowledge(&mut rig, Position { incarnation: !first.incarnation, number: 2 }), []);
    let second = batch(&acknowledge(&mut rig, Position { number: 2, ..first }));
    assert_eq!((second.first.number, second.messages.len()), (2, 1));
    assert_eq!(acknowledge(&mut rig, Position { number: 2, ..first }), []);
}

#[test]
fn backlog_keeps_a_message_for_thirty_seconds() {
    let mut rig = Rig::new();
    let sent = batch(&publish(&mut rig, &[1]));
    assert_eq!(batch(&rig.pass(29_000_000)), sent);
    let gap =
        Broadcast { first: Position { number: 1, ..sent.first }, follows_gap: true, messages: Vec::new() };
    assert_eq!(batch(&rig.pass(3_100_000)), gap);
}

#[test]
fn large_clusters_have_no_channels() {
    let sent = publish(&mut Rig::serving(record(65), 1), &[1]);
    assert!(matches!(sent[..], [Envelope { body: Body::Refused(Refusal::NotServing), .. }]));
    assert_eq!(publish(&mut Rig::serving(record(64), 1), &[1]).len(), 64);
}

#[test]
fn forgetting_the_senders_replaces_the_inbox() {
    let mut rig = Rig::new();
    let opened = rig.ask(session(), Body::Channel(ChannelRequest::Collect(None)));
    let Body::ChannelReply(ChannelReply::Opened(position)) = opened[0].body else { panic!("{opened:?}") };
    assert_eq!(rig.ask(session(), Body::Channel(ChannelRequest::Collect(Some(position)))), []);
    for incarnation in 0..=1024 {
        let batch = Broadcast {
            first: Position { incarnation, number: 0 },
            follows_gap: false,
            messages: Vec::new(),
        };
        let sent = rig.ask(coordinator_of(2), Body::Channel(ChannelRequest::Broadcast(batch)));
        assert_eq!(matches!(sent[0].body, Body::ChannelReply(ChannelReply::Opened(_))), incarnation == 1024);
    }
}

fn indirect(origin: u8, destination: u8, content: Content) -> Body {
    let op = OpId { generation: 9, seq: 9 };
    Body::Indirect(Box::new(Indirect { origin: node(origin), destination: node(destination), op, content }))
}

/// The batch for node 2 that is sent through node 3, if any.
fn relayed(sent: &[Envelope]) -> Option<Broadcast> {
    sent.iter().find_map(|message| {
        let Body::Indirect(indirect) = &message.body else { return None };
        let Content::Broadcast(batch) = &indirect.content else { return None };
        assert_eq!((indirect.origin, message.to.node, indirect.destination), (node(1), node(3), node(2)));
        Some(batch.clone())
    })
}

/// Publishes a message that only node 3 acknowledges. Returns its batch.
fn publish_during_cut(rig: &mut Rig) -> Broadcast {
    let first = batch(&publish(rig, &[1]));
    let next = Position { number: 1, ..first.first };
    rig.ask(coordinator_of(3), Body::ChannelReply(ChannelReply::Received(next)));
    first
}

#[test]
fn silent_member_gets_its_batches_through_another_until_it_answers_directly() {
    let mut rig = Rig::new();
    let sent = publish_during_cut(&mut rig);
    let at = |number| Position { number, ..sent.first };
    assert_eq!(relayed(&rig.pass(1_200_000)), None, "two direct sends");
    assert_eq!(relayed(&rig.pass(1_000)).as_ref(), Some(&sent));
    rig.ask(coordinator_of(3), indirect(2, 1, Content::Received(at(1))));

    let second = publish(&mut rig, &[1]);
    assert_eq!(relayed(&second).map(|batch| batch.first), Some(at(1)));
    assert_eq!(batch(&second), Broadcast { first: at(1), follows_gap: false, messages: Vec::new() });
    assert_eq!(batch(&acknowledge(&mut rig, at(1))).messages.len(), 1);
    rig.ask(coordinator_of(3), indirect(2, 1, Content::Received(at(2))));

    let third = publish(&mut rig, &[1]);
    assert_eq!((relayed(&third), batch(&third).messages.len()), (None, 1));
}

#[test]
fn relayed_batch_counts_under_the_name_of_its_origin() {
    let mut rig = Rig::new();
    let message = ChannelMessage { keyspace: KeyspaceId(1), channel: "c".into(), payload: "p".into() };
    let first = Position { incarnation: 7, number: 0 };
    let sent = Broadcast { first, follows_gap: false, messages: vec![message.clone()] };
    rig.ask(session(), Body::Channel(ChannelRequest::Collect(None)));
    let reply = rig.ask(coordinator_of(3), indirect(2, 1, Content::Broadcast(sent.clone())));
    assert_eq!(brief(&reply), [(3, "indirect")]);
    assert_eq!(reply[0].body, indirect(1, 2, Content::Received(Position { number: 1, ..first })));
    rig.ask(coordinator_of(2), Body::Channel(ChannelRequest::Broadcast(sent)));
    assert_eq!(rig.machine.inbox_bytes(), message.bytes(), "the direct copy is a duplicate");
}

#[test]
fn relay_makes_one_hop_between_members() {
    let mut rig = Rig::new();
    for (from, origin, destination, hops) in [(2, 2, 3, 1), (3, 2, 3, 0), (2, 2, 9, 0), (2, 9, 1, 0)] {
        let sent = rig.ask(coordinator_of(from), indirect(origin, destination, Content::Probe));
        assert_eq!(brief(&sent), vec![(3, "indirect"); hops]);
    }
    let ack = rig.ask(coordinator_of(3), indirect(3, 2, Content::ProbeAck));
    assert_eq!(ack[0].op, OpId { generation: 9, seq: 9 }, "it must reach the coordinator that asked");
}
