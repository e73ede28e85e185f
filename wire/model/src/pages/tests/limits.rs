//! The limits and the costs of commands, with the real page sizes.

use super::*;
use crate::operation::*;

const TOO_MANY: Reply = Reply::Rejected(Rejection::TooManyElements);

#[test]
fn commands_beyond_their_budget_are_rejected_and_change_nothing() {
    let mut store = Store::new(PageSizes::default());
    assert_eq!(store.run(push(0..50, 100_000)), TOO_MANY);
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
    // A command may read 167 of these items, and add 41.
    let ranges = [ListCommand::Range(0, 167), ListCommand::Trim(0, 1)].map(Command::List);
    for command in [search, pop(168), push(0..42, 100_000)].into_iter().chain(ranges) {
        assert!(store.run(command) == TOO_MANY && store.loaded < 200);
    }
    assert_eq!(store.run(Command::Piece(PieceCommand::ReadUpTo(1))), Reply::Summary(Summary::of(&before)));
    assert_eq!(store.run(Command::List(ListCommand::Trim(1, 0))), Reply::Done);
    assert_eq!(store.register.entry(), None);
}

#[test]
fn large_budget_raises_the_limit_of_reads_and_removals_only() {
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
    for command in [range(16), pop(17), push(0..5, 1_000_000)] {
        assert!(store.run(command) == TOO_MANY);
    }
    assert_eq!(count(store.run(pop(15))), 15);
    assert_eq!(count(store.run(range(-1))), 5);
    assert!(store.run(Command::Get) == TOO_MANY);
}

#[test]
fn removal_leaves_no_more_edits_than_a_register_can_hold() {
    let mut store = Store::new(PageSizes::default());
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

#[test]
fn collection_grows_exactly_to_its_limit() {
    let mut paged = Paged::of(&Collection::list(["item".into()]));
    paged.payload_bytes = PAGED_BYTES_MAX - 100;
    let entry = Entry { value: Value::Paged(Box::new(paged)), revision: Revision(1), expires_at_ms: None };
    let environment = Environment {
        next_revision: Revision(2),
        now_ms: 0,
        default_ttl_ms: None,
        writer: 0,
        value_bytes_max: 0,
        can_page: true,
    };
    let pages = Pages::default();
    let run =
        |command| apply_over(&command, Some(&entry), &BaseLayers::new(None, None, &pages), &environment).0;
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
