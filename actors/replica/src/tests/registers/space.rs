//! Tests of registers while disk space is low.

use super::admission::refusal;
use super::*;
use anser_machine::{DiskSpace, SpaceLevel};
use anser_model::types::operation::{
    Age, Claim, GroupCommand, KeyCommand, NewStreamId, SetCommand, StreamCommand, TransactionCommand,
    TransactionId,
};
use anser_model::types::pages::{FlushId, PageId, PageKeys};

const MIB: usize = 1 << 20;

impl Bench {
    /// `DiskFull` if the shard refuses an action for lack of space, or gives its only request that verdict.
    /// Either leaves the key's value as it is.
    pub(super) fn space_refusal(&mut self, mut action: RegisterAction) -> Option<Refusal> {
        let before = self.register();
        let refusal = match self.call(action.clone()) {
            Body::Refused(refusal) => Some(refusal),
            Body::Replicated(ReplicaReply::Register(RegisterReply::Preparing { ballot, .. })) => {
                let RegisterAction::Propose { prepared, .. } = &mut action else { panic!("{action:?}") };
                *prepared = Some(ballot);
                return self.space_refusal(action);
            }
            Body::Replicated(ReplicaReply::Register(RegisterReply::Proposed { verdicts, .. })) => {
                (verdicts == [Verdict::NoRoom]).then_some(Refusal::DiskFull)
            }
            _ => None,
        };
        assert!(refusal.is_none() || self.register().entry() == before.entry());
        refusal
    }
}

impl Bench {
    /// Reports low space, with this much left for compaction, and this much until removals are refused.
    fn measure(&mut self, free_bytes: usize, writable_bytes: usize) {
        let space = DiskSpace {
            level: SpaceLevel::Low,
            free_bytes: free_bytes as u64,
            writable_bytes: writable_bytes as u64,
        };
        self.step(Event::Fact(Fact::DiskSpaceChanged(space)));
    }

    fn grows_to(&mut self, seq: u64, bytes: usize) -> bool {
        self.space_refusal(from_reserve(&sized(seq, bytes))).is_none()
    }
}

/// A replica whose space is low, with this much left for compaction.
fn low(free_bytes: usize) -> Bench {
    let mut bench = empty();
    bench.measure(free_bytes, free_bytes);
    bench
}

fn from_reserve(register: &Register) -> RegisterAction {
    RegisterAction::AcceptFromReserve { state: encode(register), is_last_resort: false }
}

/// A register with a value of this size, whose ballot grows with `seq`.
fn sized(seq: u64, bytes: usize) -> Register {
    proposal(ballot(seq), put(seq, &"x".repeat(bytes)))
}

#[test]
fn vote_reports_low_space_from_protocol_7() {
    let mut old = empty();
    old.step(Event::Fact(Fact::ClusterProtocol(anser_proto::Version::SIX)));
    old.set_space(SpaceLevel::Low);
    old.vote(prepare(ballot(1)));
    let reported =
        reply(RegisterReply::VotedWithoutRoom { promised: ballot(3), newer: None, movable_bytes: 0 });
    let mut bench = low(2 * MIB);
    assert!(bench.grows_to(1, MIB - 1000));
    bench.space_refusal(RegisterAction::AcceptFromReserve {
        state: encode(&sized(2, 2 * MIB)),
        is_last_resort: true,
    });
    let known = bench.register().accepted_id();
    assert_eq!(bench.call(RegisterAction::Prepare { ballot: ballot(3), known }), reported);
}

#[test]
fn needed_proposal_grows_from_the_reserve() {
    assert_eq!(low(100 * MIB).space_refusal(accept(&sized(1, 10))), Some(Refusal::DiskFull));
    assert_eq!(low(75 * MIB).space_refusal(from_reserve(&sized(1, 5 * MIB))), None);
    assert!(!low(70 * MIB).grows_to(1, 5 * MIB), "it would take compaction's share");
}

#[test]
fn only_a_last_resort_takes_half_of_the_writable_space() {
    for (is_last_resort, writable_bytes, is_accepted) in
        [(true, 11 * MIB, true), (true, 9 * MIB, false), (false, 9 * MIB, false)]
    {
        let mut bench = empty();
        bench.measure(0, writable_bytes);
        let action = RegisterAction::AcceptFromReserve { state: encode(&sized(1, 5 * MIB)), is_last_resort };
        assert_eq!(bench.space_refusal(action).is_none(), is_accepted);
    }
}

