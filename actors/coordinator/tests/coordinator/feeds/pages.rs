//! The keys that a page reports, against replicas that are tables of entries.

use super::*;
use crate::scans::registers::{decide, promise, value};
use anser_model::state::register::{Ballot, Register};
use anser_model::state::{Supersedes, TokenClocks, Write};
use anser_model::types::operation::{Command, PieceCommand};
use anser_model::{DotAuthor, GcGeneration, Hlc, Key, KeyState, RequestId, VersionBody};
use anser_proto::client::{Failure, PutRequest};
use anser_proto::feed::changes::{ChangeEntry, ChangeListing};
use anser_proto::feed::read::{FeedKey, FeedPage, FeedPageRequest};
use anser_proto::objection::Objection;
use anser_proto::queries::range::Boundary;
use anser_proto::queries::scan::{KeyContent, KeyFingerprint, WantedStates};
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Refusal};
use std::collections::{BTreeMap, VecDeque};

/// The replicas of partition 0. A key is one byte, which is also its position.
#[derive(Default)]
struct Replicas {
    /// Each node's state of each key, and whether it is changed.
    entries: BTreeMap<(u8, u8), (KeyState, bool)>,
    new: Vec<u8>,
    silent: Vec<u8>,
    /// The nodes whose owner ID has changed.
    rebuilt: Vec<u8>,
}

impl Replicas {
    fn set(&mut self, nodes: &[u8], key: u8, state: &KeyState, is_changed: bool) {
        self.entries.extend(nodes.iter().map(|n| ((*n, key), (state.clone(), is_changed))));
    }

    fn entry(&self, n: u8, key: u8, wanted: &WantedStates) -> ChangeEntry {
        let (state, is_changed) = self.entries.get(&(n, key)).cloned().unwrap_or_default();
        let fingerprint = KeyFingerprint { position: key.into(), hash: state.digest() };
        let is_wanted = matches!(wanted, WantedStates::Except(known) if !known.contains(&fingerprint));
        let state = is_wanted.then(|| state.encode());
        let key = Key::new(bytes::Bytes::from(vec![key])).unwrap();
        ChangeEntry { fingerprint, key, state, is_changed }
    }

    fn answer(&self, asked: &Envelope) -> Option<Body> {
        let n = number(asked.to.node);
        let entries = match &asked.body {
            Body::Replicate(ReplicaRequest::ListChanges(it)) => {
                let own = self.entries.keys().filter(|(holder, _)| *holder == n);
                let all = own.map(|(_, key)| self.entry(n, *key, &it.list.states));
                all.filter(|entry| it.is_full || entry.is_changed).collect()
            }
            Body::Replicate(ReplicaRequest::LookUpChanges(it)) => {
                it.keys.iter().map(|key| self.entry(n, key.as_bytes()[0], &it.states)).collect()
            }
            _ => return None,
        };
        let listing = ChangeListing {
            entries,
            next: None,
            owner: self.rebuilt.contains(&n).into(),
            is_continuous: !self.new.contains(&n),
        };
        Some(Body::Replicated(ReplicaReply::Changes(Box::new(listing))))
    }

    /// Answers all listings and lookups twice, and returns the other messages.
    fn serve(&self, rig: &mut Rig, sent: Vec<Envelope>) -> Vec<Envelope> {
        let mut queue = VecDeque::from(sent);
        let mut others = Vec::new();
        while let Some(asked) = queue.pop_front() {
            match self.answer(&asked) {
                Some(_) if self.silent.contains(&number(asked.to.node)) => {}
                Some(body) => {
                    queue.extend(rig.answer(&asked, body.clone()));
                    queue.extend(rig.answer(&asked, body));
                }
                None => others.push(asked),
            }
        }
        others
    }

    fn read(&self, rig: &mut Rig, awaited: &[u8]) -> Vec<Envelope> {
        let sent = send(rig, page_request(awaited));
        self.serve(rig, sent)
    }
}

const ALL: &[u8] = &[1, 2, 3];

fn page_request(awaited: &[u8]) -> FeedRequest {
    request(FeedAction::Page(FeedPageRequest {
        partition: PartitionId(0),
        from: Boundary::default(),
        last: u32::MAX,
        is_typed: false,
        awaited: awaited.iter().copied().map(node).collect(),
    }))
}

