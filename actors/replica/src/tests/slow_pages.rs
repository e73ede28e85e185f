//! Pages that take longer than every timeout, while their source reports progress.

use super::rebuild::{answer_with_empty_pages, page, rebuilding};
use super::repair::{next_range_request, range, request_repair};
use super::*;
use anser_proto::quorum::sync::{SyncReply, SyncRequest};

const IN_TRANSIT: Body = Body::Synced(SyncReply::PageInTransit);

/// A shard that repairs the tree of key "k", and its page request.
fn repairing() -> (Bench, Envelope) {
    let mut bench = Bench::new();
    assert_eq!(request_repair(&mut bench, "k", 1), []);
    let (request, _) = next_range_request(&mut bench);
    (bench, request)
}

fn report_progress(bench: &mut Bench, request: &Envelope, seconds: u64) {
    for _ in 0..seconds {
        bench.pass_ms(1_000);
        assert_eq!(bench.answer(request, IN_TRANSIT), []);
        assert_eq!(bench.asked(), [], "the page is neither cancelled nor requested again");
    }
}

fn assert_notice_is_cancelled(bench: &mut Bench, request: &Envelope) {
    assert_eq!(bench.answer(request, IN_TRANSIT), []);
    assert_eq!(bench.asked(), [Envelope { body: Body::Synced(SyncReply::PageCancelled), ..*request }]);
}

fn stored_values(bench: &mut Bench) -> Vec<String> {
    let read =
        ReplicaRequest::ReadState { place: bench.place(&key("k")), key: key("k"), want: ReadMode::Full };
    match bench.ask(Header { deadline: Tick(u64::MAX), ..Header::default() }, read).1.as_slice() {
        [(_, Body::Replicated(ReplicaReply::State { state, .. }))] => values(state),
        other => panic!("{other:?}"),
    }
}

/// Whether the shard accepts a fence.
pub fn accepts_fence(bench: &mut Bench, gc_generation: u64, floor: u64) -> bool {
    let mut answers = bench.step(Event::Message(Envelope {
        op: OpId { generation: 4, seq: 7 },
        deadline: Tick(u64::MAX),
        ..bench.sync_request(
            Role::Syncer,
            SyncRequest::Fence { gc_generation: GcGeneration(gc_generation), floor: Hlc(floor) },
        )
    }));
    answers.extend(bench.serve_disk());
    answers.extend(bench.sync());
    matches!(answers.as_slice(), [(7, Body::Synced(SyncReply::Fenced { .. }))])
}

#[test]
fn repair_merges_a_page_that_arrives_after_the_requesters_deadline() {
    let (mut bench, request) = repairing();
    report_progress(&mut bench, &request, 300);
    assert_eq!(bench.answer(&request, range(vec![bench.entry("k", &foreign(1, "slow"))], None)), []);
    bench.sync();
    assert_eq!(stored_values(&mut bench), ["slow"]);
}

#[test]
fn rebuild_waits_for_a_page_in_transit() {
    let mut bench = rebuilding();
    let slot = u32::from(bench.place(&key("k")).partition.0);
    let request = answer_with_empty_pages(&mut bench, |request| request.to.slot == slot).remove(0);
    report_progress(&mut bench, &request, 300);
    bench.answer(&request, page(vec![bench.entry("k", &foreign(1, "slow"))], false));
    bench.run_until_idle();
    answer_with_empty_pages(&mut bench, |_| false);
    assert_eq!(stored_values(&mut bench), ["slow"]);
}

#[test]
fn stalled_page_times_out_and_is_cancelled_when_it_resumes() {
    let (mut bench, request) = repairing();
    report_progress(&mut bench, &request, 30);
    bench.now.tick = bench.now.tick.plus_ms(10_000);
    assert_eq!(bench.timeout(), [(99, refused(Refusal::NotServing))]);
    assert_notice_is_cancelled(&mut bench, &request);
}

#[test]
fn notices_of_another_node_or_actor_generation_extend_nothing() {
    let (mut bench, request) = repairing();
    bench.pass_ms(1_000);
    let timeout = bench.timer("transfer");
    let to = Address { node: member(3).node, ..request.to };
    let op = OpId { generation: 77, ..request.op };
    assert_notice_is_cancelled(&mut bench, &Envelope { to, ..request.clone() });
    assert_notice_is_cancelled(&mut bench, &Envelope { op, ..request });
    assert_eq!(bench.timer("transfer"), timeout);
    assert!(accepts_fence(&mut bench, 0, 1));
}

#[test]
fn tree_with_a_page_in_transit_is_not_repaired_twice() {
    let (mut bench, request) = repairing();
    bench.answer(&request, IN_TRANSIT);
    assert_eq!(request_repair(&mut bench, "k", 1), [(99, refused(Refusal::Busy))]);
}

#[test]
fn tombstone_gc_starts_no_run_while_a_page_is_in_transit() {
    let (mut bench, request) = repairing();
    report_progress(&mut bench, &request, 1);
    assert!(!accepts_fence(&mut bench, 0, 1));
    assert!(accepts_fence(&mut bench, 0, 0), "a rebuilt node may ask for the GC generation");
    bench.answer(&request, range(Vec::new(), None));
    bench.pass_ms(10_000);
    assert!(accepts_fence(&mut bench, 0, 1));
}

#[test]
fn tombstone_gc_starts_no_run_while_hints_await_their_handoff() {
    let mut bench = Bench::with_ring(config(1), FakeDisk::default(), ring_of(5));
    let ring = bench.replica.shard.assignment.as_ref().unwrap();
    let mut names = (0..1000).map(|number| format!("k{number}"));
    let hinted = names.find(|name| ring.is_hinted(KEYSPACE, bench.place(&key(name)).partition)).unwrap();
    assert!(accepts_fence(&mut bench, 0, 1));
    let (store, _) = bench.store(&hinted, &foreign(1, "hint"));
    assert_eq!(bench.sync(), [(store, DURABLE)]);
    assert!(!accepts_fence(&mut bench, 0, 1));
    assert!(accepts_fence(&mut bench, 0, 0), "a rebuilt node may ask for the GC generation");
}

#[test]
fn tombstone_gc_waits_for_a_replication_backlog_but_not_for_ever() {
    let mut bench = Bench::new();
    for (is_arriving, ms, is_accepted) in
        [(true, 0, false), (false, 0, true), (true, 179_000, false), (true, 1_000, true)]
    {
        bench.step(Event::Fact(Fact::BacklogArriving(is_arriving)));
        bench.pass_ms(ms);
        assert_eq!(accepts_fence(&mut bench, 0, 1), is_accepted, "{is_arriving} {ms}");
    }
}

#[test]
fn page_of_an_earlier_gc_generation_is_cancelled() {
    let (mut bench, request) = repairing();
    assert!(accepts_fence(&mut bench, 1, 1));
    assert_notice_is_cancelled(&mut bench, &request);
    assert_eq!(bench.timeout(), [(99, refused(Refusal::NotServing))]);
}
