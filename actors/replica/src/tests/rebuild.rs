//! Lost replicas serve no reads until they are durably rebuilt from enough peers.

use super::repair::range;
use super::*;
use anser_model::PartitionId;
use anser_proto::replicate::{HolePage, KeySet};
use std::collections::{BTreeMap, BTreeSet};

/// The configuration of a shard whose data directory is not the one that the ring names.
pub fn replacement_config(instance_id: u64) -> ReplicaConfig {
    let other = Member { folder: DirectoryId([99; 16]), ..member(1) };
    ReplicaConfig { member: other, ..config(instance_id) }
}

pub fn page(entries: Vec<PageEntry>, more: bool) -> Body {
    Body::Replicated(ReplicaReply::Page { entries, more })
}

/// The last reply to a full read, or to the diff of a tree.
pub fn last_reply(asked: &Envelope, entries: Vec<PageEntry>) -> Body {
    match asked.body {
        Body::Replicate(ReplicaRequest::ReadRange { .. }) => range(entries, None),
        Body::Replicate(ReplicaRequest::ReadHole(_)) => {
            let page = HolePage { entries, more: None, lacking: KeySet::none() };
            Body::Replicated(ReplicaReply::HolePage(Box::new(page)))
        }
        _ => page(entries, false),
    }
}

fn after(asked: &Envelope) -> Option<PageKey> {
    match &asked.body {
        Body::Replicate(ReplicaRequest::ReadPage { after, .. }) => after.clone(),
        other => panic!("{other:?}"),
    }
}

fn slot(asked: &Envelope) -> u32 {
    asked.to.slot
}

impl Bench {
    /// Delivers the shard's messages to itself, and serves the disk, until both are idle.
    pub fn run_until_idle(&mut self) {
        loop {
            let sent = core::mem::take(&mut self.sent);
            let (own, others): (Vec<_>, Vec<_>) =
                sent.into_iter().partition(|envelope| envelope.to.node == member(1).node);
            self.sent = others;
            if own.is_empty() && self.disk.is_idle() {
                return;
            }
            for envelope in own {
                assert_eq!(self.step(Event::Message(envelope)), []);
            }
            assert_eq!(self.serve_disk(), []);
            assert_eq!(self.sync(), []);
        }
    }
}

/// A shard that has lost its directory, and has requested its first pages.
pub fn rebuilding() -> Bench {
    let mut bench = Bench::warm(replacement_config(1), FakeDisk::default());
    bench.pass_ms(0);
    bench
}

/// Starts the rebuilds that are due, and completes them from peers that hold nothing.
pub fn rebuild_from_empty_peers(bench: &mut Bench) {
    bench.pass_ms(0);
    answer_with_empty_pages(bench, |_| false);
}

/// Answers all page requests with empty pages, except those selected by `but`, which it returns.
pub fn answer_with_empty_pages(bench: &mut Bench, but: impl Fn(&Envelope) -> bool) -> Vec<Envelope> {
    let mut kept = Vec::new();
    for _ in 0..100 {
        // A diff first lists the local keys.
        bench.run_until_idle();
        let asked = bench.asked();
        if asked.is_empty() {
            return kept;
        }
        for envelope in asked {
            if but(&envelope) {
                kept.push(envelope);
            } else {
                bench.answer(&envelope, last_reply(&envelope, vec![]));
                bench.run_until_idle();
            }
        }
        bench.pass_ms(1);
    }
    panic!("the rebuild does not end")
}