fn live() -> KeyState {
    state(&[(1, "v")])
}

fn page(sent: &[Envelope]) -> FeedPage {
    let FeedReply::Page(page) = reply(sent) else { panic!("{sent:?}") };
    page
}

fn events(sent: &[Envelope]) -> Vec<String> {
    let event = |change: &FeedKey| match &change.content {
        Some(KeyContent::Values(all)) => format!("{}={}", change.key, String::from_utf8_lossy(&all[0].value)),
        None => format!("delete {}", change.key),
        other => panic!("{other:?}"),
    };
    let page = page(sent);
    page.changes.iter().map(event).chain(page.is_resync.then(|| "resync".to_owned())).collect()
}

fn linearizable() -> Rig {
    let mut record = record(3);
    record.linearizable.insert(KEYSPACE);
    rig_of(record)
}

/// I-298: a page resynchronizes its range unless a majority of the current replicas has answered and is
/// continuous.
#[test]
fn rebuilt_minority_repeats_no_key_and_a_rebuilt_majority_resynchronizes() {
    let mut rig = rig_of(record(3));
    let mut replicas = Replicas { new: vec![3], ..Replicas::default() };
    replicas.set(ALL, b'a', &live(), true);
    replicas.set(&[1, 2], b'b', &KeyState::default(), true);
    replicas.set(&[1, 2], b'c', &live(), false);
    replicas.set(&[3], b'c', &live(), true);
    assert_eq!(events(&replicas.read(&mut rig, ALL)), ["a=v", "delete b"]);
    replicas.new.push(2);
    replicas.set(&[2], b'c', &live(), true);
    assert_eq!(events(&replicas.read(&mut rig, ALL)), ["a=v", "c=v", "resync"]);
}

/// I-296: a page skips a changed key only if it is live, and a continuous replica has the merged state in an
/// unchanged entry.
#[test]
fn replica_that_never_had_a_key_does_not_hide_its_delete() {
    let mut replicas = Replicas::default();
    replicas.set(&[2], b'a', &KeyState::default(), true);
    assert_eq!(events(&replicas.read(&mut rig_of(record(3)), ALL)), ["delete a"]);
}

/// I-297: every state that a page reports, or deletes by a resynchronization, is durable on a majority of
/// each replica set.
#[test]
fn state_of_a_minority_is_durable_on_a_majority_before_it_is_reported() {
    let mut rig = rig_of(record(3));
    let mut replicas = Replicas::default();
    replicas.set(&[2], b'a', &live(), true);
    let stores = replicas.read(&mut rig, ALL);
    assert_eq!(brief(&stores), [(1, "store"), (3, "store")]);
    let lookup = rig.held(&stores[0]);
    assert!(replicas.serve(&mut rig, lookup).is_empty(), "the replica has lost the unsynced state");
    replicas.set(&[3], b'a', &live(), true);
    let lookup = rig.held(&stores[1]);
    assert_eq!(events(&replicas.serve(&mut rig, lookup)), ["a=v"]);
}

#[test]
fn resynchronization_writes_back_the_tombstones_that_it_omits() {
    let mut rig = rig_of(record(3));
    let mut replicas = Replicas { new: ALL.to_vec(), ..Replicas::default() };
    replicas.set(&[1], b'a', &minted(&PutRequest { body: VersionBody::Tombstone, ..put(1, "") }), true);
    let stores = replicas.read(&mut rig, ALL);
    assert_eq!(sorted(&stores), [(2, "store"), (3, "store")]);
    assert_eq!(events(&rig.durable(&stores[0])), ["resync"]);
}

#[test]
fn page_waits_for_a_silent_replica_only_if_it_is_awaited() {
    let mut rig = rig_of(record(3));
    let mut replicas = Replicas { silent: vec![1], ..Replicas::default() };
    replicas.set(ALL, b'a', &live(), true);
    assert_eq!(page(&replicas.read(&mut rig, &[2, 3])).answered, [node(2), node(3)]);
    assert!(replicas.read(&mut rig, ALL).is_empty());
    let lookups = rig.pass(ANSWER_US / 3);
    assert_eq!(events(&replicas.serve(&mut rig, lookups)), ["a=v"]);
}

