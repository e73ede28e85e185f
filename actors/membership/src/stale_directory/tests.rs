//! Tests of stale-directory detection.

use super::own::{CHECK_TIMEOUT_MS, OtherMember};
use super::{OwnDirectory, PeerDirectories};
use anser_machine::DirectoryTrust;
use anser_model::ring::VoteStatus;
use anser_model::{DirectoryId, Member, NodeId};
use anser_proto::Tick;
use anser_proto::quorum::gossip::{DirectoryCheck, DirectoryMark, RememberedMark};

const DIRECTORY: DirectoryId = DirectoryId([1; 16]);
const OTHER: DirectoryId = DirectoryId([2; 16]);

fn node(number: u8) -> NodeId {
    NodeId([number; 16])
}

fn mark(directory: DirectoryId, records: u64) -> DirectoryMark {
    DirectoryMark { directory, records, trust: DirectoryCheck::Verified }
}

#[test]
fn history_keeps_the_highest_mark_and_replaced_directories() {
    let mut directories = PeerDirectories::default();
    for (case, seen, remembered) in [
        ("the first mark", mark(DIRECTORY, 5), RememberedMark::Nothing),
        ("a higher mark", mark(DIRECTORY, 9), RememberedMark::Records(5)),
        ("a lower mark", mark(DIRECTORY, 3), RememberedMark::Records(9)),
        ("a new directory", mark(OTHER, 1), RememberedMark::Nothing),
        ("the replaced directory", mark(DIRECTORY, 100), RememberedMark::Replaced),
        ("the new directory again", mark(OTHER, 2), RememberedMark::Records(1)),
    ] {
        assert_eq!(directories.observe(node(1), &seen), remembered, "{case}");
    }
    assert!(directories.is_unsaved());
    let saved = directories.begin_save();
    assert!(!directories.is_unsaved() && directories.durable(&node(1)).is_none(), "the save is in flight");
    directories.on_saved();
    assert_eq!(directories.durable(&node(1)).map(|known| (known.directory, known.records)), Some((OTHER, 2)));
    let mut restored = PeerDirectories::restored(saved);
    assert_eq!(restored.observe(node(1), &mark(DIRECTORY, 100)), RememberedMark::Replaced);
    assert!(!restored.is_unsaved());
    restored.retain(|_| false);
    assert!(restored.is_unsaved());
}

#[test]
fn replaced_directories_are_remembered_up_to_a_bound() {
    let mut directories = PeerDirectories::default();
    for number in 0..=10 {
        directories.observe(node(1), &mark(DirectoryId([number; 16]), 0));
    }
    assert_eq!(directories.observe(node(1), &mark(DirectoryId([9; 16]), 0)), RememberedMark::Replaced);
    assert_eq!(directories.observe(node(1), &mark(DirectoryId([2; 16]), 0)), RememberedMark::Replaced);
    assert_eq!(
        directories.observe(node(1), &mark(DirectoryId([1; 16]), 0)),
        RememberedMark::Nothing,
        "evicted from the history"
    );
}

fn own(records: u64) -> OwnDirectory {
    let mut own = OwnDirectory::new(DIRECTORY, 2);
    own.on_log_length(0, Some(records));
    own.on_log_length(1, Some(0));
    own.start_check(Tick(0));
    own
}

fn alive(number: u8) -> OtherMember {
    OtherMember { node: node(number), is_dead: false }
}

const SOUND: Option<DirectoryTrust> = Some(DirectoryTrust::Current);

#[test]
fn sound_directory_is_evaluated_again_after_a_contradiction() {
    let mut sound = own(10);
    sound.on_report(node(2), DirectoryCheck::Verified, Some(RememberedMark::Records(10)));
    assert_eq!(sound.evaluate(Tick(0), Some(&[alive(2)])), SOUND);
    sound.on_report(node(2), DirectoryCheck::Verified, Some(RememberedMark::Records(10)));
    assert!(!sound.needs_evaluation(), "no news");
    sound.on_report(node(2), DirectoryCheck::Verified, Some(RememberedMark::Records(11)));
    assert!(sound.needs_evaluation());
}