#[test]
fn a_lost_replica_accepts_writes_but_serves_no_reads_until_both_peers_are_read() {
    let mut bench = Bench::warm(replacement_config(1), FakeDisk::default());
    assert_eq!((bench.summary.serving, bench.summary.joining.len(), bench.summary.alone), (0, 8, 0));
    let not_serving = refused(Refusal::NotServing);
    assert_answered(bench.read("k", ReadMode::Full), not_serving.clone());
    assert_answered(bench.mint("k", write(1, "a", Supersedes::Present)), not_serving.clone());
    let (store, _) = bench.store("k", &foreign(2, "stored"));
    assert_eq!(bench.sync(), [(store, DURABLE)]);
    let (page_asked, answers) = bench.ask_page("k", None);
    assert_eq!(answers, [(page_asked, refused(Refusal::Lost))], "a lost replica is not a source");

    bench.pass_ms(0);
    let own = bench.place(&key("k")).partition;
    let kept = answer_with_empty_pages(&mut bench, |asked| slot(asked) == u32::from(own.0));
    assert_eq!(kept.len(), 1, "one page per partition is in flight");
    assert_eq!(bench.summary.joining, BTreeSet::from([own]), "the other partitions are rebuilt");
    // The first peer needs two pages.
    let mut older = KeyState::default();
    older.mint(actor(3, 5), 1, &write(7, "older", Supersedes::Nothing)).unwrap();
    bench.answer(&kept[0], page(vec![bench.entry("k", &older)], true));
    bench.run_until_idle();
    assert_eq!(bench.asked().len(), 0, "pages are throttled");
    bench.pass_ms(10);
    let next = bench.asked().remove(0);
    assert_eq!((next.to, after(&next).unwrap().key), (kept[0].to, key("k")));
    bench.answer(&next, page(vec![], false));
    bench.run_until_idle();
    bench.pass_ms(10);
    let second = bench.asked().remove(0);
    assert_ne!(second.to.node, kept[0].to.node);
    let Body::Replicate(ReplicaRequest::ReadRange { except, .. }) = &second.body else {
        panic!("{second:?}")
    };
    assert_eq!(except.len(), 1, "the second peer is asked only for what the first lacked");
    let (read, answers) = bench.read("k", ReadMode::Full);
    assert_eq!(answers, [(read, not_serving)], "one peer is not enough");
    bench.answer(&second, range(vec![], None));
    bench.run_until_idle();
    assert!(bench.summary.joining.is_empty());
    let (_, answers) = bench.read("k", ReadMode::Full);
    let state = read_state(&answers);
    assert_eq!(BTreeSet::from_iter(values(state)), BTreeSet::from(["older".into(), "stored".into()]));
    assert_eq!(bench.timer("transfer"), None);

    // The result survives a restart, although the ring still names the lost directory.
    let bench = Bench::warm(replacement_config(2), bench.disk);
    assert!(bench.summary.joining.is_empty());
}

#[test]
fn a_rebuild_that_was_not_saved_is_repeated_after_a_crash() {
    let mut bench = rebuilding();
    let kept = answer_with_empty_pages(&mut bench, |asked| slot(asked) == 3);
    let first = &kept[0];
    bench.answer(first, page(vec![], false));
    bench.run_until_idle();
    let second = bench.asked().remove(0);
    bench.answer(&second, range(vec![], None));
    assert_eq!(bench.summary.joining, BTreeSet::from([PartitionId(3)]), "the status is not saved yet");
    let mut disk = bench.disk;
    disk.crash();
    let bench = Bench::warm(replacement_config(2), disk);
    assert_eq!(bench.summary.joining, BTreeSet::from([PartitionId(3)]));
}

#[test]
fn a_rebuild_backs_off_from_a_source_that_refuses_or_times_out() {
    let mut bench = rebuilding();
    let kept = answer_with_empty_pages(&mut bench, |asked| slot(asked) == 3);
    bench.answer(&kept[0], refused(Refusal::NotServing));
    let other = bench.asked().remove(0);
    assert_ne!(other.to.node, kept[0].to.node);
    assert_eq!(bench.asked(), []);
    // A late reply from the first source is ignored.
    bench.answer(&kept[0], page(vec![], false));
    // So is a reply from the second source to an earlier operation.
    bench.answer(&Envelope { op: kept[0].op, ..other.clone() }, page(vec![], false));
    bench.run_until_idle();
    bench.pass_ms(100);
    assert_eq!(bench.asked(), []);
    bench.pass_ms(3000);
    let again = bench.asked();
    assert_eq!(again.len(), 1);
    assert_eq!(again[0].to.node, kept[0].to.node, "the source that timed out is in backoff");
    bench.answer(&again[0], page(vec![], false));
    bench.run_until_idle();
    bench.pass_ms(200);
    bench.run_until_idle();
    let last = bench.asked();
    assert_eq!((last.len(), last[0].to.node), (1, other.to.node));
    bench.answer(&last[0], range(vec![], None));
    bench.run_until_idle();
    assert!(bench.summary.joining.is_empty());
}