/// Node 1 is new, and all have an old key. Serves a page except for node 3, whose full listing is returned.
fn page_with_a_straggler(rig: &mut Rig, state: &KeyState) -> (Replicas, Envelope) {
    let mut replicas = Replicas { new: vec![1], ..Replicas::default() };
    replicas.set(&[1], b'a', state, true);
    replicas.set(&[2, 3], b'a', state, false);
    let sent = send(rig, page_request(&[]));
    let mut full = rig.answer(&sent[0], replicas.answer(&sent[0]).unwrap());
    full.sort_by_key(|listing| listing.to.node);
    let late = full.pop().unwrap();
    assert_eq!(late.to.node, node(3));
    assert!(replicas.serve(rig, full).is_empty());
    (replicas, late)
}

#[test]
fn page_waits_for_a_replica_that_can_prevent_a_resynchronization() {
    for (mut rig, state) in [(rig_of(record(3)), live()), (linearizable(), value("v"))] {
        let (replicas, late) = page_with_a_straggler(&mut rig, &state);
        assert!(rig.pass(ANSWER_US / 2).is_empty());
        assert!(events(&replicas.serve(&mut rig, vec![late])).is_empty());
    }
}

#[test]
fn transient_refusal_causes_no_resynchronization() {
    for refusal in [Refusal::Busy, Refusal::NotSent, Refusal::NotServing, Refusal::Crashed] {
        let mut rig = rig_of(record(3));
        let (replicas, late) = page_with_a_straggler(&mut rig, &live());
        assert!(rig.refuse(&late, refusal).is_empty());
        let again = rig.pass(ANSWER_US / 4);
        assert!(events(&replicas.serve(&mut rig, again)).is_empty());
    }
}

#[test]
fn resynchronization_is_deferred_only_for_a_limited_time_and_if_it_is_avoidable() {
    let mut rig = rig_of(record(3));
    let (mut replicas, _) = page_with_a_straggler(&mut rig, &live());
    assert_eq!(events(&rig.pass(ANSWER_US * 3 / 4)), ["a=v", "resync"]);
    replicas.new.push(2);
    replicas.silent.push(3);
    assert_eq!(events(&replicas.read(&mut rig, &[])), ["a=v", "resync"]);
}

/// I-295: a page is merged from a majority of each replica set, read in one epoch and GC generation. Also
/// checked by `newer_gc_generation_discards_the_earlier_listings`.
#[test]
fn page_of_a_moving_partition_needs_both_majorities() {
    let (record, [leaves, stays, silent, joins]) = moving();
    let mut rig = rig_of(record);
    let mut replicas = Replicas { new: vec![joins], silent: vec![silent, joins], ..Replicas::default() };
    assert!(replicas.read(&mut rig, &[]).is_empty());
    replicas.silent.pop();
    replicas.set(&[leaves, stays], b'a', &live(), true);
    replicas.set(&[joins], b'b', &live(), true);
    let stores = replicas.read(&mut rig, &[]);
    assert_eq!(brief(&stores), [(joins, "store")]);
    assert_eq!(events(&rig.durable(&stores[0])), ["a=v"]);
}

#[test]
fn newer_gc_generation_discards_the_earlier_listings() {
    let mut rig = rig_of(record(3));
    let mut before = Replicas::default();
    before.set(ALL, b'a', &live(), true);
    let sent = send(&mut rig, page_request(ALL));
    assert!(before.serve(&mut rig, sent[..2].to_vec()).is_empty());
    let again = rig.refuse(&sent[2], Refusal::StaleGcGeneration(GcGeneration(1)));
    assert!(before.serve(&mut rig, sent).is_empty());
    assert!(page(&Replicas::default().serve(&mut rig, again)).changes.is_empty());
}

#[test]
fn replica_that_becomes_new_during_a_page_has_missed_it() {
    let mut rig = rig_of(record(3));
    let mut replicas = Replicas::default();
    replicas.set(&[1, 2], b'a', &live(), true);
    let sent = send(&mut rig, page_request(ALL));
    let lookup = sent.iter().flat_map(|asked| rig.answer(asked, replicas.answer(asked).unwrap())).collect();
    replicas.new.push(3);
    assert_eq!(page(&replicas.serve(&mut rig, lookup)).answered, [node(1), node(2)]);
}