#[test]
fn directory_is_sound_once_all_members_confirm_or_time_out() {
    let others = [alive(2), alive(3)];
    let mut checking = own(10);
    checking.on_report(node(2), DirectoryCheck::Verified, Some(RememberedMark::Records(10)));
    assert_eq!(checking.evaluate(Tick(0), Some(&others)), None);
    checking.on_report(node(3), DirectoryCheck::Checking, None);
    assert_eq!(checking.evaluate(Tick(0), Some(&others)), None, "node 3 has not answered a probe yet");
    let late = Tick(0).plus_ms(CHECK_TIMEOUT_MS);
    assert_eq!((checking.deadline(), checking.is_checking()), (Some(late), true));
    checking.on_report(node(3), DirectoryCheck::Checking, Some(RememberedMark::Nothing));
    assert_eq!(checking.evaluate(Tick(0), Some(&others)), SOUND);
    assert_eq!(
        (checking.evaluate(Tick(0), Some(&others)), checking.is_checking()),
        (None, false),
        "a verdict is returned once"
    );
    assert_eq!(own(10).evaluate(late, Some(&others)), SOUND, "no member answers");
    let one_dead = [alive(2), OtherMember { is_dead: true, ..alive(3) }];
    let mut checking = own(10);
    assert_eq!(checking.evaluate(Tick(0), Some(&one_dead)), None, "no live member has answered");
    checking.on_report(node(2), DirectoryCheck::Verified, Some(RememberedMark::Nothing));
    assert_eq!(checking.evaluate(Tick(0), Some(&one_dead)), SOUND);
    assert_eq!(own(10).evaluate(Tick(0), Some(&[])), SOUND, "single-node cluster");
    assert_eq!(OwnDirectory::new(DIRECTORY, 2).evaluate(Tick(0), None), SOUND, "no ring record");
    let mut reading = OwnDirectory::new(DIRECTORY, 2);
    reading.start_check(Tick(0));
    reading.on_log_length(0, Some(9));
    assert_eq!(
        (reading.evaluate(late, Some(&[])), reading.deadline()),
        (None, None),
        "a log is still being recovered"
    );
}

#[test]
fn contradicted_directory_is_permanently_stale() {
    let others = [alive(2), alive(3)];
    let old = |replaceable| Some(DirectoryTrust::Stale { replaceable });
    for remembered in [RememberedMark::Records(11), RememberedMark::Replaced] {
        let mut own = own(10);
        own.on_report(node(3), DirectoryCheck::Checking, Some(remembered));
        assert_eq!(own.evaluate(Tick(0), Some(&others)), old(false), "{remembered:?}");
        own.on_log_length(0, Some(100));
        own.on_report(node(3), DirectoryCheck::Verified, Some(RememberedMark::Records(11)));
        assert_eq!(own.evaluate(Tick(0), Some(&others)), None, "node 2 has not reported");
        for trust in [DirectoryCheck::Checking, DirectoryCheck::Unconfirmed, DirectoryCheck::Stale] {
            own.on_report(node(2), trust, None);
            assert_eq!(own.evaluate(Tick(0), Some(&others)), None, "{trust:?}");
        }
        own.on_report(node(2), DirectoryCheck::Verified, None);
        let one_dead = [OtherMember { is_dead: true, ..alive(2) }, alive(3)];
        assert_eq!(own.evaluate(Tick(0), Some(&one_dead)), None, "node 2 was sound, but is down");
        assert_eq!(own.evaluate(Tick(0), Some(&others)), old(true), "all other members are sound");
    }
    let mut late = own(10);
    assert_eq!(late.evaluate(Tick(0).plus_ms(CHECK_TIMEOUT_MS), Some(&others)), SOUND);
    assert_eq!(late.mark().trust, DirectoryCheck::Unconfirmed, "no member has confirmed it");
    late.on_report(node(3), DirectoryCheck::Verified, Some(RememberedMark::Nothing));
    late.on_report(node(2), DirectoryCheck::Verified, Some(RememberedMark::Records(11)));
    assert_eq!(late.evaluate(Tick(0).plus_ms(CHECK_TIMEOUT_MS), Some(&others)), old(true));
}

