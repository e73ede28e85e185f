//! Builds, reads and checks a shard's answers.

use super::*;

pub fn minted_state(answers: &[Answer]) -> Bytes {
    match answers {
        [(_, Body::Replicated(ReplicaReply::Minted { state, .. })), ..] => state.clone(),
        other => panic!("not minted: {other:?}"),
    }
}

pub fn state_reply(state: &KeyState) -> Body {
    Body::Replicated(ReplicaReply::State { state: state.encode(), gc_generation: GcGeneration(0) })
}

/// The state in the first answer, which must be that of a full read.
#[track_caller]
pub fn read_state(answers: &[Answer]) -> &Bytes {
    match answers {
        [(_, Body::Replicated(ReplicaReply::State { state, .. })), ..] => state,
        other => panic!("not a state: {other:?}"),
    }
}

/// Asserts that a request was answered immediately, and that nothing else was.
#[track_caller]
pub fn assert_answered(asked: (u64, Vec<Answer>), body: Body) {
    let (seq, answers) = asked;
    assert_eq!(answers, [(seq, body)]);
}

/// Asserts that a request was refused immediately.
#[track_caller]
pub fn assert_refused(asked: (u64, Vec<Answer>), refusal: Refusal) {
    assert_answered(asked, refused(refusal));
}
