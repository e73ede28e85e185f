//! The full handoff of node 1, after the ring has excluded node 4.
//!
//! I-168: a data directory confirms an exclusion only after a majority of each key's replicas has fetched all
//! that it stored then. Also checked by `actors/membership/src/tests/dead_members.rs`.

use super::*;
use anser_model::ring::MoveProgress;

const FETCHED: Body = Body::Synced(SyncReply::TreeRepaired { keys: 0, bytes: 0 });

fn excluding(before: &Record, silent: u8) -> Arc<Record> {
    let mut record = before.with_transitions(&[(node(silent), MemberState::Replaced)]).unwrap();
    record.track_confirmations(before, |other| *other == node(silent), |_| false);
    Arc::new(record)
}

impl Rig {
    /// The shard has yet to report its hints under the record.
    fn asked_to_confirm(record: &Arc<Record>, alive: &[u8]) -> Rig {
        let mut rig = Rig::new();
        rig.holds(None);
        rig.alive(alive);
        assert_eq!(rig.step(Some(Event::Fact(Fact::RingAdopted(Arc::clone(record))))), []);
        rig
    }

    fn reports(&mut self, has_hint: bool, ring_version: RingVersion) -> Vec<Envelope> {
        let trees = Arc::new(has_hint.then_some((self.tree, Lsn(5))).into_iter().collect());
        self.step(Some(Event::Fact(Fact::HintsChanged { shard: 0, trees, ring_version })))
    }

    /// Runs one pass, in which the requests that `succeeds` selects do. Returns their partitions.
    fn run_pass(&mut self, succeeds: impl Fn(&Envelope) -> bool) -> BTreeSet<u32> {
        let mut fetched = BTreeSet::new();
        let mut asked = self.pass(PASS_INTERVAL_MS);
        while let Some(request) = asked.pop() {
            let is_fetch = matches!(request.body, Body::Sync(SyncRequest::RepairTree { .. }));
            if is_fetch && succeeds(&request) {
                fetched.insert(request.to.slot);
                asked.extend(self.answer(&request, FETCHED));
            } else {
                asked.extend(self.answer(&request, Body::Refused(Refusal::Busy)));
            }
        }
        fetched
    }
}

#[test]
fn node_confirms_only_when_another_replica_has_fetched_each_of_its_replicas() {
    let record = excluding(&ring(4), 4);
    let mut rig = Rig::asked_to_confirm(&record, &[2, 3]);
    rig.reports(false, record.ring_version);
    let is_own = |partition: &u16| {
        let mut replicas = record.placement.replicas(&record.keyspaces[0].replicas, PartitionId(*partition));
        replicas.any(|member| member.node == node(1))
    };
    let mut own: BTreeSet<u32> = (0..8).filter(is_own).map(u32::from).collect();
    let last = own.pop_last().unwrap();
    assert_eq!(rig.run_pass(|request| request.to.slot != last), own);
    assert_eq!(rig.confirmed, None);
    assert_eq!(rig.run_pass(|_| true), [last].into());
    assert_eq!(rig.confirmed, Some(record.ring_version));
    assert_eq!(rig.store.next_timeout(), None);
}

#[test]
fn node_confirms_only_when_a_majority_has_fetched_its_hint() {
    let record = excluding(&ring(4), 4);
    let mut rig = Rig::asked_to_confirm(&record, &[2, 3]);
    assert_eq!(rig.run_pass(|_| true), [].into(), "the shard may have hints that it has not reported");
    assert_eq!(rig.confirmed, None);
    let asked = rig.reports(true, record.ring_version);
    assert_eq!(asked, []);
    let hinted = u32::from(rig.tree.partition.0);
    rig.run_pass(|request| request.to.slot != hinted || request.to.node == node(2));
    assert_eq!(rig.confirmed, None);
    rig.run_pass(|_| true);
    assert_eq!(rig.confirmed, Some(record.ring_version));
}

#[test]
fn fetch_for_an_earlier_exclusion_does_not_count() {
    let first = excluding(&ring(5), 5);
    let mut rig = Rig::asked_to_confirm(&first, &[2, 3]);
    rig.reports(false, first.ring_version);
    let asked = rig.pass(PASS_INTERVAL_MS);
    let second = excluding(&first, 4);
    rig.step(Some(Event::Fact(Fact::RingAdopted(Arc::clone(&second)))));
    rig.reports(false, second.ring_version);
    let late = asked.first().unwrap();
    let mut next: Vec<Envelope> = asked.iter().flat_map(|request| rig.answer(request, FETCHED)).collect();
    assert_eq!(next.pop(), None);
    assert!(rig.run_pass(|_| true).contains(&late.to.slot));
    assert_eq!(rig.confirmed, Some(second.ring_version));
}

/// A replica refuses a second fetch of a large group, and reports the first when it ends.
#[test]
fn fetch_that_outlasts_every_timeout_counts_unless_the_ring_has_asked_again() {
    for has_asked_again in [false, true] {
        let mut record = excluding(&ring(5), 5);
        let mut rig = Rig::asked_to_confirm(&record, &[2, 3]);
        rig.reports(false, record.ring_version);
        let slow = rig.pass(PASS_INTERVAL_MS);
        let slow_partition = slow.first().unwrap().to.slot;
        if has_asked_again {
            record = excluding(&record, 4);
            rig.step(Some(Event::Fact(Fact::RingAdopted(Arc::clone(&record)))));
            rig.reports(false, record.ring_version);
            rig.pass(PASS_INTERVAL_MS);
        }
        let mut repeated = rig.pass(HANDOFF_MS_MAX);
        while let Some(request) = repeated.pop() {
            repeated.extend(rig.answer(&request, Body::Refused(Refusal::Busy)));
        }
        for request in &slow {
            assert_eq!(rig.answer(request, FETCHED), []);
        }
        assert_eq!(rig.run_pass(|_| true).contains(&slow_partition), has_asked_again);
        assert_eq!(rig.confirmed, Some(record.ring_version));
    }
}

#[test]
fn target_of_a_move_is_not_asked_while_the_current_replicas_suffice() {
    let replaced = excluding(&ring(4), 4);
    let moving = replaced.advance_moves(|_| MoveProgress::InFlight, |_| true, |other| *other != node(4));
    let record = Arc::new(moving.unwrap());
    let mut rig = Rig::asked_to_confirm(&record, &[2, 3]);
    rig.reports(false, record.ring_version);
    rig.run_pass(|request| {
        let mut moves = record.moves.iter().filter(|one| u32::from(one.partition.0) == request.to.slot);
        assert!(!moves.any(|one| one.joins.is_some_and(|target| target.node == request.to.node)));
        true
    });
    assert_eq!(rig.confirmed, Some(replaced.ring_version));
}
