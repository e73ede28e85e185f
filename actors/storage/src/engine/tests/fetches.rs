//! Tests of scans and batches: which blocks they fetch, and that each result is a snapshot.

use super::*;

/// Keeps all states in the SSTables.
const INLINE: Separation = Separation { inline_bytes_max: usize::MAX, table_bytes_min: 0 };
/// A cache beside which the indexes are small, so that no SSTable is sparse.
const DENSE_CACHE_BYTES: usize = 200_000;

/// Runs a batch to completion, and returns its states and the number of fetches. Calls `meanwhile` with the
/// fetch count before delivering each range.
pub(super) fn batch(
    model: &mut Model,
    numbers: &[u16],
    meanwhile: &mut dyn FnMut(&mut Model, usize),
) -> (Vec<Option<Bytes>>, usize) {
    let keys = numbers.iter().map(|number| key(*number)).collect();
    let mut batch = LookupBatch::new(keys).unwrap();
    let mut fetches = 0;
    for _ in 0..1000 {
        let mut out = Outbox::new();
        match model.engine.batch(&mut batch, &mut out) {
            BatchStep::Done(found) => return (found.into_iter().map(|found| found.state).collect(), fetches),
            BatchStep::Fetch(ranges) => {
                assert!(!ranges.is_empty());
                for range in ranges {
                    fetches += 1;
                    if model.store.has(range.table()) {
                        let contents = model.store.fetch_range(&range);
                        meanwhile(model, fetches);
                        batch.hold(&range, contents);
                    }
                }
            }
            BatchStep::Corrupt(damage) => panic!("{damage:?}"),
        }
    }
    panic!("the batch does not terminate");
}

/// A model with keys 0, 3, 6 and so on, all in one partition and in one SSTable of many blocks.
fn flushed_model(keys: u16, cache_bytes: usize) -> Model {
    let limits = EngineLimits { memtable_bytes: 300_000, frozen_max: 2, cache_bytes };
    let mut model = Model::new(limits);
    (0..keys).for_each(|number| model.insert(number * 3, 400));
    // Fill the memtable with a key of another group.
    model.insert(1, 300_000);
    model.flush();
    assert_eq!(model.store.manifest.tables.len(), 2);
    model
}

/// The blocks that a page fetched: those that it needed in each round, and the total including read-ahead.
#[derive(Debug, Default)]
struct Requested {
    needed: Vec<usize>,
    all: usize,
}

fn page(model: &mut Model, scan: &mut Scan) -> (EntryPage, Requested) {
    let mut asked = Requested::default();
    loop {
        match model.engine.scan(scan) {
            ScanStep::Page(page) => return (page, asked),
            ScanStep::Fetch(ranges) => {
                if !scan.is_ready() {
                    asked.needed.push(scan.needs.len());
                }
                for range in ranges {
                    let contents = model.store.fetch_range(&range);
                    asked.all += contents.len();
                    scan.hold(&range, contents);
                }
            }
            ScanStep::Corrupt(_) => panic!("corrupt block"),
        }
    }
}

fn blocks_of_group_0(model: &Model) -> usize {
    let table = model.store.manifest.tables.iter().find(|table| table.group == 0).unwrap();
    table.meta_at as usize
}

#[test]
fn scan_reads_ahead_and_fetches_no_block_twice() {
    let mut model = flushed_model(300, 0);
    let mut scan = Scan::new(PartitionId(0), None, 1000, 20_000);
    let mut pages = 0;
    let mut keys = 0;
    let mut blocks = 0;
    loop {
        let (page, asked) = page(&mut model, &mut scan);
        // Only the first page gets no read-ahead.
        assert_eq!(asked.needed.len(), usize::from(pages == 0), "{asked:?}");
        pages += 1;
        keys += page.entries.len();
        blocks += asked.all;
        if !page.more {
            break;
        }
    }
    assert_eq!((keys, pages), (300, 8));
    assert_eq!(blocks, blocks_of_group_0(&model));
}