#[test]
fn growth_stops_before_the_share_of_compaction_and_resumes_once_space_is_free() {
    let mut bench = low(160 * MIB);
    for seq in 1..=7 {
        assert!(bench.grows_to(2 * seq, 8 * MIB));
        bench.space_refusal(accept(&proposal(ballot(2 * seq + 1), delete(2 * seq + 1))));
        let free_bytes = (160 - 13 * seq as usize) * MIB;
        bench.measure(free_bytes, free_bytes);
    }
    assert!(!bench.grows_to(20, 3 * MIB));
    bench.measure(72 * MIB, 72 * MIB);
    assert!(bench.grows_to(21, 3 * MIB));
    assert!(!bench.grows_to(22, 6 * MIB), "the last write is not measured yet");
}

#[test]
fn loan_ends_once_data_has_grown_and_the_disk_has_lost_space() {
    let mut bench = low(8 * MIB);
    assert!(bench.grows_to(1, 3 * MIB));
    bench.measure(0, 8 * MIB);
    assert!(bench.grows_to(2, 6 * MIB), "the first value has taken no space");
    bench.measure(0, 5 * MIB);
    assert!(!bench.grows_to(3, 8 * MIB));
    bench.space_refusal(accept(&proposal(ballot(4), delete(4))));
    assert!(!bench.grows_to(5, 2 * MIB), "a large value leaves garbage");
}

#[test]
fn loan_counts_the_copies_of_large_jobs() {
    let mut bench = empty();
    let mut writable_bytes = 114 * MIB;
    for seq in 1..100 {
        bench.measure(writable_bytes.saturating_sub(80 * MIB), writable_bytes);
        if !bench.grows_to(2 * seq, MIB / 2) {
            break;
        }
        bench.space_refusal(accept(&proposal(ballot(2 * seq + 1), delete(2 * seq + 1))));
        writable_bytes = writable_bytes.saturating_sub(2 * MIB);
    }
    assert!((84 * MIB..100 * MIB).contains(&writable_bytes), "{writable_bytes}");
}

/// I-424: moves that leave no data behind never stand still for good, while compaction can run and each fits
/// the loan. Also checked by `workers_that_move_large_jobs_drain_their_queue_on_full_disks`.
#[test]
fn standstill_renews_the_loan_unless_results_have_used_it_or_compaction_cannot_run() {
    // Compaction's room in MiB before and after the move, and whether the job is finished.
    for (before, after, is_finished, is_renewed) in
        [(90, 60, false, true), (40, 10, true, true), (40, 10, false, false), (30, 0, true, false)]
    {
        let mut bench = empty();
        bench.measure(before * MIB, (before + 80) * MIB);
        assert!(bench.grows_to(1, 8 * MIB));
        if is_finished {
            bench.space_refusal(accept(&proposal(ballot(2), delete(2))));
        }
        let next_bytes = if is_finished { 2 * MIB } else { 10 * MIB };
        bench.measure(after * MIB, (after + 80) * MIB);
        assert!(!bench.grows_to(3, next_bytes));
        bench.pass_ms(30_000);
        bench.measure(after * MIB, (after + 80) * MIB);
        assert_eq!(bench.grows_to(4, next_bytes), is_renewed, "{before} {after} {is_finished}");
    }
}

#[test]
fn large_move_gets_the_full_loan_once_compaction_has_had_its_time() {
    let mut bench = low(66 * MIB);
    bench.pass_ms(29_000);
    bench.measure(66 * MIB, 66 * MIB);
    assert!(!bench.grows_to(1, 3 * MIB));
    bench.pass_ms(1_000);
    bench.measure(66 * MIB, 66 * MIB);
    assert!(bench.grows_to(2, 3 * MIB));
    assert!(bench.grows_to(3, 6 * MIB), "the move has a further step");
    bench.space_refusal(accept(&proposal(ballot(4), delete(4))));
    bench.measure(66 * MIB, 66 * MIB);
    assert!(!bench.grows_to(5, 3 * MIB), "the next move waits for compaction again");
}

#[test]
fn small_moves_never_get_the_full_loan_while_compaction_has_its_share() {
    let mut bench = low(64 * MIB);
    bench.pass_ms(30_000);
    bench.measure(64 * MIB, 64 * MIB);
    let steps = (1..=20).take_while(|step| bench.grows_to(*step, *step as usize * MIB / 2)).count();
    assert!((1..=2).contains(&steps), "{steps}");
}

