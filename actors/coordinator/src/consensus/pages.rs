//! The proposer's side of paged collections.
//!
//! Requests load a [`working_set`] of pages, and [`upkeep`] writes and deletes pages in the background. Both
//! send their requests in [waves](wave). Invariants I-70 to I-72.

pub(super) mod upkeep;
pub(super) mod wave;
pub(super) mod working_set;

use anser_model::types::operation::Command;
use anser_model::types::pages::is_page_key;
use anser_proto::client::{ClientRequest, Failure};
use anser_proto::objection::Objection;

/// Refuses a client's request for a page of a collection, or with a command that maintains pages.
pub(crate) fn refuse_pages(request: &ClientRequest) -> Result<(), Failure> {
    let is_reserved = match request {
        ClientRequest::Put(put) => is_page_key(put.key.as_bytes()),
        ClientRequest::Get(get) => is_page_key(get.key.as_bytes()),
        ClientRequest::CopyKey(copy) => is_page_key(copy.key.as_bytes()),
        ClientRequest::Wait(wait) => is_page_key(wait.selection.routing_key().as_bytes()),
        ClientRequest::Follow(follow) => is_page_key(follow.wait.selection.routing_key().as_bytes()),
        ClientRequest::Execute(execute) => {
            is_page_key(execute.key.as_bytes())
                || execute.request.commands.iter().any(|command| matches!(command, Command::Page(_)))
        }
        _ => false,
    };
    if is_reserved {
        return Err(Objection::Reserved.into());
    }
    Ok(())
}
