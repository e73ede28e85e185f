//! I-70 to I-72: a paged collection answers like an unpaged one, whenever its flushes and sweeps run.

use super::commands::Random;
use super::*;
use crate::types::operation::*;
use proptest::prelude::*;

/// Replaces a whole value with its rendering, since revisions and list positions differ between two stores.
fn comparable(verdict: Verdict) -> Verdict {
    let Verdict::Replied(replies) = verdict else { return verdict };
    let rendered = |reply| match reply {
        Reply::Value(Some(entry)) => {
            let Summary { length, bytes, expires_at_ms, .. } = Summary::of(&entry);
            Reply::Items(vec![entry.value.render(), format!("{length} {bytes} {expires_at_ms:?}").into()])
        }
        other => other,
    };
    Verdict::Replied(replies.into_iter().map(rendered).collect())
}

/// A few commands, or a step of a transaction.
fn request(random: &mut Random, kind: Kind, is_locked: bool) -> Vec<Command> {
    let id = TransactionId([1; 16]);
    if is_locked && random.below(3) == 0 {
        return vec![TransactionCommand::Release { id, commits: random.below(2) == 0 }.into()];
    }
    let mut commands: Vec<Command> = (0..=random.below(3)).map(|_| random.command(kind)).collect();
    if is_locked || random.below(10) == 0 {
        let claim = Claim { id, age: Age { began: Hlc(1), tiebreak: 0 }, primary: None, lease_ms: 0 };
        commands.insert(0, TransactionCommand::Stage { claim, is_first: !is_locked }.into());
    }
    commands
}

fn members(reply: Reply) -> Vec<Bytes> {
    let Reply::Items(members) = reply else { panic!("{reply:?}") };
    members
}

fn add(numbers: std::ops::Range<u32>) -> Command {
    Command::Set(SetCommand::Add(numbers.map(|number| number.to_string().into()).collect()))
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        max_shrink_iters: 0,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// I-350: a range tombstone has the effect of removing each of its elements, on every reply and on the
    /// collection's length. Also checked by `paging_is_invisible`.
    #[test]
    fn paged_collection_equals_an_unpaged_one(seed: u64, kind in 0..5_usize, page_bytes in 1..400_usize) {
        let kind = [Kind::List, Kind::Map, Kind::Set, Kind::SortedSet, Kind::Stream][kind];
        let mut random = Random::new(seed);
        let sizes = if random.below(4) == 0 { TINY } else { EXTENDED };
        let mut paged = Store::new(PageSizes { page_bytes, ..sizes });
        let mut plain = Store::new(None);
        let mut outdated = Backing::default();
        let mut installs = Vec::new();
        for _ in 0..80 {
            let commands = request(&mut random, kind, plain.register.pending().is_some());
            let expected = comparable(plain.propose(commands.clone()));
            prop_assert_eq!(comparable(paged.propose(commands.clone())), expected, "{:?}", commands);
            let size = |store: &Store| store.register.entry().map(|entry| entry.value.payload_bytes());
            prop_assert_eq!(size(&paged), size(&plain));
            if kind == Kind::SortedSet && paged.register.pending().is_none() && paged.has_range_tombstones() {
                let Value::Collection(set) = &plain.register.entry().unwrap().value else { panic!() };
                prop_assert_eq!(paged.scanned_members(), Vec::from_iter(set.names().cloned()));
            }
            match random.below(12) {
                0..3 => paged.flush(),
                3 => installs.extend(paged.write_pages()),
                4 => installs.iter().for_each(|install| drop(paged.run(install.clone()))),
                5..7 => paged.sweep(&paged.backing(), usize::MAX),
                7 => paged.sweep(&paged.backing(), random.below(6) as usize),
                8 => outdated = paged.backing(),
                9 => paged.sweep(&outdated, usize::MAX),
                _ => {}
            }
        }
        paged.run(TransactionCommand::Release { id: TransactionId([1; 16]), commits: true });
        paged.settle();
        paged.run(Command::Key(KeyCommand::Delete));
        paged.settle();
        prop_assert!(paged.pages.is_empty() && paged.register.backing().is_none());
    }
}

#[test]
fn random_choices_are_members_and_survive_page_faults() {
    let mut store = Store::new(PageSizes { page_bytes: 400, ..TINY });
    store.run(add(0..3000));
    store.settle();
    let mut left = BTreeSet::from_iter(members(store.run(Command::Set(SetCommand::Members))));
    let repeated = members(store.run(Command::Set(SetCommand::Random(-500))));
    assert!(repeated.len() == 500 && repeated.iter().all(|member| left.contains(member)));
    assert!(BTreeSet::from_iter(repeated).len() > 400);
    let path = usize::from(store.backing().tree.unwrap().height) + 1;
    for count in [1, 1, 1, 200, 5000] {
        let popped = members(store.run(Command::Set(SetCommand::Pop(count as u64))));
        assert!(store.loaded <= count * path, "a repeated pop chose other members");
        assert_eq!(popped.len(), count.min(left.len()));
        assert!(popped.iter().all(|member| left.remove(member)));
    }
    assert_eq!(store.register.entry(), None);
}

#[test]
fn scan_returns_each_lasting_member_once_while_others_change() {
    let mut store = Store::new(TINY);
    store.run(add(1000..1300));
    let mut random = Random::new(1);
    let mut seen = Vec::new();
    let mut cursor = 0;
    loop {
        let reply = store.run(Command::Piece(PieceCommand::Scan { kind: Kind::Set, cursor, count: 7 }));
        let Reply::Scanned { elements, cursor: next } = reply else { panic!("{reply:?}") };
        seen.extend(elements.names().filter(|name| name.len() == 4).cloned());
        if next == 0 {
            break;
        }
        assert!(elements.len() == 7 && next > cursor && next < 1 << 53);
        cursor = next;
        if let change @ Command::Set(_) = random.command(Kind::Set) {
            store.run(change);
        }
        store.flush();
    }
    seen.sort();
    assert_eq!(Command::Set(SetCommand::Add(seen)), add(1000..1300));
    let beyond =
        store.run(Command::Piece(PieceCommand::Scan { kind: Kind::Set, cursor: u64::MAX, count: u64::MAX }));
    assert_eq!(beyond, Reply::Scanned { elements: Collection::new(Kind::Set), cursor: 0 });
}

#[test]
fn pieces_of_a_busy_queue_end_and_hold_each_lasting_item_in_order() {
    let mut store = Store::new(PageSizes::default());
    store.run(push(0..200, 10_000));
    let mut items = Vec::new();
    let mut bookmark = None;
    for pieces in 1.. {
        let Reply::Piece(piece) = store.run(Command::Piece(PieceCommand::Read(bookmark))) else {
            panic!("no piece")
        };
        items.extend(piece.elements.contents().cloned());
        bookmark = piece.next;
        assert_eq!(bookmark.is_none(), pieces == 4);
        if bookmark.is_none() {
            break;
        }
        store.run(pop(10));
        store.run(push(1000..1060, 10_000));
        store.settle();
    }
    assert!(
        Command::List(ListCommand::Push { end: End::Back, items, needs_key: false }) == push(0..200, 10_000)
    );
}