#[test]
fn page_ends_before_it_has_too_many_write_backs() {
    let mut rig = rig_of(record(3));
    let mut replicas = Replicas::default();
    (1..=100).for_each(|key| replicas.set(&[1], key, &live(), true));
    let stores = replicas.read(&mut rig, ALL);
    let sent: Vec<Envelope> = stores.iter().flat_map(|store| rig.durable(store)).collect();
    assert_eq!(page(&sent).changes.len(), 64);
    assert_eq!(page(&sent).next, Some(Boundary::start_of(65)));
}

#[test]
fn undecided_register_is_written_back_and_then_read_through_consensus() {
    let mut rig = linearizable();
    let mut replicas = Replicas::default();
    replicas.set(ALL, b'a', &value("agreed"), true);
    replicas.set(&[1], b'b', &value("proposed"), true);
    let stores = replicas.read(&mut rig, ALL);
    assert_eq!(sorted(&stores), [(2, "store"), (3, "store")]);
    let read = rig.durable(&stores[0]);
    assert!(rig.durable(&stores[1]).is_empty());
    assert_eq!(events(&decide(&mut rig, &read[0], Some("decided".into()))), ["a=agreed", "b=decided"]);
}

#[test]
fn reads_of_a_page_survive_a_full_coordinator_and_a_damaged_collection() {
    let mut rig = linearizable();
    let mut replicas = Replicas::default();
    replicas.set(ALL, b'a', &promise(), true);
    replicas.set(ALL, b'b', &promise(), true);
    let reads = replicas.read(&mut rig, ALL);
    assert!(rig.answer_forward(&reads[1], Hlc(0), Outcome::Failed(Failure::Overloaded)).is_empty());
    let second = decide(&mut rig, &reads[0], None);
    let summary = rig.answer_forward(&second[0], Hlc(0), Outcome::Failed(Objection::LostPage.into()));
    let Body::ForwardExecute(read) = &summary[0].body else { panic!("{summary:?}") };
    assert_eq!(read.request.commands, [Command::Piece(PieceCommand::ReadUpTo(0))]);
    assert_eq!(events(&decide(&mut rig, &summary[0], None)), ["delete a", "delete b"]);
}

#[test]
fn proposal_that_a_replica_loses_during_the_page_is_not_taken_as_decided() {
    let mut rig = linearizable();
    let mut replicas = Replicas::default();
    replicas.set(&[1, 2], b'a', &value("proposed"), true);
    let sent = send(&mut rig, page_request(ALL));
    assert!(replicas.serve(&mut rig, sent[..1].to_vec()).is_empty());
    replicas.rebuilt.push(1);
    replicas.entries.remove(&(1, b'a'));
    assert_eq!(sorted(&replicas.serve(&mut rig, sent[1..].to_vec())), [(1, "store"), (3, "store")]);
}

#[test]
fn new_owner_id_of_a_continuous_replica_causes_no_resync() {
    let mut rig = linearizable();
    let mut replicas = Replicas { new: vec![3], ..Replicas::default() };
    replicas.set(&[1, 2], b'a', &value("old"), false);
    replicas.set(&[3], b'a', &value("old"), true);
    let mut sent = send(&mut rig, page_request(ALL));
    sent.sort_by_key(|listing| listing.to.node);
    let full_listings = rig.answer(&sent[2], replicas.answer(&sent[2]).unwrap());
    assert!(replicas.serve(&mut rig, full_listings[..1].to_vec()).is_empty());
    replicas.rebuilt.push(1);
    assert!(events(&replicas.serve(&mut rig, full_listings[1..].to_vec())).is_empty());
}

/// The state that node `n` mints on an empty replica. Higher nodes write later.
fn written(n: u8, value: Vec<u8>, seen: Supersedes) -> KeyState {
    let write = Write {
        rid: RequestId { writer: n.into(), seq: 1 },
        issued: Hlc::from_ms(WALL_MS + u64::from(n)),
        expires: None,
        body: VersionBody::Value(value.into()),
        seen,
        retry: false,
    };
    let mut state = KeyState::default();
    state.mint(DotAuthor { node: node(n), life: InstanceId(1) }, 1, &write).unwrap();
    state
}