#[test]
fn finished_small_jobs_repay_the_loan() {
    let mut bench = low(0);
    for seq in 1..40 {
        assert!(bench.grows_to(2 * seq, 8_000));
        bench.space_refusal(accept(&proposal(ballot(2 * seq + 1), delete(2 * seq + 1))));
    }
}

#[test]
fn proposer_applies_only_a_move_that_fits_its_own_disk() {
    for (bytes, expected) in [(1_000, None), (100_000, Some(Refusal::DiskFull))] {
        let mut moved = put(1, &"x".repeat(bytes));
        moved.extension.get_or_insert_default().is_move = true;
        assert_eq!(low(0).space_refusal(propose(moved, None)), expected);
    }
}

#[test]
fn own_proposal_is_superseded_only_under_the_current_promise() {
    for is_promise_current in [true, false] {
        let mut bench = empty();
        bench.vote(accept(&proposal(ballot(5), put(1, "refused"))));
        bench.call(propose(request(2, Command::Get), None));
        let prepared = bench.register().promised();
        if !is_promise_current {
            bench.vote(prepare(Ballot { time: Hlc(prepared.time.0 + 1), owner: 0 }));
        }
        let mut action = propose(request(2, Command::Get), Some(prepared));
        let RegisterAction::Propose { supersedes, .. } = &mut action else { unreachable!() };
        *supersedes = true;
        bench.call(action);
        assert_eq!(bench.register().entry().is_none(), is_promise_current);
    }
}

#[test]
fn page_is_stored_only_if_its_flush_needs_the_replica() {
    let page = PageId { flush: FlushId([1, 2, 3]), hash: [4; 16] };
    let register = sized(1, 10);
    for (action, expected) in [(accept(&register), Some(Refusal::DiskFull)), (from_reserve(&register), None)]
    {
        let mut bench = low(0);
        let place = bench.place(&key("k"));
        let request =
            RegisterRequest { place, key: PageKeys::new(&key("k"), place.partition).key(page), action };
        let replies = bodies(bench.ask(bench.local(), ReplicaRequest::Register(Box::new(request))).1);
        assert_eq!(refusal(&replies), expected);
    }
}

#[test]
fn proposer_with_room_applies_no_growth_that_its_quorum_would_refuse() {
    let mut action = propose(put(1, "a"), None);
    let RegisterAction::Propose { lacks_room, .. } = &mut action else { unreachable!() };
    *lacks_room = true;
    assert_eq!(empty().space_refusal(action), Some(Refusal::DiskFull));
}

#[test]
fn low_disk_space_admits_deletes_and_slow_reads_and_a_full_disk_only_reads() {
    let stored = proposal(ballot(5), put(1, "a"));
    let next = |request| accept(&successor(stored.clone(), ballot(9), request));
    let get = request(2, Command::Get);
    let increment = request(2, Command::Increment { by: 1 });
    // Each action with the lowest level that admits it.
    let table = [
        (propose(put(2, "b"), None), SpaceLevel::Enough),
        (propose(increment, None), SpaceLevel::Enough),
        (next(put(2, "b")), SpaceLevel::Enough),
        (propose(delete(2), None), SpaceLevel::Low),
        (propose(get.clone(), None), SpaceLevel::Low),
        (prepare(ballot(9)), SpaceLevel::Low),
        (next(delete(2)), SpaceLevel::Low),
        (next(get), SpaceLevel::Low),
        (RegisterAction::Read, SpaceLevel::Full),
        (RegisterAction::Confirm { owner: 0 }, SpaceLevel::Full),
    ];
    for (action, lowest) in table {
        for level in [SpaceLevel::Enough, SpaceLevel::Low, SpaceLevel::Full] {
            let mut bench = empty();
            bench.vote(accept(&stored));
            bench.set_space(level);
            let expected = (level < lowest).then_some(Refusal::DiskFull);
            assert_eq!(bench.space_refusal(action.clone()), expected, "{level:?} {action:?}");
        }
    }
}