#[test]
fn page_waits_for_read_ahead_without_requesting_it_again() {
    let mut model = flushed_model(300, 0);
    let mut scan = Scan::new(PartitionId(0), None, 1000, 20_000);
    let ask = |model: &mut Model, scan: &mut Scan| match model.engine.scan(scan) {
        ScanStep::Fetch(ranges) => ranges,
        other => panic!("{other:?}"),
    };
    let own = ask(&mut model, &mut scan);
    assert_eq!((own.len(), scan.is_ready()), (1, false));
    scan.hold(&own[0], model.store.fetch_range(&own[0]));
    let ahead = ask(&mut model, &mut scan);
    assert_eq!((ahead.len(), scan.is_ready()), (1, true), "the page has all its blocks");
    let ScanStep::Page(first) = model.engine.scan(&mut scan) else { panic!("expected a page") };
    assert_eq!((ask(&mut model, &mut scan), scan.is_ready()), (vec![], false), "read-ahead is in flight");
    scan.hold(&ahead[0], model.store.fetch_range(&ahead[0]));
    let further = ask(&mut model, &mut scan);
    let before: Vec<_> = own.iter().chain(&ahead).flat_map(BlockRange::block_ids).collect();
    assert!(
        further.iter().flat_map(BlockRange::block_ids).all(|block| !before.contains(&block)),
        "{further:?}"
    );
    let ScanStep::Page(second) = model.engine.scan(&mut scan) else { panic!("expected a page") };
    let mut fresh = Scan::new(PartitionId(0), first.entries.last().map(|(key, _)| key), 1000, 20_000);
    assert_eq!(second, page(&mut model, &mut fresh).0);
}

#[test]
fn scan_of_large_states_holds_few_blocks() {
    let limits = EngineLimits { memtable_bytes: 12_000_000, frozen_max: 2, cache_bytes: 0 };
    let mut model = Model::new(limits);
    model.engine.separate_values(INLINE);
    (0..40).for_each(|number| model.insert(number * 3, 300_000));
    model.flush();
    let mut scan = Scan::new(PartitionId(0), None, 1000, 128 << 10);
    let mut fetches = 0;
    let mut keys = 0;
    let mut more = true;
    while more {
        match model.engine.scan(&mut scan) {
            ScanStep::Fetch(ranges) => {
                for range in ranges {
                    fetches += 1;
                    scan.hold(&range, model.store.fetch_range(&range));
                }
            }
            ScanStep::Page(page) => (keys, more) = (keys + page.entries.len(), page.more),
            ScanStep::Corrupt(_) => panic!("corrupt block"),
        }
        assert!(scan.fetched.bytes() <= 4 * 301_000, "{} bytes are held", scan.fetched.bytes());
    }
    assert_eq!(keys, 40);
    assert!(fetches <= 50, "{fetches}");
}

#[test]
fn partly_cached_page_fetches_only_the_rest() {
    let fetched = |model: &mut Model| page(model, &mut Scan::new(PartitionId(0), None, 1000, 20_000)).1;
    let all = fetched(&mut flushed_model(300, 200_000));
    let mut model = flushed_model(300, 200_000);
    let mut ordered: Vec<u16> = (0..300).map(|number| number * 3).collect();
    ordered.sort_by_key(|number| key(*number));
    for _miss in 0..2 {
        batch(&mut model, &ordered[..40], &mut |_, _| ());
    }
    let rest = fetched(&mut model);
    assert!(rest.needed.len() == 1 && 2 * rest.needed[0] <= all.needed[0], "{rest:?} of {all:?}");
}

#[test]
fn small_sstable_contributes_few_blocks_to_a_page() {
    let mut model = flushed_model(300, DENSE_CACHE_BYTES);
    // Newer states of a few keys, in a separate SSTable.
    (0..3).for_each(|number| model.insert(number * 3, 10));
    model.insert(1, 300_000);
    model.flush();
    let (page, asked) = page(&mut model, &mut Scan::new(PartitionId(0), None, 1000, 20_000));
    assert_eq!(page.entries[0].1, state(0, 10));
    let most = 20_000_usize.div_ceil(crate::table::BLOCK_BYTES / 4 * 3) + 5;
    assert!(asked.needed.len() == 1 && asked.needed[0] <= most && asked.all <= 2 * most, "{asked:?}");
}

#[test]
fn obsolete_entries_make_fetches_grow() {
    let mut model = flushed_model(300, DENSE_CACHE_BYTES);
    // Overwrite every key with a small state, so that one page spans the entire older SSTable.
    (0..300).for_each(|number| model.insert(number * 3, 1));
    model.insert(1, 300_000);
    model.flush();
    let (page, asked) = page(&mut model, &mut Scan::new(PartitionId(0), None, 1000, 27_000));
    assert_eq!(page.entries.len(), 300);
    assert!(asked.needed.len() <= 6, "{asked:?}");
}

#[test]
fn long_range_is_split_in_two_and_a_short_one_is_not() {
    let mut model = flushed_model(300, 0);
    let mut runs_of =
        |bytes_max: usize| match model.engine.scan(&mut Scan::new(PartitionId(0), None, 1000, bytes_max)) {
            ScanStep::Fetch(ranges) => {
                ranges.iter().map(|range| model.store.fetch_range(range).len()).collect::<Vec<_>>()
            }
            other => panic!("{other:?}"),
        };
    assert_eq!(runs_of(20_000).len(), 1);
    let halves = runs_of(60_000);
    assert_eq!(halves.len(), 2);
    assert!(halves[0].abs_diff(halves[1]) <= 1, "{halves:?}");
    let (page, asked) = page(&mut model, &mut Scan::new(PartitionId(0), None, 1000, 60_000));
    let of_page = (page.entries.len(), asked.needed.as_slice());
    assert_eq!(of_page, (125, &[halves[0] + halves[1]][..]), "the page needs both halves");
}

