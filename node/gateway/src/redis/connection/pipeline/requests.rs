//! Sends the requests of a pipeline, and finds those that have ended.
//!
//! A request is an entry of a table, and its reply arrives in the pipeline's inbox. It gets a future only if
//! it must wait to start, has rules of its own, or fails its first attempt.

use super::{Finished, Pipeline};
use crate::redis::connection::work::Origin;
use crate::redis::session::SentRequest;
use crate::store::{BatchTime, ReplyInbox};
use anser_model::Key;
use anser_model::types::operation::Command;
use slab::Slab;
use std::task::Context;
use tokio::time::Instant;

/// An idle connection keeps the memory for this many requests.
const IDLE_REQUESTS_MAX: usize = 4;

/// The commands of one request, and where their replies go.
pub(super) struct CommandGroup {
    pub key: Key,
    pub commands: Vec<Command>,
    pub origins: Vec<Origin>,
}

/// The requests that await the reply to their first attempt.
#[derive(Default)]
pub(super) struct SentRequests {
    table: Slab<(SentRequest, CommandGroup)>,
    inbox: ReplyInbox,
}

impl Pipeline {
    /// Whether no request, script or barrier is running.
    pub(super) fn is_nothing_running(&self) -> bool {
        self.sent.table.is_empty() && self.tasks.is_empty()
    }

    pub(super) fn send(&mut self, group: CommandGroup, start_by: Instant, time: &BatchTime) {
        let slot = self.sent.inbox.slot(self.sent.table.vacant_key());
        if let Some(sent) = self.session.send_at_once(&group.key, &group.commands, start_by, time, slot) {
            self.sent.table.insert((sent, group));
            return;
        }
        let session = self.session.clone();
        self.tasks.push(async move {
            let result = session.execute_in_order(group.key.clone(), group.commands.clone(), start_by).await;
            Finished::Request { group, result }
        });
    }

    /// Some work that has ended. After `None`, `cx` is woken when other work can advance. `now` caches the
    /// time for the replies that are collected together.
    pub(super) fn poll_finished(
        &mut self,
        cx: &mut Context<'_>,
        now: &mut Option<Instant>,
    ) -> Option<Finished> {
        while !self.sent.table.is_empty()
            && let Some((index, reply)) = self.sent.inbox.poll(cx)
        {
            let (sent, group) = self.sent.table.remove(index);
            if self.sent.table.is_empty() && self.sent.table.capacity() > IDLE_REQUESTS_MAX {
                self.sent = SentRequests::default();
            }
            let now = *now.get_or_insert_with(Instant::now);
            let failure = match self.session.conclude(&sent, reply, group.commands.len(), now) {
                Ok(result) => return Some(Finished::Request { group, result }),
                Err(failure) => failure,
            };
            let session = self.session.clone();
            self.tasks.push(async move {
                let result = session.resume(sent, *failure, &group.key, &group.commands).await;
                Finished::Request { group, result }
            });
        }
        self.tasks.poll(cx)
    }
}
