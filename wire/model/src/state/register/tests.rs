//! Tests of the register's rules and of its encoding.

mod deliveries;
mod kept;
mod packing;
mod transactions;

use super::*;
use crate::RequestId;
use crate::merkle::Fingerprint;
use crate::types::operation::{
    Command, Condition, Expiry, KeyCommand, ListCommand, Reply, Score, StringCommand,
};
use bytes::Bytes;

const NOW_MS: u64 = 1_000_000;
const INCREMENT: Command = Command::Increment { by: 1 };

fn proposer(owner: u64, now_ms: u64) -> ProposingReplica {
    let clock = Hlc::from_ms(now_ms);
    let issued_max = Hlc::from_ms(now_ms + 60_000);
    ProposingReplica {
        owner,
        clock,
        floor: Hlc::default(),
        gc_generation: crate::GcGeneration(0),
        issued_max,
        default_ttl_ms: None,
        value_bytes_max: 1 << 20,
        tick_ms: now_ms,
        confirmed_ms: Some(now_ms),
        reply_silence_ms: 300_000,
        room: Room::Enough,
    }
}

/// A first attempt, whose timestamp grows with `seq`.
fn request(seq: u64, command: Command) -> Request {
    let issued = Hlc(Hlc::from_ms(NOW_MS).0 + seq);
    Request {
        rid: RequestId { writer: 1, seq },
        issued,
        retry: false,
        commands: vec![command],
        extension: None,
    }
}

fn retry(seq: u64, command: Command) -> Request {
    Request { retry: true, ..request(seq, command) }
}

fn put(expiry: Expiry, condition: Condition) -> Command {
    Command::Put { value: Value::Bytes("v".into()), expiry, condition }
}

/// Proposes as the only replica would.
fn run(register: &mut Register, proposer: &ProposingReplica, request: Request) -> Verdict {
    let requests = [request];
    let step = match register.propose(proposer, None, &requests) {
        ProposeStep::Preparing(ballot) => register.propose(proposer, Some(ballot), &requests),
        step => step,
    };
    let ProposeStep::Proposed(mut verdicts) = step else { panic!("{step:?}") };
    verdicts.remove(0)
}

fn number(verdict: &Verdict) -> i64 {
    let Verdict::Replied(replies) = verdict else { panic!("{verdict:?}") };
    let [Reply::Number { value, .. }] = replies[..] else { panic!("{verdict:?}") };
    value
}

/// A promise, a value, an expiring value, that value under a higher promise, and a tombstone.
fn samples() -> [Register; 5] {
    let first = proposer(1, NOW_MS);
    let second = proposer(2, NOW_MS);
    let mut register = Register::default();
    let mut next = |step: &dyn Fn(&mut Register)| {
        step(&mut register);
        register.clone()
    };
    [
        next(&|it| drop(it.propose(&first, None, &[]))),
        next(&|it| drop(run(it, &first, request(1, put(Expiry::Never, Condition::None))))),
        next(&|it| drop(run(it, &first, retry(2, put(Expiry::AfterMs(500), Condition::None))))),
        next(&|it| drop(it.propose(&second, None, &[]))),
        next(&|it| drop(run(it, &second, request(3, Command::Delete { condition: Condition::None })))),
    ]
}

/// A new register after a put of the collection.
fn holding(collection: Collection, expiry: Expiry) -> Register {
    let mut register = Register::default();
    let put = Command::Put { value: Value::Collection(collection), expiry, condition: Condition::None };
    run(&mut register, &proposer(1, NOW_MS), request(1, put));
    register
}

/// A register for each type of collection.
fn collections() -> [Register; 4] {
    let names = || ["", "b"].map(Bytes::from).into_iter();
    [
        Collection::map(names().zip(names().rev())),
        Collection::sorted_set(names().map(|name| (name, Score::ONE))),
        Collection::set(names()),
        Collection::list(names()),
    ]
    .map(|collection| holding(collection, Expiry::AfterMs(500)))
}

#[test]
fn retried_pop_returns_its_item_and_pops_no_other() {
    let [.., mut list] = collections();
    let proposer = proposer(1, NOW_MS);
    let pop = Command::List(ListCommand::Pop { from: crate::types::operation::End::Back, count: 1 });
    for attempt in [request(2, pop.clone()), retry(2, pop)] {
        assert_eq!(
            run(&mut list, &proposer, attempt),
            Verdict::Replied(vec![Reply::Items(vec!["b".into()])])
        );
    }
    assert!(list.entry().is_some());
}

