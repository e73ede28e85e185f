//! When the driver replaces and removes a dead member.
//!
//! I-122: the wall clock alone removes no member: the proposer has seen it dead and replaced for
//! `replace_after`, or for `remove_after` if that is shorter.

use super::harness::{WALL_MS, config, genesis, genesis_of, member};
use super::single_node::{SingleNode, rumour, sent_gossip};
use crate::{MemberConfig, RemoveAfter};
use anser_machine::{Effect, Event, Fact};
use anser_model::ring::{DiskUsage, Guard, MemberState, MoveProgress, Record};
use anser_model::{ClusterId, DirectoryId, NodeId, RingVersion};
use anser_proto::quorum::gossip::{Gossip, PeerState};
use anser_proto::quorum::sync::MemberCondition;
use anser_proto::risk::RiskReport;
use std::sync::Arc;

const REPLACE_AFTER_MS: u64 = 10_000;
const HOUR_MS: u64 = 3_600_000;

/// Node 0 as the only voter. The members from 4 on never answer.
struct Driver {
    node: SingleNode,
    /// The guards that were published last.
    guards: Vec<Guard>,
    /// The members whose removal was last published as held.
    held_removals: usize,
}

impl Driver {
    fn new(mut record: Record, remove_after: RemoveAfter) -> Driver {
        let members = record.roster.len();
        record.voters = vec![member(0)];
        let replace_after_ms = Some(REPLACE_AFTER_MS);
        let config = MemberConfig { replace_after_ms, remove_after, ..config(0, 1) };
        Driver {
            node: SingleNode::configured(config).join(members, Some(&record)),
            guards: Vec::new(),
            held_removals: 0,
        }
    }

    /// The first record that the node proposes within `seconds`.
    fn proposal_within(&mut self, seconds: u64) -> Option<Record> {
        for _ in 0..2 * seconds {
            let alive = (1..4).map(|n| rumour(n, self.node.now_ms, PeerState::Alive));
            let mut effects = self.node.receive(1, Gossip::PushPullReply { rumours: alive.collect() });
            effects.extend(self.node.run_ms(500));
            for effect in &effects {
                if let Effect::Publish(Fact::HealingHeld(held)) = effect {
                    self.guards = held.iter().map(|held| held.guard).collect();
                } else if let Effect::Publish(Fact::RemovalsHeld(held)) = effect {
                    self.held_removals = held.len();
                }
            }
            for (.., gossip) in sent_gossip(&effects) {
                let Gossip::Prepare { ballot, .. } = gossip else { continue };
                let effects = self.node.receive(0, Gossip::Promised { ballot, accepted: None });
                for (.., gossip) in sent_gossip(&effects) {
                    if let Gossip::Accept { record, .. } = gossip {
                        return Some(Record::decode(&record).unwrap());
                    }
                }
            }
        }
        None
    }

    fn adopt(&mut self, record: Record) {
        let record = Record { voters: vec![member(0)], ..record };
        self.node.receive(1, Gossip::PushRing { records: vec![record.encode()] });
        self.node.own(anser_machine::Feedback::Saved { slot: anser_machine::SlotName::Ring });
        assert_eq!(self.node.machine.ring_version(), record.ring_version);
    }

    fn removes_within(&mut self, seconds: u64) -> bool {
        self.proposal_within(seconds).inspect(|record| assert_eq!(record.removed, [dead()])).is_some()
    }
}

fn dead() -> NodeId {
    member(4).node
}

/// The ring after member 4 was replaced `age_ms` ago, or at an unknown time, and its replicas have moved.
fn moved(genesis: &Record, age_ms: Option<u64>) -> Record {
    let mut record = genesis.with_transitions(&[(dead(), MemberState::Replaced)]).unwrap();
    if let Some(age_ms) = age_ms {
        record.set_replacement_times(WALL_MS - age_ms);
    }
    while let Some(next) = record.advance_moves(|_| MoveProgress::Complete, |_| true, |_| true) {
        record = next;
    }
    record
}

/// Like [`moved`], once the other members have confirmed that member 4 has no last copy.
fn healed(genesis: &Record, age_ms: Option<u64>) -> Record {
    let mut record = moved(genesis, age_ms);
    while let Some(next) = record.with_confirmations(|node| *node == dead(), |_| true) {
        record = next;
    }
    record
}

