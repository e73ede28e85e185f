//! The limits and the costs of commands, with the real page sizes.

use super::*;
use crate::types::operation::*;

const TOO_MANY: Reply = Reply::Rejected(Rejection::TooManyElements);

#[test]
fn commands_beyond_their_budget_are_rejected_and_change_nothing() {
    let mut store = Store::new(PageSizes::default());
    assert_eq!(store.run(push(0..179, 100_000)), TOO_MANY);
    store.run(push(0..41, 100_000));
    store.settle();
    let search = Command::List(ListCommand::Remove { item: "absent".into(), count: 1 });
    assert_eq!(store.run(search.clone()), Reply::Integer(0));
    assert!(matches!(store.run(Command::Get), Reply::Value(Some(_))));
    for first in (41..241).step_by(40) {
        store.run(push(first..first + 40, 100_000));
        store.settle();
    }
    let before = store.register.entry().cloned().unwrap();
    assert_eq!((store.run(Command::Get), store.loaded), (TOO_MANY, 0));
    // A command may read 167 of these items, and add 178.
    for command in [search, pop(168), push(0..179, 100_000), Command::List(ListCommand::Range(0, 167))] {
        assert!(store.run(command) == TOO_MANY && store.loaded < 200);
    }
    assert_eq!(store.run(Command::Piece(PieceCommand::ReadUpTo(1))), Reply::Summary(Summary::of(&before)));
    assert_eq!(store.run(Command::List(ListCommand::Trim(1, 0))), Reply::Done);
    assert_eq!(store.register.entry(), None);
}

#[test]
fn search_counts_the_leaves_that_it_does_not_merge() {
    let mut store = Store::new(PageSizes::default());
    let search = Command::List(ListCommand::Remove { item: "absent".into(), count: 1 });
    for (items, reply) in [(0..16_000, Reply::Integer(0)), (16_000..17_000, TOO_MANY)] {
        store.run(push(items, 1_000));
        store.settle();
        assert_eq!(store.run(search.clone()), reply);
    }
}

#[test]
fn copies_have_a_lower_limit_than_reads_and_removals() {
    let mut store = Store::new(PageSizes::default());
    for first in [0, 4, 8, 12, 16] {
        store.run(push(first..first + 4, 1_000_000));
        store.settle();
    }
    let count = |reply| match reply {
        Reply::Items(items) => items.len(),
        other => panic!("{other:?}"),
    };
    let range = |last| Command::List(ListCommand::Range(0, last));
    assert_eq!(count(store.run(range(15))), 16);
    for command in [range(16), pop(17)] {
        assert!(store.run(command) == TOO_MANY);
    }
    assert_eq!(count(store.run(pop(15))), 15);
    assert_eq!(count(store.run(range(-1))), 5);
    assert!(store.run(Command::Get) == TOO_MANY);
    assert!(store.run(Command::Key(KeyCommand::Read)) == TOO_MANY);
}

#[test]
fn removal_leaves_no_more_edits_than_a_register_can_hold() {
    let mut store = Store::new(PageSizes { extensions: None, ..PageSizes::default() });
    let member = |number: u8| (Bytes::from(vec![number; 100_000]), Score::new(number.into()).unwrap());
    for first in [0, 40, 80] {
        store.run(Command::SortedSet(SortedSetCommand::Add {
            members: (first..first + 40).map(member).collect(),
            presence: Presence::Any,
            comparison: Comparison::Any,
            counts_changed: false,
        }));
        store.settle();
    }
    // Each member has two tuples, so 105 of them make over 20 MiB of edits.
    let remove = |count| Command::SortedSet(SortedSetCommand::RemoveRange(MemberRange::Ranks(1, count)));
    assert_eq!(store.run(remove(105)), TOO_MANY);
    let steps = store.propose(vec![remove(100), remove(5), remove(4)]);
    assert_eq!(steps, Verdict::Replied(vec![Reply::Integer(100), TOO_MANY, Reply::Integer(4)]));
    store.settle();
    assert_eq!(store.run(Command::SortedSet(SortedSetCommand::Length)), Reply::Integer(16));
}