#[test]
fn collections_with_long_elements_round_trip() {
    let items = [127, 128, 16_383, 16_384].map(|length| Bytes::from(vec![1; length]));
    let state = KeyState::from(holding(Collection::set(items), Expiry::Never));
    assert!(KeyState::decode(&state.encode()) == Ok(state));
}

#[test]
fn only_the_owner_of_a_clean_register_skips_prepare() {
    let [promise, value, _, unclean, _] = samples();
    let skips = |register: &Register, owner, prepared| {
        matches!(register.clone().propose(&proposer(owner, NOW_MS), prepared, &[]), ProposeStep::Proposed(_))
    };
    assert!(skips(&value, 1, None));
    assert!(!skips(&value, 2, None));
    assert!(!skips(&promise, 1, None), "no quorum is known to have promised");
    assert!(!skips(&unclean, 1, None) && !skips(&unclean, 2, None));
    assert!(!skips(&Register::default(), 0, Some(Ballot::default())));
    assert!(skips(&unclean, 2, Some(unclean.promised())));
    assert!(!skips(&unclean, 3, Some(unclean.promised())), "the shard has restarted");
    assert!(!skips(&unclean, 1, Some(value.promised())), "a higher ballot has arrived");
}

#[test]
fn ballots_and_revisions_exceed_their_predecessors_and_the_floor_under_a_slow_clock() {
    let [.., mut tombstone] = samples();
    let ballot = tombstone.promised();
    let revision = tombstone.accepted().unwrap().revision();
    let slow = ProposingReplica { clock: Hlc(1), ..proposer(0, NOW_MS) };
    let after_gc = ProposingReplica { floor: tombstone.newest(), ..slow };
    for (register, proposer) in [(&mut tombstone, slow), (&mut Register::default(), after_gc)] {
        run(register, &proposer, request(9, INCREMENT));
        assert!(register.promised() > ballot && register.entry().unwrap().revision > revision);
    }
}

#[test]
fn retry_returns_the_recorded_result_until_it_is_evicted() {
    let mut register = Register::default();
    let proposer = proposer(1, NOW_MS);
    let first = run(&mut register, &proposer, request(5, INCREMENT));
    for seq in 6..5 + RECENT_MAX as u64 {
        run(&mut register, &proposer, request(seq, INCREMENT));
    }
    assert_eq!(run(&mut register, &proposer, retry(5, INCREMENT)), first);
    assert_eq!(number(&run(&mut register, &proposer, request(200, INCREMENT))), 129);
    let after = request(5, INCREMENT).issued;
    assert_eq!(run(&mut register, &proposer, retry(5, INCREMENT)), Verdict::TooOld { after });
    assert_eq!(number(&run(&mut register, &proposer, request(4, INCREMENT))), 130, "a slow first attempt");
}

#[test]
fn first_attempt_that_its_retry_overtook_is_never_applied() {
    let mut register = Register::default();
    let proposer = proposer(1, NOW_MS);
    let create = put(Expiry::Never, Condition::Absent);
    run(&mut register, &proposer, request(1, create.clone()));
    let failed = run(&mut register, &proposer, retry(2, create.clone()));
    run(&mut register, &proposer, request(3, Command::Delete { condition: Condition::None }));
    assert_eq!(run(&mut register, &proposer, request(2, create.clone())), failed);
    let later = ProposingReplica { clock: Hlc::from_ms(NOW_MS + RECENT_MS + 1), ..proposer };
    let delayed = request(2, create);
    assert_eq!(run(&mut register, &later, delayed.clone()), Verdict::TooOld { after: delayed.issued });
    assert_eq!(register.entry(), None);
}

#[test]
fn repeat_is_recorded_under_a_timestamp_that_covers_its_first_attempt() {
    let at = Hlc::from_ms;
    // The repeat's upper bound, and the latest first attempt that is refused after its eviction.
    for (first_issued_max, covered) in [
        (at(NOW_MS + 700), at(NOW_MS + 700)),
        (at(NOW_MS - 700), at(NOW_MS)),
        (Hlc(u64::MAX), proposer(1, NOW_MS).issued_max),
    ] {
        let mut register = Register::default();
        let mut repeat = Request { issued: at(NOW_MS - 2000), ..retry(1, INCREMENT) };
        repeat.extension.get_or_insert_default().first_issued_max = Some(first_issued_max);
        assert_eq!(number(&run(&mut register, &proposer(1, NOW_MS), repeat)), 1);

        let later = proposer(1, covered.ms() + RECENT_MS + 1);
        run(&mut register, &later, request(2, INCREMENT));
        let first = Request { issued: covered, ..retry(1, INCREMENT) };
        assert_eq!(run(&mut register, &later, first), Verdict::TooOld { after: covered });
    }
}

