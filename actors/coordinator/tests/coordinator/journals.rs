//! Single-step tests of the tickets that bring the changes from the replicas' journals.

use crate::rig::*;
use anser_model::KeyspaceId;
use anser_model::group::{GroupRange, KeyGroup};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::queries::watch::{
    ChangesReply, Following, JournalExcerpt, JournalPosition, Ticket, WaitRequest, WatchSelection,
};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope, Refusal};

fn grouped() -> Rig {
    let mut record = record(3);
    record.grouped.insert(KeyspaceId(1));
    Rig::serving(record, 100)
}

fn position(number: u64) -> JournalPosition {
    JournalPosition { owner: 1, number }
}

/// Sends a wait, and returns the resulting messages in the order of their receivers.
fn follow(rig: &mut Rig, ticket: Option<Ticket>, following: Following) -> Vec<Envelope> {
    let selection = WatchSelection::Range(GroupRange::whole(KeyGroup::named(b"g").unwrap()));
    let wait =
        WaitRequest { keyspace: name_of("default"), selection, level: None, ticket, expires_at_ms: None };
    let mut sent =
        rig.ask_within(6_000_000, session(), Body::Client(ClientRequest::wait(wait, Some(following))));
    sent.sort_by_key(|sent| sent.to.node);
    sent
}

fn excerpt(number: u64, keys: Option<&[&'static str]>) -> Body {
    let keys = keys.map(|keys| keys.iter().copied().map(key).collect());
    Body::Replicated(ReplicaReply::Journal(Box::new(JournalExcerpt { position: position(number), keys })))
}

fn changes(sent: &[Envelope]) -> ChangesReply {
    let Outcome::Changes(mut changes) = outcome(sent) else { panic!("{sent:?}") };
    changes.replicas.sort_by_key(|(node, _)| *node);
    *changes
}

/// The position from which each replica is asked, in the order of the replicas.
fn asked_since(mut sent: Vec<Envelope>) -> Vec<Option<JournalPosition>> {
    sent.sort_by_key(|sent| sent.to.node);
    let since = |sent: Envelope| match sent.body {
        Body::Replicate(ReplicaRequest::Follow(follow)) => follow.since,
        other => panic!("{other:?}"),
    };
    sent.into_iter().map(since).collect()
}

#[test]
fn ticket_brings_the_keys_of_all_journals_and_arms_again_from_the_new_positions() {
    let mut rig = grouped();
    let asked = follow(&mut rig, None, Following::default());
    assert_eq!(rig.answer(&asked[0], excerpt(1, Some(&["{g}a", "{g}b"]))), []);
    assert_eq!(rig.answer(&asked[0], excerpt(9, Some(&["{g}z"]))), [], "a duplicated request");
    assert_eq!(rig.answer(&asked[1], excerpt(2, Some(&["{g}b", "{g}c"]))), []);
    let reply = changes(&rig.answer(&asked[2], excerpt(3, Some(&[]))));
    assert_eq!(reply.keys, Some(["{g}a", "{g}b", "{g}c"].map(key).into()));
    assert_eq!(reply.replicas, [1, 2, 3].map(|n| (node(n), Some(position(n.into())))));

    let positions = vec![(node(3), position(3)), (node(1), position(1))];
    assert_eq!(follow(&mut rig, Some(reply.ticket), Following { positions, is_patient: false }), []);
    let asked = rig.answer(&asked[1], Body::Replicated(ReplicaReply::Changed));
    assert_eq!(asked_since(asked), [Some(position(1)), None, Some(position(3))]);
}

#[test]
fn gap_in_one_journal_makes_the_changes_unknown() {
    let mut rig = grouped();
    let asked = follow(&mut rig, None, Following::default());
    rig.answer(&asked[0], excerpt(1, Some(&["{g}a"])));
    rig.answer(&asked[1], excerpt(1, None));
    assert_eq!(changes(&rig.answer(&asked[2], excerpt(1, Some(&["{g}a"])))).keys, None);
}

#[test]
fn notice_waits_for_the_other_journals_and_then_fires_the_ticket() {
    let mut rig = grouped();
    let asked = follow(&mut rig, None, Following::default());
    rig.answer(&asked[0], excerpt(1, Some(&[])));
    assert_eq!(rig.answer(&asked[0], Body::Replicated(ReplicaReply::Changed)), []);
    rig.answer(&asked[1], excerpt(1, Some(&[])));
    let reply = changes(&rig.answer(&asked[2], excerpt(1, Some(&[]))));
    assert_eq!(follow(&mut rig, Some(reply.ticket), Following::default()).len(), 3);
}

#[test]
fn silent_replica_has_no_position_and_a_stopped_one_is_omitted() {
    for (is_patient, waits_us) in [(false, 0), (true, 700_000)] {
        let mut rig = grouped();
        let asked = follow(&mut rig, None, Following { positions: Vec::new(), is_patient });
        rig.answer(&asked[0], excerpt(1, Some(&[])));
        rig.refuse(&asked[1], Refusal::NotServing);
        assert_eq!(rig.pass(waits_us), []);
        let reply = changes(&rig.pass(500_000));
        assert_eq!(reply.replicas, [(node(1), Some(position(1))), (node(3), None)]);
    }
}

#[test]
fn replica_that_returns_fires_the_ticket() {
    let mut rig = grouped();
    rig.peers(&[(3, PeerState::Dead)]);
    let asked = follow(&mut rig, None, Following::default());
    rig.answer(&asked[0], excerpt(1, None));
    let reply = changes(&rig.answer(&asked[1], excerpt(1, None)));
    assert_eq!(follow(&mut rig, Some(reply.ticket), Following::default()), []);
    assert_eq!(asked_since(rig.peers(&[(3, PeerState::Alive)])).len(), 3);
}

#[test]
fn node_without_a_quorum_follows_no_journals() {
    let mut rig = grouped();
    rig.peers(&[(2, PeerState::Dead), (3, PeerState::Dead)]);
    let refusal = outcome(&follow(&mut rig, None, Following::default()));
    assert_eq!(refusal, Outcome::Failed(Failure::Unavailable { needed: 2, alive: 1 }));
}
