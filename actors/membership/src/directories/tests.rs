//! Tests of stale-directory detection.

use super::*;

const DIRECTORY: DirectoryId = DirectoryId([1; 16]);
const OTHER: DirectoryId = DirectoryId([2; 16]);

fn node(number: u8) -> NodeId {
    NodeId([number; 16])
}

fn mark(directory: DirectoryId, records: u64) -> Mark {
    Mark { directory, records, trust: Trust::Sound }
}

#[test]
fn the_furthest_that_a_directory_said_is_remembered_and_so_is_that_it_was_replaced() {
    let mut directories = Directories::default();
    assert_eq!(directories.hear(node(1), &mark(DIRECTORY, 5)), Heard::Nothing);
    assert_eq!(directories.hear(node(1), &mark(DIRECTORY, 9)), Heard::Records(5));
    assert_eq!(directories.hear(node(1), &mark(DIRECTORY, 3)), Heard::Records(9));
    assert_eq!(directories.hear(node(1), &mark(OTHER, 1)), Heard::Nothing, "a new one");
    assert_eq!(directories.hear(node(1), &mark(DIRECTORY, 100)), Heard::Replaced);
    assert_eq!(directories.hear(node(1), &mark(OTHER, 2)), Heard::Records(1));
    assert!(directories.changed());
    let saved = directories.begin_save();
    assert!(!directories.changed() && directories.durable(&node(1)).is_none(), "on its way");
    directories.saved();
    assert_eq!(directories.durable(&node(1)).map(|known| (known.directory, known.records)), Some((OTHER, 2)));
    let mut restored = Directories::restored(saved);
    assert_eq!(restored.hear(node(1), &mark(DIRECTORY, 100)), Heard::Replaced);
    assert!(!restored.changed());
    restored.retain(|_| false);
    assert!(restored.changed());
}

#[test]
fn replaced_directories_are_remembered_up_to_a_bound() {
    let mut directories = Directories::default();
    for number in 0..=10 {
        directories.hear(node(1), &mark(DirectoryId([number; 16]), 0));
    }
    assert_eq!(directories.hear(node(1), &mark(DirectoryId([9; 16]), 0)), Heard::Replaced);
    assert_eq!(directories.hear(node(1), &mark(DirectoryId([2; 16]), 0)), Heard::Replaced);
    assert_eq!(directories.hear(node(1), &mark(DirectoryId([1; 16]), 0)), Heard::Nothing, "long ago");
}

fn own(records: u64) -> OwnDirectory {
    let mut own = OwnDirectory::new(DIRECTORY, 2);
    own.grow(0, Some(records));
    own.grow(1, Some(0));
    own.ask(Tick(0));
    own
}

fn alive(number: u8) -> Other {
    Other { node: node(number), is_dead: false }
}

const SOUND: Option<DirectoryTrust> = Some(DirectoryTrust::Sound);

#[test]
fn a_sound_directory_is_judged_again_when_somebody_knows_that_it_was_further() {
    let mut sound = own(10);
    sound.hear(node(2), Trust::Sound, Some(Heard::Records(10)));
    assert_eq!(sound.judge(Tick(0), Some(&[alive(2)])), SOUND);
    sound.hear(node(2), Trust::Sound, Some(Heard::Records(10)));
    assert!(!sound.is_undecided(), "no news");
    sound.hear(node(2), Trust::Sound, Some(Heard::Records(11)));
    assert!(sound.is_undecided());
}

#[test]
fn a_directory_is_sound_once_all_others_said_so_or_did_not_answer_in_time() {
    let others = [alive(2), alive(3)];
    let mut asking = own(10);
    asking.hear(node(2), Trust::Sound, Some(Heard::Records(10)));
    assert_eq!(asking.judge(Tick(0), Some(&others)), None);
    asking.hear(node(3), Trust::Asking, None);
    assert_eq!(asking.judge(Tick(0), Some(&others)), None, "it was not asked yet");
    let late = Tick(0).plus_ms(ASK_MS);
    assert_eq!((asking.until(), asking.is_asking()), (Some(late), true));
    asking.hear(node(3), Trust::Asking, Some(Heard::Nothing));
    assert_eq!(asking.judge(Tick(0), Some(&others)), SOUND);
    assert_eq!((asking.judge(Tick(0), Some(&others)), asking.is_asking()), (None, false), "said once");
    assert_eq!(own(10).judge(late, Some(&others)), SOUND, "nobody answers");
    let one_dead = [alive(2), Other { is_dead: true, ..alive(3) }];
    let mut asking = own(10);
    assert_eq!(asking.judge(Tick(0), Some(&one_dead)), None, "nobody alive answered");
    asking.hear(node(2), Trust::Sound, Some(Heard::Nothing));
    assert_eq!(asking.judge(Tick(0), Some(&one_dead)), SOUND);
    assert_eq!(own(10).judge(Tick(0), Some(&[])), SOUND, "alone");
    assert_eq!(OwnDirectory::new(DIRECTORY, 2).judge(Tick(0), None), SOUND, "in no ring");
    let mut reading = OwnDirectory::new(DIRECTORY, 2);
    reading.ask(Tick(0));
    reading.grow(0, Some(9));
    assert_eq!((reading.judge(late, Some(&[])), reading.until()), (None, None), "not read back yet");
}

