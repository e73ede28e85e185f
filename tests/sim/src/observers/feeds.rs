//! Logs the appends and the messages that explain the events of a change feed. Each line has the word "feed".

use super::View;
use anser_machine::Lsn;
use anser_model::KeyState;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Envelope};

/// A longer message is cut. Only one with a large value is.
const LINE_CHARS_MAX: usize = 6_000;

pub(super) fn log_append(view: &mut View<'_>, n: usize, slot: usize, lsn: Lsn, state: &KeyState) {
    let oracle = &*view.oracle;
    view.recorder
        .log(|| format!("feed: node {n} appends key {slot} at {lsn:?}: {}", oracle.describe_state(state)));
}

/// Logs a message of a feed, also within a node. The transport's own lines are too short for its entries.
pub(super) fn log_message(view: &mut View<'_>, n: usize, envelope: &Envelope) {
    let Envelope { to, op, ring_version, body, .. } = envelope;
    if let Body::Replicate(
        ReplicaRequest::PollShard(_) | ReplicaRequest::ListChanges(_) | ReplicaRequest::LookUpChanges(_),
    )
    | Body::Replicated(ReplicaReply::Polled(_) | ReplicaReply::Changes(_)) = body
    {
        let oracle = &*view.oracle;
        view.recorder.log(|| {
            let to = oracle.node(&to.node);
            let line = format!("feed: node {n} -> node {to}: op {} {ring_version:?} {body:?}", op.seq);
            line.chars().take(LINE_CHARS_MAX).collect()
        });
    }
}
