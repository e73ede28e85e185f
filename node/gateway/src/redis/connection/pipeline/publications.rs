//! Consecutive `PUBLISH` commands, which form one barrier of a pipeline.

use super::{Finished, Pipeline};
use crate::redis::connection::replies::ReplyNumber;
use crate::redis::session::pubsub;
use anser_resp::Publication;
use tokio::time::Instant;

/// Consecutive `PUBLISH` commands that have not started.
pub(super) struct Publications {
    tickets: Vec<ReplyNumber>,
    messages: Vec<Publication>,
    bytes: usize,
    /// When the first was read.
    arrival: Instant,
}

impl Pipeline {
    /// Whether a further `PUBLISH` can join others, and any other command must wait.
    pub(in crate::redis::connection) fn has_publications(&self) -> bool {
        self.publications.is_some()
    }

    /// Adds a `PUBLISH` that holds `bytes` of memory. The pipeline must be idle, or have publications.
    pub(in crate::redis::connection) fn add_publication(
        &mut self,
        publication: Publication,
        bytes: usize,
        arrival: Instant,
    ) {
        let empty = Publications { tickets: Vec::new(), messages: Vec::new(), bytes: 0, arrival };
        let publications = self.publications.get_or_insert(empty);
        publications.tickets.push(self.replies.reserve());
        publications.messages.push(publication);
        publications.bytes += bytes;
        self.command_bytes += bytes;
    }

    pub(super) fn start_publications(
        &mut self,
        Publications { tickets, messages, bytes, arrival }: Publications,
    ) {
        let session = self.session.clone();
        self.is_at_barrier = true;
        self.tasks.push(async move {
            let result = pubsub::publish_pipelined(&session, messages, session.waits.start_by(arrival)).await;
            let frames = result.unwrap_or_else(|error| vec![error.frame(); tickets.len()]);
            Finished::Publications { tickets, bytes, frames }
        });
    }
}
