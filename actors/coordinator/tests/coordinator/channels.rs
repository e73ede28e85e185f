//! Single-step tests of the rules of pub/sub that the simulator does not reach.

use crate::rig::*;
use anser_machine::{Event, Fact};
use anser_model::KeyspaceId;
use anser_proto::channel::{Broadcast, ChannelReply, ChannelRequest, Message, Position};
use anser_proto::{Body, Envelope, Refusal, Version};

fn upgraded(mut rig: Rig) -> Rig {
    rig.handle(Event::Fact(Fact::ClusterProtocol(Version::FOUR)));
    rig
}

fn publish(rig: &mut Rig, sizes: &[usize]) -> Vec<Envelope> {
    let message = |size: &usize| Message {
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
    let mut rig = upgraded(Rig::new());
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
    let mut rig = upgraded(Rig::new());
    let sent = batch(&publish(&mut rig, &[1]));
    assert_eq!(batch(&rig.pass(29_000_000)), sent);
    let gap =
        Broadcast { first: Position { number: 1, ..sent.first }, follows_gap: true, messages: Vec::new() };
    assert_eq!(batch(&rig.pass(3_100_000)), gap);
}

#[test]
fn old_and_large_clusters_have_no_channels() {
    for mut rig in [Rig::new(), upgraded(Rig::serving(record(65), 1))] {
        assert!(matches!(
            publish(&mut rig, &[1])[..],
            [Envelope { body: Body::Refused(Refusal::NotServing), .. }]
        ));
    }
    assert_eq!(publish(&mut upgraded(Rig::serving(record(64), 1)), &[1]).len(), 64);
}

#[test]
fn forgetting_the_senders_replaces_the_inbox() {
    let mut rig = upgraded(Rig::new());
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
