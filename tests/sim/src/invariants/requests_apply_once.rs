//! I-33: a request to a register takes effect at most once, and all its results are equal. One that its
//! client takes as failed is never proposed.

use super::{short_id, short_proposal};
use crate::linearizability::CheckedReply;
use crate::oracle::translation::reply_of;
use crate::oracle::{ProposalHistory, RequestHistory};
use anser_model::RequestId;
use anser_model::types::operation::{Reply, TransactionCommand};
use std::collections::HashMap;

/// Checks a proposal that takes effect against the requests that took effect before.
pub(crate) fn check_proposal(
    requests: &HashMap<RequestId, RequestHistory>,
    proposal: &ProposalHistory,
) -> Result<(), String> {
    // A `Release` has no request ID.
    let mut has_new = proposal
        .steps
        .iter()
        .any(|(step, _)| matches!(step, TransactionCommand::Release { commits: true, .. }));
    for (rid, result) in &proposal.results {
        match requests.get(rid).and_then(|request| request.result.as_ref()) {
            Some(first) if first != result => {
                return Err(format!("request {} had the result {first:?}, then {result:?}", short_id(rid)));
            }
            Some(_) => {}
            None => has_new = true,
        }
    }
    if !has_new && proposal.content.revision() > proposal.revision_before {
        let id = short_proposal(proposal.content.id());
        return Err(format!("proposal {id} changed the key without a new request"));
    }
    Ok(())
}

/// Checks the replies to a repeated request against those of the attempt that was applied.
pub(crate) fn check_repeated(rid: &RequestId, first: &[Reply], repeated: &[Reply]) -> Result<(), String> {
    if first != repeated {
        return Err(format!("request {} had the replies {first:?}, then {repeated:?}", short_id(rid)));
    }
    Ok(())
}

/// Checks a request that has been proposed, or has failed.
pub(crate) fn check_failure(rid: &RequestId, request: &RequestHistory) -> Result<(), String> {
    if request.proposed_in.is_some() && request.is_failed {
        return Err(format!("request {} failed, but was proposed", short_id(rid)));
    }
    Ok(())
}

/// Checks the reply that a client receives against the request's decided result.
pub(crate) fn check_reply(
    rid: &RequestId,
    request: &RequestHistory,
    reply: CheckedReply,
) -> Result<(), String> {
    let decided = request.result.as_deref().and_then(reply_of);
    match (decided, reply) {
        // A released delete does not report whether the key existed.
        (Some(CheckedReply::Deleted { .. }), CheckedReply::Deleted { existed: None }) => Ok(()),
        _ if decided == Some(reply) => Ok(()),
        _ => {
            Err(format!("request {} got the reply {reply:?}, but had the result {decided:?}", short_id(rid)))
        }
    }
}