#[test]
fn replacement_is_recorded_with_its_time_and_an_exclusion() {
    let mut driver = Driver::new(genesis(5), RemoveAfter::Off);
    let record = driver.proposal_within(30).unwrap();
    assert_eq!(record.replaced_members().collect::<Vec<_>>(), [dead()]);
    assert_eq!(record.replaced_at_ms.get(&dead()).copied(), Some(driver.node.now().wall_ms));
    assert!(record.is_excluded(&dead()));
}

#[test]
fn moves_wait_briefly_for_the_confirmations_of_an_exclusion() {
    let mut driver = Driver::new(genesis(5), RemoveAfter::Off);
    let replaced = driver.proposal_within(30).unwrap();
    driver.adopt(replaced);
    assert_eq!(driver.proposal_within(4), None);
    assert!(!driver.proposal_within(2).unwrap().moves.is_empty());
}

#[test]
fn removal_waits_for_each_directory_to_confirm_the_version_that_asked() {
    // The member was replaced by release 0.5.0, which asked for no confirmations.
    let record = moved(&genesis(5), Some(100 * HOUR_MS));
    let mut driver = Driver::new(record, RemoveAfter::Ms(HOUR_MS));
    let excluding = driver.proposal_within(5).unwrap();
    assert!(excluding.is_excluded(&dead()));
    let asked_at = excluding.ring_version;
    driver.adopt(excluding);
    let confirmation = |n: usize| Gossip::HandedOff { directory: member(n).folder, asked_at };

    driver.node.receive(1, Gossip::HandedOff { directory: DirectoryId([99; 16]), asked_at });
    driver.node.receive(2, Gossip::HandedOff { directory: member(2).folder, asked_at: RingVersion(1) });
    assert_eq!(driver.proposal_within(30), None);
    assert_eq!(driver.held_removals, 1);

    driver.node.event(Event::Fact(Fact::HandedOff(asked_at)));
    for n in 1..4 {
        driver.node.receive(n, confirmation(n));
    }
    let confirmed = driver.proposal_within(2).unwrap();
    assert_eq!(confirmed.removed, []);
    driver.adopt(confirmed);
    assert!(driver.removes_within(2));
}

#[test]
fn removal_counts_from_the_recorded_replacement() {
    let record = healed(&genesis(5), Some(HOUR_MS - 40_000));
    let mut driver = Driver::new(record, RemoveAfter::Ms(HOUR_MS));
    assert!(!driver.removes_within(38));
    assert!(driver.removes_within(2));
}

#[test]
fn wall_clock_alone_removes_nobody() {
    let mut driver = Driver::new(genesis(5), RemoveAfter::Ms(HOUR_MS));
    // The member has been dead for long, but this process has only just seen it replaced.
    assert!(driver.proposal_within(30).is_some());
    driver.adopt(healed(&genesis(5), Some(100 * HOUR_MS)));
    assert!(!driver.removes_within(9));
    assert!(driver.removes_within(2));
}

#[test]
fn replacement_in_skipped_records_restarts_the_delay() {
    let mut record = healed(&genesis(5), Some(0));
    let mut driver = Driver::new(record.clone(), RemoveAfter::Ms(40_000));
    assert!(!driver.removes_within(30));
    // The member returned and was replaced again while this node was cut off.
    record.ring_version.0 += 10;
    record.replaced_at_ms.insert(dead(), driver.node.now().wall_ms);
    driver.adopt(record);
    assert!(!driver.removes_within(38));
    assert!(driver.removes_within(4));
}

#[test]
fn member_without_a_recorded_time_is_removed_by_the_monotonic_clock() {
    let mut driver = Driver::new(healed(&genesis(5), None), RemoveAfter::Ms(40_000));
    assert!(!driver.removes_within(39));
    assert!(driver.removes_within(15));
}

#[test]
fn member_that_dies_while_it_leaves_is_removed_after_the_same_delay() {
    let mut record = healed(&genesis(5), None);
    record.roster.iter_mut().find(|entry| entry.member.node == dead()).unwrap().state = MemberState::Leaving;
    let mut driver = Driver::new(record, RemoveAfter::Ms(40_000));
    assert!(!driver.removes_within(39));
    assert!(driver.removes_within(15));
}