#[test]
fn fetch_stops_at_its_byte_limit() {
    let limits = EngineLimits { memtable_bytes: 900_000, frozen_max: 2, cache_bytes: 0 };
    let mut model = Model::new(limits);
    model.engine.separate_values(INLINE);
    (0..30).for_each(|number| model.insert(number * 3, 40_000));
    model.flush();
    let mut scan = Scan::new(PartitionId(0), None, 1000, 600_000);
    let ScanStep::Fetch(ranges) = model.engine.scan(&mut scan) else { panic!("expected a fetch") };
    let most = anser_machine::FETCH_BYTES_MAX / 40_000 + 1;
    for range in ranges {
        let contents = model.store.fetch_range(&range);
        assert!(
            contents.len() <= most && range.block_ids().count() > most,
            "{} of {range:?}",
            contents.len()
        );
        scan.hold(&range, contents);
    }
    assert!(scan.is_ready(), "undelivered blocks are no longer awaited");
    assert_eq!(page(&mut model, &mut scan).0.entries.len(), 15);
}

#[test]
fn batch_of_adjacent_keys_is_one_fetch_and_then_cached() {
    let mut model = flushed_model(300, 200_000);
    let mut ordered: Vec<u16> = (0..300).map(|number| number * 3).collect();
    ordered.sort_by_key(|number| key(*number));
    let numbers: Vec<u16> = ordered[100..140].iter().rev().chain([&ordered[120]]).copied().collect();
    let expected: Vec<Option<Bytes>> = numbers.iter().map(|number| Some(state(*number, 400))).collect();
    for _miss in 0..2 {
        assert_eq!(batch(&mut model, &numbers, &mut |_, _| ()), (expected.clone(), 1));
    }
    assert_eq!(batch(&mut model, &numbers, &mut |_, _| ()), (expected, 0));
    // Distant keys, and one that does not exist.
    let (found, fetches) = batch(&mut model, &[ordered[0], ordered[150], ordered[299], 900], &mut |_, _| ());
    let whole = |place: usize| Some(state(ordered[place], 400));
    assert_eq!(found, [whole(0), whole(150), whole(299), None]);
    assert!((2..=4).contains(&fetches), "{fetches}");
}

#[test]
fn batch_is_a_snapshot_and_reports_lsns() {
    let mut model = flushed_model(300, 0);
    let (found, _) = batch(&mut model, &[0, 600], &mut |model, _| {
        model.insert(0, 7);
        model.insert(600, 8);
    });
    assert_eq!(found, [Some(state(0, 7)), Some(state(600, 8))], "both reflect the moment of the result");
    let mut out = Outbox::new();
    let newest = Lsn(model.store.log.len() as u64);
    let BatchStep::Done(found) = model.engine.batch(&mut LookupBatch::new(vec![key(600)]).unwrap(), &mut out)
    else {
        panic!("expected a memtable hit");
    };
    assert_eq!(found, [FoundState { state: Some(state(600, 8)), lsn: Some(newest), entry_lsn: newest }]);
    assert!(LookupBatch::new((0..=1024).map(key).collect()).is_none(), "one too many");
}

#[test]
fn malformed_block_fails_batch_and_scan() {
    let mut model = flushed_model(20, 0);
    let mut asked = LookupBatch::new(vec![key(3)]).unwrap();
    let mut out = Outbox::new();
    let BatchStep::Fetch(ranges) = model.engine.batch(&mut asked, &mut out) else {
        panic!("expected a fetch")
    };
    let [range] = ranges.as_slice() else { panic!("{ranges:?}") };
    asked.hold(range, vec![Bytes::from_static(b"no block")]);
    let corrupt = model.engine.batch(&mut asked, &mut out);
    assert!(matches!(&corrupt, BatchStep::Corrupt(damage) if damage.sstable == range.table()), "{corrupt:?}");
    let mut scan = Scan::new(PartitionId(0), None, 10, 1000);
    let ScanStep::Fetch(ranges) = model.engine.scan(&mut scan) else { panic!("expected a fetch") };
    scan.hold(&ranges[0], vec![Bytes::from_static(b"no block")]);
    let corrupt = model.engine.scan(&mut scan);
    assert!(
        matches!(corrupt, ScanStep::Corrupt(ref damage) if damage.sstable == range.table()),
        "{corrupt:?}"
    );
}
