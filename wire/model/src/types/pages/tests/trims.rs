//! I-350 to I-352 and I-355: removals that leave range tombstones.

use super::streams::{add, fields, filled, id, keep};
use super::*;
use crate::types::operation::*;

const TOO_MANY: Reply = Reply::Rejected(Rejection::TooManyElements);

fn trim(first: i64, last: i64) -> Command {
    Command::List(ListCommand::Trim(first, last))
}

impl Store {
    pub(super) fn payload_bytes(&self) -> usize {
        self.register.entry().map_or(0, |entry| entry.value.payload_bytes())
    }

    pub(super) fn has_range_tombstones(&self) -> bool {
        self.register.guess().decode().unwrap().has_range_tombstones()
    }

    fn numbers(&mut self) -> Vec<usize> {
        let Reply::Items(items) = self.run(Command::List(ListCommand::Range(0, -1))) else { panic!() };
        items.iter().map(|item| str::from_utf8(item).unwrap().trim().parse().unwrap()).collect()
    }
}

/// A list of 20 MB.
fn long_list() -> Store {
    let mut store = Store::new(PageSizes::default());
    for first in [0, 5_000] {
        store.run(push(first..first + 5_000, 2_000));
        store.settle();
    }
    store
}

/// I-351: a trim of a list or a stream loads only the paths to its ends and to edited leaves, and the
/// branches of at most 1 GiB. Also checked by `trim_of_a_long_stream_loads_no_branch_whose_size_is_recorded`.
#[test]
fn list_drops_both_ends_without_reading_their_leaves() {
    let mut store = long_list();
    assert_eq!(store.run(trim(4_000, 4_002)), Reply::Done);
    assert!(store.loaded < 40, "{} of {} pages", store.loaded, store.pages.len());
    assert_eq!(store.numbers(), [4_000, 4_001, 4_002]);
    let Reply::Value(Some(copy)) = store.run(Command::Get) else { panic!("the rest is not copied") };
    assert_eq!(store.payload_bytes(), copy.value.payload_bytes());
    // The new item has a position that the tombstone covers.
    store.run(push(7..8, 1));
    assert_eq!(store.numbers(), [4_000, 4_001, 4_002, 7]);
    store.settle();
    assert!(store.pages.len() <= 3 && !store.has_range_tombstones());
    assert_eq!(store.numbers(), [4_000, 4_001, 4_002, 7]);
}

/// I-352: a flush drops a hidden subtree without reading it.
#[test]
fn flush_reads_only_the_paths_at_the_ends_of_a_tombstone() {
    let mut store = long_list();
    store.run(trim(9_000, -1));
    let Backing { tree, frozen, .. } = store.backing();
    let mut flush = Flush::new(tree, &frozen.unwrap());
    let mut pages = Pages::default();
    let mut loaded = 0;
    loop {
        match flush.advance(&pages) {
            FlushStep::Load(wanted) => {
                loaded += wanted.len();
                pages = store.load(&wanted);
            }
            FlushStep::Write(_) => {}
            FlushStep::Done(tree) => break assert_eq!(tree.unwrap().tuples, 1_000),
        }
    }
    assert!(loaded <= 6, "{loaded} pages");
}

#[test]
fn large_trim_is_refused_until_every_member_can_decode_it() {
    let mut store = long_list();
    store.sizes = Some(PageSizes { extensions: None, ..PageSizes::default() });
    assert_eq!(store.run(trim(0, 0)), TOO_MANY);
    assert!(!store.has_range_tombstones());
}

#[test]
fn image_evaluates_a_large_trim_like_its_register() {
    let mut store = long_list();
    let mut content = store.register.guess().decode().unwrap();
    let pages = store.load_all();
    assert_eq!(
        content.execute(&trim(-2, -1), &pages, &ENVIRONMENT, crate::types::operation::EditLimits::Largest),
        (Reply::Done, BTreeSet::new(), true)
    );
    store.run(trim(-2, -1));
    assert_eq!(content.entry.unwrap().value.payload_bytes(), store.payload_bytes());
}

#[test]
fn addition_trims_a_stream_whose_entries_have_all_aged_out() {
    let mut store = filled(PageSizes::default(), 100, 100_000);
    let entries = (101..=200).map(|ms| StreamEntry { id: id(ms), fields: fields(100_000) });
    store.run(StreamCommand::Extend(Collection::stream(entries.map(StreamRecord::Entry))));
    store.settle();
    let recent = StreamTrim { keep: TrimThreshold::MinId(id(900)), approximate_limit: None };
    assert_eq!(store.run(add(NewStreamId::Exact(id(999)), Some(recent))), StreamReply::Id(id(999)).into());
    assert!(store.loaded < 10, "{} pages", store.loaded);
    assert_eq!(store.run(StreamCommand::Length), Reply::Integer(1));
    assert!(store.payload_bytes() < 200);
    store.settle();
    assert!(store.pages.len() <= 3);
}