#[test]
fn member_that_returns_at_the_last_moment_is_reinstated() {
    let record = healed(&genesis(5), Some(100 * HOUR_MS));
    let mut driver = Driver::new(record, RemoveAfter::Ms(HOUR_MS));
    assert!(!driver.removes_within(9));
    driver.node.receive(4, Gossip::PushPullReply { rumours: vec![rumour(4, 9, PeerState::Alive)] });
    let record = driver.proposal_within(1).unwrap();
    assert_eq!(record.entry(&dead()).unwrap().state, MemberState::Serving);
    assert!(record.replaced_at_ms.is_empty());
}

#[test]
fn only_new_clusters_remove_members_by_default() {
    let upgraded = ClusterId([1; 16]);
    let new = upgraded.with_removal_by_default();
    let table = [
        (new, RemoveAfter::ClusterDefault, 73, true),
        (new, RemoveAfter::ClusterDefault, 71, false),
        (new, RemoveAfter::Off, 73, false),
        (upgraded, RemoveAfter::ClusterDefault, 73, false),
        (upgraded, RemoveAfter::Ms(72 * HOUR_MS), 73, true),
    ];
    for (cluster, setting, hours, removes) in table {
        let record = healed(&genesis_of(cluster, "tests", 5), Some(hours * HOUR_MS));
        let mut driver = Driver::new(record, setting);
        assert_eq!(driver.removes_within(30), removes, "{cluster} {setting:?} after {hours} hours");
    }
}

#[test]
fn full_disk_of_a_survivor_holds_the_replacement_back_until_it_has_space() {
    let mut driver = Driver::new(genesis(5), RemoveAfter::Off);
    let full = Arc::new(MemberCondition { is_disk_full: true, ..MemberCondition::default() });
    driver.node.event(Event::Fact(Fact::ConditionsChanged(Arc::new([(member(2).node, full)].into()))));
    assert_eq!(driver.proposal_within(30), None);
    assert_eq!(driver.guards, [Guard::DiskSpace]);
    driver.node.event(Event::Fact(Fact::ConditionsChanged(Arc::default())));
    assert!(driver.proposal_within(2).is_some());
}

#[test]
fn reported_disk_space_holds_the_replacement_back_until_the_replicas_fit() {
    let reports = |free_bytes| {
        let disk = Some(DiskUsage { stored_bytes: 1_000_000, free_bytes });
        let report = Arc::new(RiskReport { disk, ..RiskReport::default() });
        Event::Fact(Fact::RisksChanged(Arc::new(
            (0..4).map(|n| (member(n).node, Arc::clone(&report))).collect(),
        )))
    };
    let mut driver = Driver::new(genesis(5), RemoveAfter::Off);
    driver.node.event(reports(100_000));
    assert_eq!(driver.proposal_within(30), None);
    assert_eq!(driver.guards, [Guard::DiskSpace]);
    driver.node.event(reports(500_000));
    assert!(driver.proposal_within(2).is_some());
}

#[test]
fn stalled_replacement_does_not_hold_back_the_next() {
    let mut driver = Driver::new(genesis(6), RemoveAfter::Off);
    let replaced = driver.proposal_within(30).unwrap();
    driver.adopt(replaced);
    let moving = Record { voters: vec![member(0)], ..driver.proposal_within(6).unwrap() };
    driver.adopt(moving.clone());
    assert!(driver.proposal_within(20).is_none());
    assert_eq!(driver.guards, [Guard::OtherReplacements]);

    let is_up = |node: &NodeId| (0..4).any(|n| member(n).node == *node);
    let first = moving.moves.iter().find(|one| one.leaves.is_some_and(|from| !is_up(&from.node))).unwrap();
    let progress = |one: &_| if one == first { MoveProgress::Complete } else { MoveProgress::InFlight };
    driver.adopt(moving.advance_moves(progress, |to| is_up(&to.node), is_up).unwrap());
    assert!(driver.proposal_within(28).is_none(), "a replica has moved");
    assert_eq!(driver.proposal_within(4).unwrap().replaced_members().count(), 2);
}