/// I-402: a batch with a retry evicts no result for its age that is under five minutes old.
#[test]
fn retry_that_slow_rounds_have_delayed_gets_its_result() {
    let mut register = Register::default();
    let proposer = proposer(1, NOW_MS);
    run(&mut register, &proposer, request(1, INCREMENT));
    let later = ProposingReplica { clock: Hlc::from_ms(NOW_MS + 6 * RECENT_MS), ..proposer };
    assert_eq!(number(&run(&mut register, &later, retry(1, INCREMENT))), 1);
}

/// I-402: so does a batch that records no result.
#[test]
fn read_or_cleanup_after_an_outage_leaves_the_result_for_a_retry() {
    for other in [request(2, Command::Get), Request::confirming(Vec::new())] {
        let mut register = Register::default();
        let proposer = proposer(1, NOW_MS);
        run(&mut register, &proposer, request(1, INCREMENT));
        let later = ProposingReplica { clock: Hlc::from_ms(NOW_MS + 6 * RECENT_MS), ..proposer };
        run(&mut register, &later, other);
        assert_eq!(number(&run(&mut register, &later, retry(1, INCREMENT))), 1);
    }
}

#[test]
fn writes_outside_the_clock_limits_are_refused_and_reads_are_not() {
    let floor = request(5, INCREMENT).issued;
    let issued_max = request(7, INCREMENT).issued;
    let mut register = Register::default();
    let proposer = ProposingReplica { floor, issued_max, ..proposer(1, NOW_MS) };
    assert_eq!(run(&mut register, &proposer, request(5, INCREMENT)), Verdict::TooOld { after: floor });
    assert_eq!(run(&mut register, &proposer, request(8, INCREMENT)), Verdict::TooNew);
    assert_eq!(
        run(&mut register, &proposer, retry(1, Command::Get)),
        Verdict::Replied(vec![Reply::Value(None)])
    );
}

#[test]
fn restored_revision_delays_gc_and_is_no_clock_reading() {
    let mut register = Register::default();
    let proposer = proposer(1, NOW_MS);
    let value = Value::Bytes("v".into());
    let above = Revision::RESTORED_MAX;
    let restore = request(1, Command::Restore { value, expiry: Expiry::Never, above });
    run(&mut register, &proposer, restore.clone());
    assert_eq!((register.latest_clock(), register.newest()), (restore.issued, Hlc(above.0 + 1)));
}

#[test]
fn large_results_are_not_kept() {
    for bytes in [RECENT_BYTES_MAX - 1, RECENT_BYTES_MAX + 1] {
        let mut register = Register::default();
        let proposer = proposer(1, NOW_MS);
        let value = Value::Bytes(vec![0; bytes].into());
        let write = Command::Put { value, expiry: Expiry::Never, condition: Condition::None };
        let commands = vec![write, Command::Get, Command::Delete { condition: Condition::None }];
        let request = Request { commands, ..retry(1, Command::Get) };
        assert!(matches!(run(&mut register, &proposer, request.clone()), Verdict::Replied(_)));
        assert!(KeyState::from(register.clone()).encode().len() < 100);
        assert_eq!(run(&mut register, &proposer, request.clone()), Verdict::TooOld { after: request.issued });
    }
}

#[test]
fn expiry_is_a_write_that_a_slow_clock_cannot_undo() {
    let [_, _, mut lease, ..] = samples();
    assert!(lease.allows_fast_read(NOW_MS + 499) && !lease.allows_fast_read(NOW_MS + 500));
    let absent = Verdict::Replied(vec![Reply::Value(None)]);
    assert_eq!(run(&mut lease, &proposer(2, NOW_MS + 500), request(8, Command::Get)), absent);
    assert_eq!(run(&mut lease, &proposer(3, NOW_MS), request(9, Command::Get)), absent);
}