#[test]
fn entries_below_a_tombstone_can_be_added_again() {
    let mut store = filled(EXTENDED, 20, 10);
    assert_eq!(store.run(StreamCommand::Trim(keep(0, None))), Reply::Integer(20));
    assert!(store.has_range_tombstones());
    store.run(StreamCommand::SetId { last_id: id(1), entries_added: None, max_deleted_id: StreamId::MIN });
    store.run(add(NewStreamId::Exact(id(5)), None));
    for _ in 0..2 {
        assert_eq!(store.entry_ids(StreamCommand::Read { after: StreamId::MIN, count: 9 }), [5]);
        store.settle();
    }
}

fn member(number: usize, bytes: usize) -> Bytes {
    format!("{number:0bytes$}").into()
}

/// Adds members that are their own scores.
pub(super) fn add_members(numbers: std::ops::Range<usize>, bytes: usize) -> Command {
    Command::SortedSet(SortedSetCommand::Add {
        members: numbers.map(|number| (member(number, bytes), Score::new(number as f64).unwrap())).collect(),
        presence: Presence::Any,
        comparison: Comparison::Any,
        counts_changed: false,
    })
}

pub(super) fn remove_ranks(first: i64, last: i64) -> Command {
    Command::SortedSet(SortedSetCommand::RemoveRange(MemberRange::Ranks(first, last)))
}

impl Store {
    /// The members of a sorted set as a scan finds them, sorted. Pieces must find the same.
    pub(super) fn scanned_members(&mut self) -> Vec<Bytes> {
        let mut scanned = Vec::new();
        let mut cursor = 0;
        loop {
            let scan = PieceCommand::Scan { kind: Kind::SortedSet, cursor, count: 7 };
            let Reply::Scanned { elements, cursor: next } = self.run(Command::Piece(scan)) else { panic!() };
            scanned.extend(elements.names().cloned());
            cursor = next;
            if cursor == 0 {
                break;
            }
        }
        let mut read = Vec::new();
        let mut bookmark = None;
        loop {
            let Reply::Piece(piece) = self.run(Command::Piece(PieceCommand::Read(bookmark))) else {
                panic!()
            };
            assert!(!piece.elements.is_empty() || piece.next.is_none());
            read.extend(piece.elements.names().cloned());
            bookmark = piece.next;
            if bookmark.is_none() {
                break;
            }
        }
        scanned.sort();
        read.sort();
        assert!(scanned == read);
        scanned
    }
}

#[test]
fn sorted_set_removes_64_mib_in_one_command() {
    const BYTES: usize = 32 << 10;
    let mut store = Store::new(PageSizes::default());
    for first in (0..3_200).step_by(200) {
        store.run(add_members(first..first + 200, BYTES));
        store.settle();
    }
    assert_eq!(store.run(remove_ranks(1, 3_100)), TOO_MANY);
    assert_eq!(store.run(remove_ranks(1, 2_048)), Reply::Integer(2_048));
    assert_eq!(store.payload_bytes(), 1_152 * (BYTES + 8 + ELEMENT_OVERHEAD_BYTES));
    assert!(KeyState::from(store.register.clone()).encode().len() < 3 * BYTES);
    let kept = Vec::from_iter((0..1).chain(2_049..3_200).map(|number| member(number, BYTES)));
    assert!(store.scanned_members() == kept);
    store.settle();
    assert_eq!(store.backing().tree.unwrap().tuples, 2 * 1_152);
}

#[test]
fn removed_members_can_return_before_the_flush() {
    let mut store = Store::new(EXTENDED);
    store.run(add_members(10..90, 2));
    store.settle();
    assert_eq!(store.run(remove_ranks(5, 74)), Reply::Integer(70));
    assert!(store.has_range_tombstones());
    assert_eq!(store.run(add_members(13..18, 2)), Reply::Integer(3));
    let kept = Vec::from_iter((10..18).chain(85..90).map(|number| member(number, 2)));
    for _ in 0..2 {
        assert_eq!(store.scanned_members(), kept);
        let Reply::Scored(chosen) = store.run(Command::SortedSet(SortedSetCommand::Random(12))) else {
            panic!()
        };
        assert!(chosen.len() == 12 && chosen.iter().all(|(member, _)| kept.contains(member)));
        store.settle();
    }
}

#[test]
fn small_tombstone_starts_a_flush() {
    let mut store = Store::new(PageSizes { edits_bytes: 8 << 10, ..EXTENDED });
    store.run(push(0..40, 1));
    store.settle();
    store.run(trim(20, -1));
    assert!(store.has_range_tombstones());
    store.settle();
    assert!(!store.has_range_tombstones());
}

fn add_and_keep(bytes: usize, length: u64) -> StreamCommand {
    let trim = Some(keep(length, None));
    StreamCommand::Add { id: NewStreamId::Generated, fields: fields(bytes), creates_key: true, trim }
}