#[test]
fn removal_of_a_sibling_is_reported_although_it_restores_an_unchanged_fingerprint() {
    let blind = written(2, b"blind".to_vec(), Supersedes::Older);
    let context = blind.context().clone();
    let rids = vec![blind.live()[0].0.hash64()];
    let before =
        written(3, b"v".to_vec(), Supersedes::Token { context, rids, clocks: TokenClocks::default() });
    let mut after = before.clone();
    after.merge(&written(1, b"sibling".to_vec(), Supersedes::Nothing));
    assert_eq!(after.live().len(), 2);
    after.merge(&blind);
    assert_eq!(after.digest(), before.digest());
    for unchanged in 1..=3 {
        let mut replicas = Replicas::default();
        replicas.set(ALL, b'a', &after, true);
        replicas.set(&[unchanged], b'a', &before, false);
        replicas.set(ALL, b'b', &after, true);
        replicas.set(&[unchanged], b'b', &after, false);
        assert_eq!(events(&replicas.read(&mut rig_of(record(3)), ALL)), ["a=v"]);
    }
}

#[test]
fn large_value_has_a_page_of_its_own() {
    let mut replicas = Replicas::default();
    replicas.set(ALL, 2, &written(1, vec![0; 2 << 20], Supersedes::Nothing), true);
    for (small, next) in [(3, 3), (1, 2)] {
        replicas.set(ALL, small, &live(), true);
        let page = page(&replicas.read(&mut rig_of(record(3)), ALL));
        assert_eq!((page.changes.len(), page.next), (1, Some(Boundary::start_of(next))));
    }
}

#[test]
fn page_of_a_grouped_keyspace_ends_at_a_key() {
    let mut record = record(3);
    record.grouped.insert(KEYSPACE);
    let mut replicas = Replicas::default();
    replicas.set(ALL, b'a', &live(), true);
    replicas.set(ALL, b'b', &written(1, vec![0; 2 << 20], Supersedes::Nothing), true);
    let sent = replicas.read(&mut rig_of(record), ALL);
    assert_eq!(events(&sent), ["a=v"]);
    assert_eq!(page(&sent).next, Some(Boundary { position: b'b'.into(), key: "b".into() }));
}

#[test]
fn repaired_key_is_looked_up_on_the_other_replicas_and_not_repeated() {
    let mut replicas = Replicas::default();
    replicas.set(&[1], b'a', &live(), true);
    replicas.set(&[2, 3], b'a', &live(), false);
    assert!(events(&replicas.read(&mut rig_of(record(3)), ALL)).is_empty());
}

#[test]
fn unchanged_entry_does_not_hide_a_new_sibling() {
    let before = written(1, b"old".to_vec(), Supersedes::Nothing);
    let mut after = before.clone();
    after.merge(&written(2, b"new".to_vec(), Supersedes::Nothing));
    assert_eq!(after.watermark(), before.watermark());
    let mut replicas = Replicas::default();
    replicas.set(&[1, 2], b'a', &after, true);
    replicas.set(&[3], b'a', &before, false);
    assert_eq!(page(&replicas.read(&mut rig_of(record(3)), ALL)).changes.len(), 1);
}

#[test]
fn register_with_a_higher_promise_is_read_although_an_unchanged_entry_has_it() {
    let mut challenged = value("old");
    let ballot = Ballot { owner: u64::MAX, ..challenged.register().unwrap().promised() };
    challenged.merge(&KeyState::from(Register::promise(ballot)));
    let mut rig = linearizable();
    let mut replicas = Replicas::default();
    replicas.set(&[1], b'a', &challenged, true);
    replicas.set(&[2, 3], b'a', &challenged, false);
    let reads = replicas.read(&mut rig, ALL);
    assert!(matches!(reads[0].body, Body::ForwardExecute(_)), "{reads:?}");
    assert_eq!(events(&decide(&mut rig, &reads[0], Some("decided".into()))), ["a=decided"]);
}

#[test]
fn page_of_a_linearizable_keyspace_ignores_its_site() {
    let mut record = two_sites();
    record.linearizable.insert(KEYSPACE);
    let sent = send(&mut rig_of(record), FeedRequest { site: Some(dc()), ..page_request(&[]) });
    assert!(sent.iter().any(|asked| (4..=6).contains(&number(asked.to.node))), "{sent:?}");
}