/// I-278: every accepted element can be read, changed, removed and restored. No layer of edits exceeds 20 MiB
/// except under I-356, and large kept replies hold up further writes, so the size of a register is bounded.
/// Also checked by `largest_member_can_change_its_score_and_be_removed`.
#[test]
fn largest_item_can_be_read_restored_and_popped() {
    const ITEM_BYTES: usize = READ_BYTES_MAX - 29;
    let mut store = Store::new(PageSizes::default());
    assert_eq!(store.run(push(0..1, ITEM_BYTES + 1)), TOO_MANY);
    assert_eq!(store.run(push(0..1, ITEM_BYTES)), Reply::Integer(1));
    let Reply::Piece(piece) = store.run(Command::Piece(PieceCommand::Read(None))) else { panic!() };
    let value = Value::Collection(piece.elements);
    let restore = Command::Restore { value, expiry: Expiry::Never, above: Revision(1) };
    assert!(restore.payload_bytes() <= crate::key::VALUE_BYTES_MAX);
    assert!(matches!(store.run(restore), Reply::Written { .. }));
    // The flush of the replaced list is pending, so the new one stays unpaged.
    assert!(!store.is_paged() && store.run(Command::Get) == TOO_MANY);
    assert!(matches!(store.run(Command::Piece(PieceCommand::ReadUpTo(0))), Reply::Summary(_)));
    store.settle();
    let steps = store.propose(vec![push(1..2, ITEM_BYTES), push(2..3, 5 << 20)]);
    assert_eq!(steps, Verdict::Replied(vec![Reply::Integer(2), TOO_MANY]));
    assert!(matches!(store.run(pop(1)), Reply::Items(items) if items[0].len() == ITEM_BYTES));
}

#[test]
fn largest_member_can_change_its_score_and_be_removed() {
    let add = |byte: u8, bytes: usize, score: f64| {
        Command::SortedSet(SortedSetCommand::Add {
            members: vec![(vec![byte; bytes].into(), Score::new(score).unwrap())],
            presence: Presence::Any,
            comparison: Comparison::Any,
            counts_changed: true,
        })
    };
    let largest = |byte, score| add(byte, ELEMENT_NAME_BYTES_MAX, score);
    let added = Reply::Integer(1);
    let mut store = Store::new(PageSizes::default());
    assert_eq!(store.run(add(0, ELEMENT_NAME_BYTES_MAX + 1, 1.0)), TOO_MANY);
    let steps = store.propose(vec![largest(0, 1.0), largest(1, 1.0), add(2, 1, 9.0)]);
    assert_eq!(steps, Verdict::Replied(vec![added.clone(), TOO_MANY, added.clone()]));
    store.settle();
    assert_eq!(store.run(largest(0, 2.0)), added);
    store.settle();
    let removal = SortedSetCommand::RemoveRange(MemberRange::Ranks(0, 0));
    assert_eq!(store.run(Command::SortedSet(removal)), Reply::Integer(1));
}

#[test]
fn large_field_can_be_read_before_it_is_paged() {
    let value = Bytes::from(vec![0; 5 << 20]);
    let commands = [MapCommand::Set(vec![("a".into(), value.clone())]), MapCommand::Get(vec!["a".into()])];
    let steps = Store::new(PageSizes::default()).propose(commands.map(Command::Map).to_vec());
    assert!(steps == Verdict::Replied(vec![Reply::Integer(1), Reply::OptionalItems(vec![Some(value)])]));
}

#[test]
fn collection_grows_exactly_to_its_limit() {
    let mut paged = Paged::of(&Collection::list(["item".into()]));
    paged.payload_bytes = PAGED_BYTES_MAX - 100;
    let entry = Entry { value: Value::Paged(Box::new(paged)), revision: Revision(1), expires_at_ms: None };
    let pages = Pages::default();
    let run =
        |command| apply_over(&command, Some(&entry), &BaseLayers::new(None, None, &pages), &ENVIRONMENT).0;
    assert_eq!(run(push(0..1, 78)), Reply::Integer(2));
    assert_eq!(run(push(0..1, 79)), Reply::Rejected(Rejection::PagedTooLarge));
}

#[test]
fn ranks_read_two_paths_and_thinned_pages_are_joined() {
    let mut store = Store::new(PageSizes::default());
    let name = |number: u32| Bytes::from(format!("player:{number}"));
    let members = (0..30_000).map(|number| (name(number), Score::new(number.into()).unwrap())).collect();
    store.run(Command::SortedSet(SortedSetCommand::Add {
        members,
        presence: Presence::Any,
        comparison: Comparison::Any,
        counts_changed: false,
    }));
    store.settle();
    assert!(store.pages.values().all(|page| page.encoded().len() < 8300));
    let rank =
        store.run(Command::SortedSet(SortedSetCommand::Rank { member: name(29_000), from: End::Back }));
    assert_eq!((rank, store.loaded), (Reply::Rank(999, Score::new(29_000.0).unwrap()), 5));
    let removed = (0..30_000).filter(|number| number % 100 > 0).map(name).collect();
    store.run(Command::SortedSet(SortedSetCommand::Remove(removed)));
    store.settle();
    assert!(store.pages.len() <= 4, "{} pages", store.pages.len());
}
