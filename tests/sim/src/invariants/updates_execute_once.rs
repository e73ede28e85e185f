//! I-43: a request executes at most once, and a failed one never does. An acknowledged one has executed.
//!
//! I-250: an unread put that may have been minted keeps its timestamp. Unless its executor has accepted it,
//! another node mints it only after a read quorum has shown only older timestamps. Also checked by
//! `newer_stamp_forbids_the_failover_of_an_unread_put`.

use crate::oracle::TypedRequest;
use anser_model::types::operation::{Command, ListCommand, MapCommand, Reply, SetCommand, StringCommand};
use anser_proto::consensus::register::ExecuteReply;

/// Checks a request whose edits a replica stores.
pub(crate) fn check_execution(number: usize, request: &TypedRequest) -> Result<(), String> {
    match (request.change, request.is_failed) {
        (Some(_), _) => Err(format!("request {number} executes again: {:?}", request.commands)),
        (None, true) => Err(format!("request {number} executes after it was reported as failed")),
        (None, false) => Ok(()),
    }
}

/// Checks a request that is reported as failed.
pub(crate) fn check_failure(number: usize, request: &TypedRequest) -> Result<(), String> {
    match request.change {
        None => Ok(()),
        Some(_) => Err(format!("request {number} is reported as failed, but has executed")),
    }
}

/// Checks that a request whose replies imply an edit has reached a replica's log, and that one without edits
/// has involved a replica. A fallback node has only recent writes, so its word alone would acknowledge the
/// removal of an element that it lacks.
pub(crate) fn check_success(
    number: usize,
    request: &TypedRequest,
    reply: &ExecuteReply,
) -> Result<(), String> {
    if request.write.is_none() && request.is_at_fallback && reply.durable == 0 {
        return Err(format!("request {number} made no edit, and no replica took part: {reply:?}"));
    }
    let replies = &reply.replies;
    let has_edited = |(command, reply): (&Command, &Reply)| {
        let always_edits = matches!(
            command,
            Command::String(StringCommand::Set { returns_old: false, .. } | StringCommand::Increment(_))
                | Command::Map(MapCommand::Set(_) | MapCommand::Increment { .. })
                | Command::Set(SetCommand::Add(_))
                | Command::List(ListCommand::Push { needs_key: false, .. })
        );
        always_edits && matches!(reply, Reply::Done | Reply::Integer(_))
    };
    if request.write.is_none() && request.commands.iter().zip(replies).any(has_edited) {
        return Err(format!("request {number} got {replies:?}, but no replica has stored it"));
    }
    Ok(())
}