#[test]
fn page_entries_of_another_partition_are_ignored() {
    let mut bench = rebuilding();
    let own = bench.place(&key("k")).partition;
    let kept = answer_with_empty_pages(&mut bench, |asked| slot(asked) == u32::from(own.0));
    let of_another = |name: &String| bench.place(&key(name)).partition != own;
    let name = (0..).map(|number| format!("k{number}")).find(of_another).unwrap();
    let state = foreign(2, "shown");
    bench.answer(&kept[0], page(vec![bench.entry("k", &state), bench.entry(&name, &state)], false));
    bench.run_until_idle();
    assert_eq!(answer_with_empty_pages(&mut bench, |_| false), []);
    assert!(bench.summary.joining.is_empty());
    let (asked, answers) = bench.ask_page("k", None);
    assert_eq!(answers, [(asked, page(vec![bench.entry("k", &state)], false))]);
}

#[test]
fn a_page_is_sent_once_it_is_durable_and_the_next_continues_after_it() {
    let mut bench = Bench::new();
    let names = ["a", "b", "c", "d"];
    for (seq, name) in (1..).zip(names) {
        bench.mint(name, write(seq, name, Supersedes::Present));
    }
    let (asked, answers) = bench.ask_page("a", None);
    assert_eq!(answers, [], "the page is not synced");
    let answers = bench.sync();
    let Some((_, Body::Replicated(ReplicaReply::Page { entries, more: false }))) =
        answers.iter().find(|(seq, _)| *seq == asked)
    else {
        panic!("{answers:?}")
    };
    let own = bench.place(&key("a")).partition;
    let expected: Vec<&str> =
        names.into_iter().filter(|name| bench.place(&key(name)).partition == own).collect();
    let shown: Vec<Key> = entries.iter().map(|entry| entry.place.key.clone()).collect();
    assert_eq!(shown, expected.iter().map(|name| key(name)).collect::<Vec<_>>());
    let last = entries.last().unwrap().place.clone();
    assert_answered(bench.ask_page("a", Some(last)), page(vec![], false));
}

#[test]
fn a_shard_with_a_failed_disk_neither_merges_nor_requests_pages() {
    let mut bench = rebuilding();
    let asked = bench.asked();
    assert!(!asked.is_empty());
    bench.own(Feedback::DiskFailed);
    let own = u32::from(bench.place(&key("k")).partition.0);
    for envelope in &asked {
        let mine = (slot(envelope) == own).then(|| bench.entry("k", &foreign(2, "late")));
        bench.answer(envelope, page(Vec::from_iter(mine), false));
    }
    bench.pass_ms(10_000);
    assert_eq!((bench.asked(), bench.replica.memtable_bytes()), (vec![], 0));
}

/// Nodes 1 to 4 in the given data centres, with up to three replicas in each.
fn ring_of(dcs: [&str; 4], partitions: u16) -> Record {
    let first = ring().roster.remove(0);
    let entry = |(node, dc): (u8, &str)| RosterEntry {
        member: member(node),
        name: NodeName::new(format!("n{node}")).unwrap(),
        dc: DcName::new(dc).unwrap(),
        ..first.clone()
    };
    Record::genesis(ClusterSpec {
        cluster: ClusterId([9; 16]),
        cluster_name: "test".into(),
        roster: (1..).zip(dcs).map(entry).collect(),
        partitions,
        seed: 7,
        mac_key: [1; 32],
    })
    .unwrap()
}

