//! Translates a call's result into the reply that its request expects.

use super::RegisterCall;
use crate::consensus::request::RequestForm;
use crate::consensus::target::Target;
use crate::quorum::failure::count_u8;
use crate::quorum::operation::Cx;
use crate::quorum::view::View;
use crate::types::commands::{Receipt, executed};
use alloc::string::String;
use alloc::vec::Vec;
use anser_machine::{Count, RegisterCount};
use anser_model::Level;
use anser_model::token::RevisionToken;
use anser_model::types::operation::{Kind, Reply, Revision};
use anser_proto::client::{Failure, GetReceipt, GetReply, Outcome, PutReceipt, PutReply, ShownVersion};
use anser_proto::consensus::mismatch::Mismatch;
use anser_proto::objection::Objection;

/// Sends a call's result to its requester.
pub(super) fn answer(call: RegisterCall, result: Result<Vec<Reply>, Failure>, cx: &mut Cx<'_>) {
    if let Err(Failure::BadClock { node_ms }) = &result {
        cx.view.note_requested(*node_ms);
    }
    let outcome = result.and_then(|replies| {
        let is_failed = |reply: &Reply| matches!(reply, Reply::ConditionFailed { .. });
        if call.requester.is_client() && replies.iter().any(is_failed) {
            cx.out.count(Count::Register(RegisterCount::ConditionFailed));
        }
        if call.requester.is_client() && !call.request.is_cleanup() {
            match replies.first() {
                Some(Reply::Committed) => cx.out.count(Count::Register(RegisterCount::Committed)),
                Some(Reply::Aborted) => cx.out.count(Count::Register(RegisterCount::Aborted)),
                _ => {}
            }
        }
        outcome(&call, replies, cx.view)
    });
    call.requester.answer(outcome.unwrap_or_else(Outcome::Failed), cx);
}

fn outcome(call: &RegisterCall, mut replies: Vec<Reply>, view: &View) -> Result<Outcome, Failure> {
    match (call.form, replies.as_mut_slice()) {
        (RequestForm::Execute | RequestForm::GcRead, all) => {
            for reply in all {
                if let Reply::Image(image) = reply {
                    image.pages = view.page_cache.pages(call.target.keyspace, &call.target.key);
                }
            }
            let (replicas, durable) = participants(&call.target);
            let receipt =
                Receipt { replicas, durable, fallbacks: 0, ring_version: call.target.plan.ring_version };
            let failure = |too_large| if call.request.is_read() { too_large } else { call.unknown() };
            executed(replies, receipt).map(Outcome::Executed).map_err(failure)
        }
        (RequestForm::Get, [Reply::Value(entry)]) => {
            let is_rendered = entry.as_ref().is_some_and(|entry| entry.value.kind() != Kind::String);
            let context = token(call, entry.as_ref().map(|entry| entry.revision), is_rendered, view)?;
            let (replicas, answered) = participants(&call.target);
            let receipt = GetReceipt {
                replicas,
                answered,
                fallbacks: 0,
                step: call.target.plan.ring_version,
                level: Level::Quorum,
            };
            Ok(Outcome::Get(GetReply {
                versions: entry.take().map(ShownVersion::from).into_iter().collect(),
                context,
                receipt,
            }))
        }
        (RequestForm::Get, [Reply::Rejected(why)]) => Err(Objection::Unreadable(*why).into()),
        (RequestForm::Put, [Reply::Written { revision }]) => written(call, Some(*revision), view),
        (RequestForm::Put, [Reply::Deleted { .. }]) => written(call, None, view),
        (RequestForm::Put, [Reply::ConditionFailed { current }]) => {
            Err(Failure::RevisionMismatch(Mismatch(*current)))
        }
        // The recorded replies of another request, whose ID the client has used again.
        (RequestForm::Get | RequestForm::Put, _) => Err(call.unknown()),
    }
}

fn written(call: &RegisterCall, revision: Option<Revision>, view: &View) -> Result<Outcome, Failure> {
    let (replicas, durable) = participants(&call.target);
    let receipt = PutReceipt {
        replicas,
        durable,
        fallbacks: 0,
        step: call.target.plan.ring_version,
        level: Level::Quorum,
    };
    Ok(Outcome::Put(PutReply { context: token(call, revision, false, view)?, receipt }))
}

/// The size of the replica set, and of the majority that is known to have taken part.
fn participants(target: &Target) -> (u8, u8) {
    let replicas = target.plan.current_replicas().count();
    (count_u8(replicas), count_u8(replicas / 2 + 1))
}

fn token(
    call: &RegisterCall,
    revision: Option<Revision>,
    is_read_only: bool,
    view: &View,
) -> Result<String, Failure> {
    let mac_key = view.ring.as_ref().and_then(|ring| ring.record().mac_keys.first());
    let mac_key = mac_key.ok_or_else(|| call.unknown())?;
    let Target { keyspace, key, .. } = &call.target;
    Ok(match revision {
        Some(revision) if is_read_only => RevisionToken::seal_read_only(revision, mac_key, *keyspace, key),
        _ => RevisionToken(revision).seal(mac_key, *keyspace, key),
    })
}
