//! I-351, I-353 and I-354: streams beyond the size limit of other collections.

use super::streams::{add, fields, filled, id, keep};
use super::*;
use crate::types::operation::*;

const TOO_LARGE: Reply = Reply::Rejected(Rejection::PagedTooLarge);
/// Small pages, with which a stream of a few thousand entries stands for a huge one.
const SIZED: PageSizes = PageSizes {
    page_bytes: 400,
    extensions: Some(PageExtensions { removal_bytes: 1_000, unsized_bytes: 10_000 }),
    ..TINY
};

/// Runs a command on a stream that claims to have this number of elements and this size.
fn run_on(length: usize, bytes: usize, extensions: Option<PageExtensions>, command: StreamCommand) -> Reply {
    let mut paged = Paged::of(&streams::sample());
    paged.length = length;
    paged.payload_bytes = bytes;
    let entry = Entry { value: Value::Paged(Box::new(paged)), revision: Revision(1), expires_at_ms: None };
    let pages = Pages::default();
    let mut base = BaseLayers::new(None, None, &pages);
    base.extensions = extensions;
    assert_eq!(Image::of(Some(&entry), &base).decode().unwrap().entry.as_ref(), Some(&entry));
    apply_over(&command.into(), Some(&entry), &base, &ENVIRONMENT).0
}

#[test]
fn stream_outgrows_other_collections_once_every_member_can_decode_it() {
    let extensions = Some(PageExtensions::default());
    let addition = || add(NewStreamId::Exact(id(9)), None);
    let added: Reply = StreamReply::Id(id(9)).into();
    assert_eq!(run_on(9, PAGED_BYTES_MAX, None, addition()), TOO_LARGE);
    assert_eq!(run_on(9, PAGED_BYTES_MAX, extensions, addition()), added);
    assert_eq!(run_on(4_000_000_000, 1 << 50, extensions, addition()), added);
    // The rest of the tuples is left to the groups.
    assert_eq!(run_on(TUPLES_MAX - 1, 1 << 50, extensions, addition()), TOO_LARGE);
    let consumer = || GroupCommand::CreateConsumer("new".into()).on("g".into());
    assert_eq!(run_on(TUPLES_MAX - 1, 1 << 50, extensions, consumer()), Reply::Integer(1));
    assert_eq!(run_on(TUPLES_MAX, 1 << 50, extensions, consumer()), TOO_LARGE);
}

#[test]
fn trim_of_a_long_stream_loads_no_branch_whose_size_is_recorded() {
    // The first entries are flushed without sizes.
    let mut store = filled(SIZED, 100, 10);
    let entries = (101..=20_000).map(|ms| StreamEntry { id: id(ms), fields: fields(10) });
    store.run(StreamCommand::Extend(Collection::stream(entries.map(StreamRecord::Entry))));
    store.settle();
    let path = usize::from(store.backing().tree.unwrap().height) + 1;
    assert_eq!(store.run(StreamCommand::Trim(keep(700, None))), Reply::Integer(19_300));
    assert!(store.loaded <= 4 * path, "{} of {} pages", store.loaded, store.pages.len());
    let Reply::Value(Some(copy)) = store.run(Command::Get) else { panic!("the rest is not copied") };
    assert_eq!(store.payload_bytes(), copy.value.payload_bytes());
    store.settle();
}

#[test]
fn branches_have_no_sizes_until_every_member_can_decode_them() {
    let has_sizes = |sizes| filled(sizes, 1_000, 10).pages.values().any(|page| page.encoded()[0] != 1);
    assert!(has_sizes(SIZED));
    assert!(!has_sizes(PageSizes { extensions: None, ..SIZED }));
    assert!(!has_sizes(PageSizes { extensions: Some(PageExtensions::default()), ..SIZED }));
}

/// I-353: the memory of a sweep depends on the height of its tree, and not on the number of its pages.
#[test]
fn sweep_holds_few_names_and_deletes_children_first() {
    let mut store = filled(PageSizes { page_bytes: 200, ..SIZED }, 40_000, 10);
    let total = store.pages.len();
    store.run(Command::Key(KeyCommand::Delete));
    let (_, mut sweep) = store.backing().next_sweep().unwrap();
    let mut pages = Pages::default();
    loop {
        match sweep.advance(&pages) {
            SweepStep::Load(wanted) => pages = store.load(&wanted),
            SweepStep::Delete(unused) => {
                let has_child = |id| store.pages[id].references().any(|it| store.pages.contains_key(&it.id));
                assert!(!unused.iter().any(has_child));
                unused.iter().for_each(|id| drop(store.pages.remove(id)));
            }
            SweepStep::Done => break,
        }
        assert!(sweep.held_names() < total / 5, "{} of {total} names", sweep.held_names());
    }
    assert!(store.pages.is_empty());
}
