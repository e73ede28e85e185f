//! I-70: within the limits of a command, paging changes no reply, except for cursors and random choices.

use crate::oracle::collections::{Collections, UnpagedTwin};
use crate::oracle::is_refused;
use anser_model::state::register::{ProposeStep, ProposingReplica, Request, Room, Verdict};
use anser_model::types::operation::{Entry, Environment, Reply, Revision, apply};
use anser_model::{Hlc, Key};

const PROPOSER: ProposingReplica = ProposingReplica {
    owner: 1,
    clock: Hlc(1),
    floor: Hlc(0),
    gc_generation: anser_model::GcGeneration(0),
    issued_max: Hlc(u64::MAX),
    default_ttl_ms: None,
    value_bytes_max: 0,
    tick_ms: 0,
    confirmed_ms: None,
    reply_silence_ms: 300_000,
    room: Room::Enough,
};
pub(super) const ENVIRONMENT: Environment = Environment {
    next_revision: Revision(0),
    now_ms: 0,
    default_ttl_ms: None,
    writer: 0,
    value_bytes_max: 0,
    can_page: false,
};

/// Applies a request that a proposal has answered to its twin, and compares the replies.
pub(crate) fn check_proposed(
    twin: &mut UnpagedTwin,
    request: &Request,
    replies: &[Reply],
) -> Result<(), String> {
    let requests = [Request { retry: false, extension: None, ..request.clone() }];
    if twin.register.is_empty() {
        twin.register.propose(&PROPOSER, None, &[]);
    }
    // A refused request runs on a copy, so that later replies reveal any effect that it has had.
    let mut copy = is_refused(&request.commands, replies).then(|| twin.register.clone());
    let register = copy.as_mut().unwrap_or(&mut twin.register);
    match register.propose(&PROPOSER, Some(register.promised()), &requests) {
        ProposeStep::Proposed(verdicts) if matches!(&verdicts[0], Verdict::Replied(plain) if are_equal(plain, replies)) => {
            Ok(())
        }
        plain => Err(format!("{:?} got {replies:?}, but unpaged {plain:?}", request.commands)),
    }
}

/// Checks the replies that a client received. Those of a fast read end with the revision that it read.
pub(crate) fn check_received(
    history: &Collections,
    key: &Key,
    request: &Request,
    replies: &[Reply],
) -> Result<(), String> {
    let is_read_of = |entry: Option<&Entry>| {
        let plain: Vec<Reply> =
            request.commands.iter().map(|command| apply(command, entry, &ENVIRONMENT).0).collect();
        request.is_read() && are_equal(&plain, replies)
    };
    let is_explained = match replies.last() {
        _ if history
            .checked
            .get(&request.rid)
            .is_some_and(|all| all.iter().any(|checked| checked == replies)) =>
        {
            true
        }
        Some(Reply::Observed(Some(revision))) => {
            history.values.get(&(key.clone(), *revision)).into_iter().flatten().map(Some).any(is_read_of)
        }
        _ => is_read_of(None),
    };
    if is_explained {
        Ok(())
    } else {
        Err(format!("no state of {key} answers {:?} with {replies:?}", request.commands))
    }
}

/// Checks a reply's revision against the greatest that was seen before its request began.
pub(crate) fn check_recency(revision: Revision, seen: Revision) -> Result<(), String> {
    if revision >= seen { Ok(()) } else { Err(format!("revision {revision} was returned after {seen}")) }
}

/// Revisions and list positions may differ.
fn are_equal(plain: &[Reply], paged: &[Reply]) -> bool {
    let is_equal = |pair: (&Reply, &Reply)| match pair {
        (Reply::Observed(Some(_)), Reply::Observed(Some(_))) => true,
        (Reply::Value(Some(plain)), Reply::Value(Some(paged))) => {
            plain.value.render() == paged.value.render()
        }
        (plain, paged) => plain == paged,
    };
    plain.len() == paged.len() && plain.iter().zip(paged).all(is_equal)
}