#[test]
fn merge_keeps_the_higher_promise_and_the_higher_proposal() {
    let states = samples().map(KeyState::from);
    for (index, older) in states.iter().enumerate() {
        for newer in &states[index + 1..] {
            let mut a = older.clone();
            let mut b = newer.clone();
            assert_eq!((a.merge(newer).changed, b.merge(older).changed), (true, false));
            assert_eq!((&a, &b), (newer, newer));
            assert_ne!(older.digest(), newer.digest());
            assert_ne!(Fingerprint::of(b"k", older), Fingerprint::of(b"k", newer));
        }
        let mut empty = KeyState::default();
        assert!(!older.clone().merge(&empty).changed && empty.merge(older).changed && empty == *older);
        assert_ne!(Fingerprint::of(b"k", older), Fingerprint::NONE);
    }
    let [_, _, expiring, unclean, _] = samples();
    let mut merged = Register::promise(unclean.promised());
    assert!(merged.merge(&expiring) && merged == unclean && !merged.allows_fast_read(0));
}

#[test]
fn only_a_clean_tombstone_below_the_floor_is_collectable() {
    let far = Hlc(u64::MAX);
    assert_eq!(samples().map(|it| it.is_collectable(far)), [false, false, false, false, true]);
    let [.., mut tombstone] = samples();
    assert_eq!(tombstone.newest(), request(3, INCREMENT).issued);
    assert!(!tombstone.is_collectable(Hlc(tombstone.newest().0 - 1)));
    tombstone.propose(&proposer(9, NOW_MS), None, &[]);
    assert!(!tombstone.is_collectable(far) && !Register::default().is_collectable(far));

    let dead_from = [Some(NOW_MS), None, Some(NOW_MS + 500), Some(NOW_MS + 500), Some(NOW_MS)];
    let states = samples().map(KeyState::from);
    assert_eq!(states.each_ref().map(KeyState::dead_from_ms), dead_from);
    assert_eq!(states.map(|state| KeyState::encoded_dead_from_ms(&state.encode())), dead_from);
}

#[test]
fn registers_have_their_golden_bytes_and_digests() {
    let line = |state: KeyState| {
        let hex: String = state.encode().iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{:016x} {:032x} {hex}\n", state.digest(), Fingerprint::of(b"k", &state).0)
    };
    let text: String = samples()
        .into_iter()
        .chain(collections())
        .chain(transactions::samples())
        .chain(kept::samples())
        .chain([packing::sample()])
        .map(KeyState::from)
        .map(line)
        .collect();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/state/register/golden.txt");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(path).unwrap());
    assert_eq!(KeyState::from(Register::default()).encode(), KeyState::default().encode());
}

#[test]
fn decoder_accepts_only_canonical_encodings() {
    let plain = samples().into_iter().chain(collections()).chain([packing::sample()]);
    for state in plain.chain(transactions::samples()).chain(kept::samples()).map(KeyState::from) {
        let bytes = state.encode();
        assert_eq!(KeyState::decode_shared(&bytes).as_ref(), Ok(&state));
        assert_eq!(KeyState::decode_without_values(&bytes), Ok(state.without_values()));
        for at in 0..bytes.len() {
            assert!(KeyState::decode(&bytes[..at]).is_err());
            for byte in 0..=u8::MAX {
                let mut changed = bytes.to_vec();
                changed[at] = byte;
                let dead_from = KeyState::encoded_dead_from_ms(&changed);
                if let Ok(decoded) = KeyState::decode(&changed) {
                    assert_eq!((&decoded.encode()[..], decoded.dead_from_ms()), (&changed[..], dead_from));
                }
            }
        }
    }
}

#[test]
fn refused_request_keeps_the_value_and_its_revision() {
    let proposer = proposer(1, NOW_MS);
    let mut register = Register::default();
    run(&mut register, &proposer, request(1, INCREMENT));
    let before = run(&mut register, &proposer, request(2, Command::Get));
    let too_long = StringCommand::SetRange { offset: 1 << 20, value: "x".into() };
    let guard = KeyCommand::AllOrNothing { reply_bytes_max: u64::MAX };
    let commands = vec![Command::Key(guard), INCREMENT, Command::String(too_long)];
    let verdict = run(&mut register, &proposer, Request { commands, ..request(3, INCREMENT) });
    assert!(matches!(verdict, Verdict::Replied(replies) if matches!(replies[0], Reply::Rejected(_))));
    assert_eq!(run(&mut register, &proposer, request(4, Command::Get)), before);
}
