//! Tests of packed results.

use super::*;
use crate::types::pages::{PageExtensions, PageSizes};

/// Proposes as the only replica would, with or without the stored forms of protocol 7.
fn run_packing(register: &mut Register, may_pack: bool, request: Request) -> Verdict {
    let proposer = proposer(1, NOW_MS);
    if register.is_empty() {
        register.propose(&proposer, None, &[]);
    }
    let sizes = PageSizes { extensions: may_pack.then(PageExtensions::default), ..PageSizes::default() };
    let paging = Paging { sizes: Some(sizes), pages: &Pages::default() };
    let step = register.propose_paged(&proposer, Some(register.promised()), &[request], paging);
    let ProposeStep::Proposed(mut verdicts) = step else { panic!("{step:?}") };
    verdicts.remove(0)
}

/// An increment from one of three clients.
fn increment(seq: u64) -> Request {
    Request { rid: RequestId { writer: u128::from(seq % 3), seq }, ..request(seq, INCREMENT) }
}

fn encoded(register: &Register) -> Bytes {
    KeyState::from(register.clone()).encode()
}

/// A register with results of several clients, of a retry, with equal replies and without any.
pub(super) fn sample() -> Register {
    let mut register = Register::default();
    let persist = Command::Key(KeyCommand::Persist);
    let confirmation = ReplyConfirmation { hash: 7, latest: Hlc::from_ms(NOW_MS - 5) };
    let others = [retry(5, persist.clone()), request(6, persist), Request::confirming(vec![confirmation])];
    for request in (1..5).map(increment).chain(others) {
        run_packing(&mut register, true, request);
    }
    assert!(register.accepted().unwrap().recent.is_packed());
    register
}

#[test]
fn retries_get_the_same_verdicts_whenever_packing_starts() {
    let verdicts = |packed_from: u64| {
        let mut register = Register::default();
        let firsts = (1..200).map(|seq| Request { retry: seq % 7 == 0, ..increment(seq) });
        let repeats = (1..200).rev().map(|seq| Request { retry: seq % 2 == 0, ..increment(seq) });
        let propose = |(step, request)| {
            let verdict = run_packing(&mut register, step >= packed_from, request);
            register = KeyState::decode(&encoded(&register)).unwrap().into_register();
            (verdict, register.latest_clock())
        };
        Vec::from_iter((0..).zip(firsts.chain(repeats)).map(propose))
    };
    let plain = verdicts(u64::MAX);
    for packed_from in [0, 150, 199] {
        assert_eq!(verdicts(packed_from), plain);
    }
}

/// I-376: before protocol 7, results are stored as 0.6.0 stores them. A retry finds them afterwards too. Also
/// checked by `retries_get_the_same_verdicts_whenever_packing_starts`.
#[test]
fn results_stay_readable_for_the_previous_release_until_packing_starts() {
    let mut register = Register::default();
    for seq in 1..50 {
        run_packing(&mut register, false, increment(seq));
    }
    let recent = &register.accepted().unwrap().recent;
    assert!(!recent.is_packed() && recent.contains(increment(1).rid.hash64()));
}

#[test]
fn full_list_of_equal_results_takes_a_few_bytes_for_each() {
    let mut register = Register::default();
    for seq in 1..200 {
        let persist = Request { commands: vec![Command::Key(KeyCommand::Persist)], ..increment(seq) };
        run_packing(&mut register, true, persist);
    }
    assert!(encoded(&register).len() < 6 * RECENT_MAX);
}

#[test]
fn malformed_results_count_as_evicted() {
    let mut bytes = encoded(&sample()).to_vec();
    // The last record ends before the value, which is a type, a length and one digit.
    let last = bytes.len() - 4;
    bytes[last] = u8::MAX;
    let mut register = KeyState::decode(&bytes).unwrap().into_register();
    let after = register.latest_clock();
    assert_eq!(run_packing(&mut register, true, increment(1)), Verdict::TooOld { after });
}

#[test]
fn proposal_over_any_changed_byte_leaves_a_register_that_decodes() {
    let original = encoded(&sample());
    let changes = (0..original.len()).flat_map(|index| (1..=u8::MAX).map(move |mask| (index, mask)));
    let mut proposals = 0;
    for (index, mask) in changes {
        let mut bytes = original.to_vec();
        bytes[index] ^= mask;
        let Ok(mut register) = KeyState::decode(&bytes).map(KeyState::into_register) else { continue };
        if !register.is_owned_by(1) {
            continue;
        }
        run_packing(&mut register, true, increment(1));
        assert_eq!(KeyState::decode(&encoded(&register)), Ok(KeyState::from(register)));
        proposals += 1;
    }
    assert!(proposals > 100 * original.len());
}