#[test]
fn low_disk_space_admits_proposals_that_shrink_a_collection_or_change_its_expiry() {
    let set = |command| request(2, Command::Set(command));
    let stored = proposal(ballot(5), request(1, Command::Set(SetCommand::Add(vec!["a".into(), "b".into()]))));
    let (presence, comparison) = Default::default();
    let expire = KeyCommand::Expire { expiry: Expiry::AfterMs(1000), presence, comparison };
    for (request, expected) in [
        (set(SetCommand::Remove(vec!["a".into()])), None),
        (request(2, Command::Key(expire)), None),
        (set(SetCommand::Add(vec!["c".into()])), Some(Refusal::DiskFull)),
    ] {
        let mut bench = empty();
        bench.vote(accept(&stored));
        bench.set_space(SpaceLevel::Low);
        assert_eq!(refusal(&bench.send(accept(&successor(stored.clone(), ballot(5), request)))), expected);
    }
}

#[test]
fn low_disk_space_admits_the_consumers_of_a_stream_but_no_new_entry_or_stream() {
    let create = GroupCommand::Create { after: None, entries_read: None, creates_key: true };
    let fields = vec![("f".into(), "v".into())];
    let add = StreamCommand::Add { id: NewStreamId::Generated, fields, creates_key: true, trim: None };
    let read = GroupCommand::ReadNew { consumer: "c".into(), count: 1, needs_ack: true };
    let created = proposal(ballot(5), request(1, create.clone().on("g".into()).into()));
    let stream = successor(created, ballot(5), request(2, add.clone().into()));
    let absent = proposal(ballot(5), delete(1));
    for (stored, command, expected) in [
        (&stream, create.clone().on("g".into()), None),
        (&stream, create.clone().on("new".into()), None),
        (&stream, GroupCommand::CreateConsumer("c".into()).on("g".into()), None),
        (&stream, read.on("g".into()), None),
        (&stream, add, Some(Refusal::DiskFull)),
        (&absent, create.on("g".into()), Some(Refusal::DiskFull)),
    ] {
        let next = request(3, command.into());
        for action in [accept(&successor(stored.clone(), ballot(5), next.clone())), propose(next, None)] {
            let mut bench = empty();
            bench.vote(accept(stored));
            bench.set_space(SpaceLevel::Low);
            assert_eq!(bench.space_refusal(action.clone()), expected, "{action:?}");
        }
    }
}

#[test]
fn low_disk_space_admits_the_repair_of_tombstones_but_not_of_values() {
    let mut bench = empty();
    bench.set_space(SpaceLevel::Low);
    for (request, expected) in [(put(1, "a"), Some(Refusal::DiskFull)), (delete(1), None)] {
        assert_eq!(refusal(&bodies(bench.store("k", &proposal(ballot(5), request).into()).1)), expected);
    }
}

#[test]
fn low_disk_space_admits_the_repair_of_a_value_that_it_has() {
    let stored = proposal(ballot(5), put(1, "a"));
    let newer = successor(stored.clone(), ballot(9), put(2, "b"));
    let mut bench = empty();
    bench.vote(accept(&stored));
    bench.set_space(SpaceLevel::Low);
    for (sent, expected) in [(stored, None), (newer, Some(Refusal::DiskFull))] {
        assert_eq!(refusal(&bodies(bench.store("k", &sent.into()).1)), expected);
    }
}

#[test]
fn low_disk_space_admits_the_end_of_a_transaction_but_no_staged_value() {
    let id = TransactionId([1; 16]);
    let claim = Claim { id, age: Age { began: Default::default(), tiebreak: 0 }, primary: None, lease_ms: 1 };
    let stage = |mut request: Request, is_first| {
        request.commands.insert(0, TransactionCommand::Stage { claim: claim.clone(), is_first }.into());
        request
    };
    let stored = proposal(ballot(5), stage(put(1, "a"), true));
    for (request, expected) in [
        (request(2, TransactionCommand::Commit { id, secondaries: vec![key("s")] }.into()), None),
        (request(2, TransactionCommand::Release { id, commits: true }.into()), None),
        (request(2, TransactionCommand::Release { id, commits: false }.into()), None),
        (stage(delete(2), false), None),
        (stage(put(2, "b"), false), Some(Refusal::DiskFull)),
    ] {
        for action in [accept(&successor(stored.clone(), ballot(5), request.clone())), propose(request, None)]
        {
            let mut bench = empty();
            bench.vote(accept(&stored));
            bench.set_space(SpaceLevel::Low);
            assert_eq!(bench.space_refusal(action), expected);
        }
    }
}