#[test]
fn directory_confirmed_by_all_members_is_never_quarantined() {
    let others = [alive(2), alive(3)];
    let mut own = own(10);
    others.iter().for_each(|other| {
        own.on_report(other.node, DirectoryCheck::Verified, Some(RememberedMark::Records(10)))
    });
    assert_eq!(own.evaluate(Tick(0), Some(&others)), SOUND);
    // Another process runs with this node's key.
    own.on_report(node(2), DirectoryCheck::Verified, Some(RememberedMark::Replaced));
    assert_eq!(own.evaluate(Tick(0), Some(&others)), Some(DirectoryTrust::Stale { replaceable: false }));
}

#[test]
fn mark_is_sound_only_while_no_replica_is_rebuilding() {
    let mut own = own(10);
    assert_eq!(own.evaluate(Tick(0), Some(&[])), SOUND);
    assert_eq!(own.mark().trust, DirectoryCheck::Unconfirmed, "the shards have not reported");
    own.on_rebuilding(0, 0);
    own.on_rebuilding(1, 3);
    assert_eq!(own.mark().trust, DirectoryCheck::Unconfirmed);
    own.on_rebuilding(1, 0);
    assert_eq!(own.mark().trust, DirectoryCheck::Verified);
}

#[test]
fn unreadable_log_does_not_block_other_shards() {
    let others = [alive(2)];
    let mut own = OwnDirectory::new(DIRECTORY, 2);
    own.on_log_length(0, Some(9));
    own.on_log_length(1, None);
    own.start_check(Tick(0));
    own.on_report(node(2), DirectoryCheck::Verified, Some(RememberedMark::Records(100)));
    assert_eq!(own.evaluate(Tick(0), Some(&others)), SOUND, "no count to compare");
    own.on_report(node(2), DirectoryCheck::Verified, Some(RememberedMark::Replaced));
    assert!(matches!(own.evaluate(Tick(0), Some(&others)), Some(DirectoryTrust::Stale { .. })));
}

#[test]
fn a_directory_without_a_ring_record_supersedes_nothing_and_cannot_vote() {
    let member = |directory| Member { node: node(1), folder: directory };
    let mut directories = PeerDirectories::default();
    directories.observe(node(1), &mark(DIRECTORY, 5));
    assert_eq!(directories.observe_without_record(node(1), &mark(OTHER, 0)), RememberedMark::Nothing);
    assert_eq!(directories.vote_status(&member(OTHER)), VoteStatus::Unknown);
    assert_eq!(directories.observe(node(1), &mark(DIRECTORY, 5)), RememberedMark::Records(5));
    assert_eq!(directories.vote_status(&member(DIRECTORY)), VoteStatus::Eligible);
}

#[test]
fn a_directory_superseded_while_its_node_runs_is_never_quarantined() {
    let others = [alive(2), alive(3)];
    let one_dead = [alive(2), OtherMember { is_dead: true, ..alive(3) }];
    // The node started before the cluster was initialized, or while a member was down.
    for at_start in [None, Some(&one_dead[..])] {
        // The duplicate has an empty directory, or a copied one.
        for later in [RememberedMark::Replaced, RememberedMark::Records(11)] {
            let mut own = own(10);
            own.on_report(node(2), DirectoryCheck::Verified, Some(RememberedMark::Records(10)));
            assert_eq!(own.evaluate(Tick(0), at_start), SOUND);
            own.on_report(node(3), DirectoryCheck::Verified, None);
            own.on_report(node(2), DirectoryCheck::Verified, Some(later));
            assert_eq!(
                own.evaluate(Tick(0), Some(&others)),
                Some(DirectoryTrust::Stale { replaceable: false })
            );
        }
    }
}