/// Two of three peers intersect every majority, but a write in flight may have counted the lost replica and
/// not have reached those two yet.
#[test]
fn an_unreachable_peer_is_skipped_after_the_grace_period() {
    let mut bench = Bench::with_ring(
        replacement_config(1),
        FakeDisk::default(),
        ring_of(["dc1", "dc1", "dc2", "dc2"], 8),
    );
    let silent = member(4).node;
    let pass = |bench: &mut Bench, ms: u64| {
        for _ in 0..ms / 100 {
            bench.pass_ms(100);
            answer_with_empty_pages(bench, |asked| asked.to.node == silent);
        }
    };
    pass(&mut bench, 89_000);
    assert_eq!((bench.summary.serving, bench.summary.joining.len()), (0, 8));
    pass(&mut bench, 12_000);
    assert_eq!((bench.summary.serving, bench.summary.joining.len()), (8, 0));
}

#[test]
fn a_slow_peer_is_abandoned_after_the_grace_period() {
    let mut bench = Bench::with_ring(replacement_config(1), FakeDisk::default(), ring_with_factor(4, 4));
    // The last peer that a partition asks always has another page.
    let mut slow: BTreeMap<u32, BTreeSet<_>> = BTreeMap::new();
    // The job chooses again after each diff session, which takes up to a minute.
    for _ in 0..1_300 {
        bench.pass_ms(100);
        bench.run_until_idle();
        for asked in bench.asked() {
            let peers = slow.entry(slot(&asked)).or_default();
            peers.insert(asked.to.node);
            let entry = bench.entry("k", &foreign(1, "v"));
            let reply = match peers.len() {
                3 => range(vec![], Some(entry.place.key)),
                _ => last_reply(&asked, vec![]),
            };
            bench.answer(&asked, reply);
            bench.run_until_idle();
        }
    }
    assert_eq!((bench.summary.serving, bench.summary.joining.len()), (8, 0));
}

/// Two of three replicas are lost, and wait for each other.
#[test]
fn a_source_that_keeps_failing_is_reported() {
    let mut bench = Bench::warm(replacement_config(1), FakeDisk::default());
    let lost = member(3).node;
    let pass = |bench: &mut Bench, ms: u64| {
        for _ in 0..ms / 100 {
            bench.pass_ms(100);
            for asked in answer_with_empty_pages(bench, |asked| asked.to.node == lost) {
                bench.answer(&asked, refused(Refusal::NotServing));
            }
        }
    };
    pass(&mut bench, 9_000);
    assert_eq!(
        (bench.summary.joining.len(), bench.summary.waiting),
        (8, 0),
        "a short outage is not reported"
    );
    pass(&mut bench, 4_000);
    assert_eq!((bench.summary.joining.len(), bench.summary.waiting), (8, 8));
    assert_eq!(bench.summary.awaited, BTreeMap::from([(lost, 8)]), "the intact peer was read");
    pass(&mut bench, 100_000);
    assert_eq!((bench.summary.serving, bench.summary.waiting), (0, 8), "the rebuild never gives up");
    for _ in 0..30 {
        bench.pass_ms(100);
        answer_with_empty_pages(&mut bench, |_| false);
    }
    assert_eq!((bench.summary.serving, bench.summary.waiting), (8, 0));
    assert!(bench.summary.awaited.is_empty());
}

#[test]
fn blocked_rebuilds_do_not_hold_up_others() {
    let ring = ring_of(["dc1"; 4], 64);
    let mut bench = Bench::with_ring(replacement_config(1), FakeDisk::default(), ring.clone());
    let away = member(4);
    for _ in 0..50 {
        bench.pass_ms(100);
        for asked in answer_with_empty_pages(&mut bench, |asked| asked.to.node == away.node) {
            bench.answer(&asked, refused(Refusal::NotServing));
        }
    }
    let needs_it = |partition: u16| {
        let replicas = ring.placement.replicas(&ring.keyspaces[0].replicas, PartitionId(partition));
        let all: Vec<Member> = replicas.collect();
        all.contains(&member(1)) && all.contains(&away)
    };
    let expected: BTreeSet<PartitionId> = (0..64).filter(|at| needs_it(*at)).map(PartitionId).collect();
    assert!(expected.len() > 8, "more partitions are blocked than can be rebuilt concurrently");
    assert_eq!((bench.summary.joining.clone(), bench.summary.serving > 8), (expected, true));
}