#[test]
fn a_directory_of_which_more_is_remembered_is_old_for_good() {
    let others = [alive(2), alive(3)];
    let old = |replaceable| Some(DirectoryTrust::Old { replaceable });
    for heard in [Heard::Records(11), Heard::Replaced] {
        let mut own = own(10);
        own.hear(node(3), Trust::Asking, Some(heard));
        assert_eq!(own.judge(Tick(0), Some(&others)), old(false), "{heard:?}");
        own.grow(0, Some(100));
        own.hear(node(3), Trust::Sound, Some(Heard::Records(11)));
        assert_eq!(own.judge(Tick(0), Some(&others)), None, "of the other nothing is known");
        for trust in [Trust::Asking, Trust::Unsure, Trust::Old] {
            own.hear(node(2), trust, None);
            assert_eq!(own.judge(Tick(0), Some(&others)), None, "{trust:?}");
        }
        own.hear(node(2), Trust::Sound, None);
        let one_dead = [Other { is_dead: true, ..alive(2) }, alive(3)];
        assert_eq!(own.judge(Tick(0), Some(&one_dead)), None, "it was, and is away");
        assert_eq!(own.judge(Tick(0), Some(&others)), old(true), "all others are sound");
    }
    let mut late = own(10);
    assert_eq!(late.judge(Tick(0).plus_ms(ASK_MS), Some(&others)), SOUND);
    assert_eq!(late.mark().trust, Trust::Unsure, "nobody has said so");
    late.hear(node(3), Trust::Sound, Some(Heard::Nothing));
    late.hear(node(2), Trust::Sound, Some(Heard::Records(11)));
    assert_eq!(late.judge(Tick(0).plus_ms(ASK_MS), Some(&others)), old(true));
}

#[test]
fn a_directory_that_was_sound_by_the_word_of_all_is_never_set_aside() {
    let others = [alive(2), alive(3)];
    let mut own = own(10);
    others.iter().for_each(|other| own.hear(other.node, Trust::Sound, Some(Heard::Records(10))));
    assert_eq!(own.judge(Tick(0), Some(&others)), SOUND);
    // Another process took its name.
    own.hear(node(2), Trust::Sound, Some(Heard::Replaced));
    assert_eq!(own.judge(Tick(0), Some(&others)), Some(DirectoryTrust::Old { replaceable: false }));
}

#[test]
fn a_node_says_that_it_is_sound_once_all_of_its_copies_are_whole() {
    let mut own = own(10);
    assert_eq!(own.judge(Tick(0), Some(&[])), SOUND);
    assert_eq!(own.mark().trust, Trust::Unsure, "nothing is known of its copies");
    own.rebuilds(0, 0);
    own.rebuilds(1, 3);
    assert_eq!(own.mark().trust, Trust::Unsure);
    own.rebuilds(1, 0);
    assert_eq!(own.mark().trust, Trust::Sound);
}

#[test]
fn a_log_that_cannot_be_read_back_keeps_no_other_shard_waiting() {
    let others = [alive(2)];
    let mut own = OwnDirectory::new(DIRECTORY, 2);
    own.grow(0, Some(9));
    own.grow(1, None);
    own.ask(Tick(0));
    own.hear(node(2), Trust::Sound, Some(Heard::Records(100)));
    assert_eq!(own.judge(Tick(0), Some(&others)), SOUND, "nothing to compare with");
    own.hear(node(2), Trust::Sound, Some(Heard::Replaced));
    assert!(matches!(own.judge(Tick(0), Some(&others)), Some(DirectoryTrust::Old { .. })));
}

#[test]
fn a_directory_without_a_ring_record_supersedes_nothing_and_cannot_vote() {
    let member = |directory| Member { node: node(1), directory };
    let mut directories = Directories::default();
    directories.hear(node(1), &mark(DIRECTORY, 5));
    assert_eq!(directories.hear_without_record(node(1), &mark(OTHER, 0)), Heard::Nothing);
    assert_eq!(directories.runs_with(&member(OTHER)), Franchise::Unheard);
    assert_eq!(directories.hear(node(1), &mark(DIRECTORY, 5)), Heard::Records(5));
    assert_eq!(directories.runs_with(&member(DIRECTORY)), Franchise::Has);
}

#[test]
fn a_directory_superseded_while_its_node_runs_is_never_quarantined() {
    let others = [alive(2), alive(3)];
    let one_dead = [alive(2), Other { is_dead: true, ..alive(3) }];
    // The node started before the cluster was initialized, or while a member was down.
    for at_start in [None, Some(&one_dead[..])] {
        // The duplicate has an empty directory, or a copied one.
        for later in [Heard::Replaced, Heard::Records(11)] {
            let mut own = own(10);
            own.hear(node(2), Trust::Sound, Some(Heard::Records(10)));
            assert_eq!(own.judge(Tick(0), at_start), SOUND);
            own.hear(node(3), Trust::Sound, None);
            own.hear(node(2), Trust::Sound, Some(later));
            assert_eq!(own.judge(Tick(0), Some(&others)), Some(DirectoryTrust::Old { replaceable: false }));
        }
    }
}