#[test]
fn large_addition_names_the_entry_that_it_trims() {
    let mut store = filled(PageSizes::default(), 1, 9 << 20);
    store.run(add_and_keep(9 << 20, 1));
    assert!(!store.has_range_tombstones());
    assert_eq!(store.entry_ids(StreamCommand::Read { after: StreamId::MIN, count: 9 }), [NOW_MS]);
}

#[test]
fn large_addition_leaves_a_tombstone_only_if_the_names_do_not_fit() {
    let full = filled(PageSizes::default(), 40_000, 1);
    for (length, has_tombstone) in [(0, false), (1, true), (2_000, false)] {
        let mut store = full.clone();
        store.run(add_and_keep(16_700_000, length));
        assert_eq!(store.run(StreamCommand::Length), Reply::Integer(length as i64));
        assert_eq!(store.has_range_tombstones(), has_tombstone, "{length} entries");
    }
}

/// I-354: before protocol 7, no register has a range tombstone, a stream of over 1 GiB or a layer of over 20
/// MiB, and no page has format 2. Afterwards, only a removal that 0.6.0 refuses leaves a tombstone, which is
/// due for a flush at once. Also checked by
/// `scattered_members_get_a_tombstone_only_if_their_leaves_do_not_fit`,
/// `large_addition_leaves_a_tombstone_only_if_the_names_do_not_fit`, `small_tombstone_starts_a_flush`,
/// `large_trim_is_refused_until_every_member_can_decode_it`,
/// `stream_outgrows_other_collections_once_every_member_can_decode_it` and
/// `branches_have_no_sizes_until_every_member_can_decode_them`.
#[test]
fn sorted_set_gets_a_tombstone_exactly_where_named_edits_are_refused() {
    let mut full = Store::new(PageSizes::default());
    for first in [0, 110] {
        full.run(add_members(first..first + 110, 50_000));
        full.settle();
    }
    // An unflushed member, whose removal shrinks the layer.
    full.run(add_members(0..1, 1));
    for (count, is_refused) in [(210, false), (211, true)] {
        let mut old =
            Store { sizes: Some(PageSizes { extensions: None, ..PageSizes::default() }), ..full.clone() };
        assert_eq!(old.run(remove_ranks(0, count - 1)) == TOO_MANY, is_refused);
        let mut store = full.clone();
        assert_eq!(store.run(remove_ranks(0, count - 1)), Reply::Integer(count));
        assert_eq!(store.has_range_tombstones(), is_refused);
    }
}

#[test]
fn scattered_members_get_a_tombstone_only_if_their_leaves_do_not_fit() {
    let extensions = Some(PageExtensions { removal_bytes: 20_000, ..PageExtensions::default() });
    // The edits always fit. The pages may have 100 kB, and a member takes 40 bytes in each order.
    for (length, count, has_tombstone) in [(1_500, 340, false), (8_000, 50, false), (8_000, 340, true)] {
        let mut store = Store::new(PageSizes { page_bytes: 512, extensions, ..TINY });
        store.run(add_members(0..length, 20));
        store.settle();
        assert_eq!(store.run(remove_ranks(0, count - 1)), Reply::Integer(count));
        assert_eq!(store.has_range_tombstones(), has_tombstone, "{count} of {length}");
    }
}

/// I-355: while a sorted set has hidden twins, a scan and a read in pieces return each of its members once,
/// and only the last piece can be empty. A step of a scan examines a bounded number of bytes. Also checked by
/// `removed_members_can_return_before_the_flush` and `paged_collection_equals_an_unpaged_one`.
#[test]
fn reads_pass_hidden_twins_in_bounded_steps() {
    const BYTES: usize = 2_000;
    let extensions = Some(PageExtensions { removal_bytes: 1 << 20, ..PageExtensions::default() });
    let mut store = Store::new(PageSizes { extensions, ..PageSizes::default() });
    for first in (0..9_000).step_by(3_000) {
        store.run(add_members(first..first + 3_000, BYTES));
        store.settle();
    }
    // Only the member with the last hash remains.
    let hash = |number: &usize| xxhash_rust::xxh3::xxh3_64(&member(*number, BYTES));
    let kept = (0..9_000).max_by_key(hash).unwrap();
    store.run(remove_ranks(kept as i64 + 1, -1));
    store.run(remove_ranks(0, -2));
    let scan = PieceCommand::Scan { kind: Kind::SortedSet, cursor: 0, count: 7 };
    let Reply::Scanned { elements, cursor } = store.run(Command::Piece(scan)) else { panic!() };
    assert!(elements.is_empty() && cursor > 0 && store.loaded < 150, "{} pages", store.loaded);
    store.run(Command::Piece(PieceCommand::Read(None)));
    assert!(store.rounds < 25, "{} rounds", store.rounds);
    assert!(store.scanned_members() == [member(kept, BYTES)]);
}
