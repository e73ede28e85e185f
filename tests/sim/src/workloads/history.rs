//! Records the clients' operations on linearizable keyspaces as the checker's history.

use crate::invariants::{
    histories_are_linearizable, quorums_are_valid, requests_apply_once, transactions_are_serializable,
};
use crate::linearizability::{CheckedCommand, CheckedOutcome, CheckedReply, Event};
use crate::oracle::Oracle;
use crate::oracle::translation::{command_of, read_of, reply_of};
use crate::recorder::{Invariant, Recorder, Situation};
use anser_model::RequestId;
use anser_model::token::RevisionToken;
use anser_model::types::operation;
use anser_proto::client::{self, ShownVersion};
use anser_proto::consensus::mismatch::Mismatch;

/// Records the invocation of a command, and returns its index in the history.
pub(crate) fn record_invocation(
    oracle: &mut Oracle,
    recorder: &Recorder,
    slot: usize,
    command: &operation::Command,
) -> usize {
    let key = slot as u64;
    let command = command_of(command);
    let invoked = recorder.now();
    let history = &mut oracle.registers.history;
    history.push(Event { key, command, invoked, outcome: CheckedOutcome::Unknown });
    history.len() - 1
}

/// Checks the [result](is_result) of an attempt of request `rid`, and returns it in the checker's terms.
pub(crate) fn verify_result(
    oracle: &mut Oracle,
    recorder: &mut Recorder,
    event: usize,
    rid: RequestId,
    outcome: &client::Outcome,
) -> Option<CheckedReply> {
    let Event { key, command, .. } = oracle.registers.history[event];
    let known = &oracle.slots[key as usize];
    let open = |token: &str| {
        let token = RevisionToken::open(token, &oracle.initial.mac_keys, known.keyspace, &known.key);
        token.ok().map(|token| token.0.map(|revision| revision.0))
    };
    let reply = match outcome {
        client::Outcome::Executed(executed) => reply_of(&executed.replies),
        client::Outcome::Put(put) => open(&put.context).map(|revision| {
            revision.map_or(CheckedReply::Deleted { existed: None }, |revision| CheckedReply::Written {
                revision,
            })
        }),
        client::Outcome::Get(get) => {
            let revision = get.versions.first().map(|shown| shown.dot.counter);
            if open(&get.context) == Some(revision) { read_of(&get.versions) } else { None }
        }
        client::Outcome::Failed(failure) => failure.mismatch().map(|Mismatch(current)| {
            CheckedReply::ConditionFailed { current: current.map(|revision| revision.0) }
        }),
        _ => None,
    };
    match reply {
        None => {
            let message = format!("{command:?} got the malformed reply {outcome:?}");
            recorder.verify(Invariant::HistoriesAreLinearizable, Err(message));
        }
        Some(reply) if command != CheckedCommand::Get => {
            let request = oracle.registers.request(rid);
            let is_decided = quorums_are_valid::check_reply(&rid, request);
            let is_equal = requests_apply_once::check_reply(&rid, request, reply);
            recorder.verify(Invariant::QuorumsAreValid, is_decided);
            recorder.verify(Invariant::RequestsApplyOnce, is_equal);
        }
        Some(_) => {}
    }
    reply
}

/// Records the reply that ends an operation.
pub(crate) fn record_reply(oracle: &mut Oracle, recorder: &Recorder, event: usize, reply: CheckedReply) {
    let at = recorder.now();
    let outcome = &mut oracle.registers.history[event].outcome;
    if *outcome == CheckedOutcome::Unknown {
        *outcome = CheckedOutcome::Replied { at, reply };
    }
}

/// Records one key of a scanned page, which was first requested at time `invoked`, as a read.
pub(super) fn record_scanned(
    oracle: &mut Oracle,
    recorder: &mut Recorder,
    slot: usize,
    versions: &[ShownVersion],
    invoked: u64,
) {
    let Some(reply) = read_of(versions) else {
        let message = format!("a scan returned {versions:?} for key {slot}");
        return recorder.verify(Invariant::HistoriesAreLinearizable, Err(message));
    };
    recorder.sometimes_if(Situation::RegisterScanned, reply != CheckedReply::Absent);
    let outcome = CheckedOutcome::Replied { at: recorder.now(), reply };
    oracle.registers.history.push(Event { key: slot as u64, command: CheckedCommand::Get, invoked, outcome });
}

/// Checks the history so far, if there is one.
pub(crate) fn check(oracle: &Oracle, recorder: &mut Recorder) {
    if !oracle.registers.runs.is_empty() {
        recorder.verify(Invariant::TransactionsAreSerializable, transactions_are_serializable::check(oracle));
    } else if !oracle.registers.history.is_empty() {
        let result = histories_are_linearizable::check(&oracle.registers.history);
        recorder.verify(Invariant::HistoriesAreLinearizable, result);
    }
}
