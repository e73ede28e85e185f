//! Page scans of SSTables: read-ahead, block reuse and eviction.

use super::*;
use anser_machine::TableId;
use anser_proto::replicate::PageEntry;

const KEYS: usize = 60;

/// A shard with several pages of keys of one partition in an SSTable, and the keys' names.
pub fn with_pages() -> (Bench, Vec<String>) {
    let mut config = config(1);
    config.limits.engine =
        anser_storage::EngineLimits { memtable_bytes: 100_000, frozen_max: 2, cache_bytes: 0 };
    config.limits.page_bytes = 20_000;
    let mut bench = Bench::warm(config, FakeDisk::default());
    let partition = bench.place(&key("k")).partition;
    let names = (0..).map(|number| format!("k{number}"));
    let of_it = names.filter(|name| bench.place(&key(name)).partition == partition);
    let names: Vec<String> = of_it.take(KEYS).collect();
    for (seq, name) in (1..).zip(&names) {
        // Poorly compressible values make each page span several blocks.
        let value: String =
            (0..2000_u32).map(|place| char::from(33 + (place * seq as u32 % 89) as u8)).collect();
        bench.mint(name, write(seq, &value, Supersedes::Present));
    }
    bench.sync();
    bench.serve_disk();
    assert_eq!(bench.disk.tables(), 1);
    (bench, names)
}

/// Executes all block reads, and records their blocks.
fn serve(bench: &mut Bench, fetched: &mut Vec<(TableId, u32)>) -> Vec<Answer> {
    let mut answers = Vec::new();
    while let Some(asked) = bench.disk.asked.front() {
        let DiskRequest::Fetch { table, block, count, .. } = asked else { panic!("{asked:?}") };
        fetched.extend((*block..block + count).map(|block| (*table, block)));
        answers.extend(bench.serve_one());
    }
    answers
}

fn entries(answers: &[Answer], asked: u64) -> (Vec<PageEntry>, bool) {
    match answers {
        [(seq, Body::Replicated(ReplicaReply::Page { entries, more }))] if *seq == asked => {
            (entries.clone(), *more)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_partition_is_scanned_page_by_page_without_reading_a_block_twice() {
    let (mut bench, names) = with_pages();
    let mut after = None;
    let mut shown = Vec::new();
    let mut fetched = Vec::new();
    for page in 0.. {
        let (asked, mut answers) = bench.ask_page("k", after);
        answers.extend(serve(&mut bench, &mut fetched));
        let (entries, more) = entries(&answers, asked);
        after = entries.last().map(|entry| entry.place.clone());
        shown.extend(entries.into_iter().map(|entry| entry.place.key));
        if !more {
            assert!(page > 3, "{page}");
            break;
        }
    }
    shown.sort();
    let mut expected: Vec<Key> = names.iter().map(|name| key(name)).collect();
    expected.sort();
    assert_eq!(shown, expected);
    let asked = fetched.len();
    fetched.sort();
    fetched.dedup();
    assert_eq!(fetched.len(), asked, "a block was read twice");
}

#[test]
fn a_page_waits_for_its_read_ahead() {
    let (mut bench, _) = with_pages();
    let (first, answers) = bench.ask_page("k", None);
    assert_eq!((answers, bench.disk.asked.len()), (vec![], 1));
    // Completing a page starts the read-ahead.
    let (shown, more) = entries(&bench.serve_one(), first);
    let ahead = bench.disk.asked.pop_front().unwrap();
    assert!(more && bench.disk.asked.is_empty());
    let after = shown.last().map(|entry| entry.place.clone());
    let (second, answers) = bench.ask_page("k", after);
    assert_eq!((answers, bench.disk.asked.len()), (vec![], 0), "the blocks are already requested");
    bench.disk.asked.push_back(ahead);
    let (next, _) = entries(&bench.serve_one(), second);
    assert!(!next.is_empty() && next[0] != shown[0]);
}

#[test]
fn idle_scans_are_evicted_and_their_late_blocks_ignored() {
    let (mut bench, _) = with_pages();
    let mut late = Vec::new();
    for _ in 0..40 {
        let (asked, _) = bench.ask_page("k", None);
        entries(&bench.serve_one(), asked);
        late.extend(bench.disk.asked.drain(..));
    }
    assert_eq!(late.len(), 40, "each scan has read ahead");
    for request in late {
        bench.disk.asked.push_back(request);
        assert_eq!(bench.serve_one(), []);
    }
    assert!(bench.replica.requests.scans.open_count() <= 12);
    bench.pass_ms(11_000);
    let (asked, _) = bench.ask_page("k", None);
    entries(&bench.serve_one(), asked);
    assert_eq!(bench.replica.requests.scans.open_count(), 1, "the idle scans have expired");
}
