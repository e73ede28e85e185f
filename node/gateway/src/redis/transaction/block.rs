//! The commands of a `MULTI` block: their items before the commit, and their replies after it.
//!
//! Invariant: messages and commands on the connection take effect only after the commit.

use super::call::{self, Prepared};
use super::failure::Failure;
use super::plan::Item;
use super::sketches;
use crate::redis::outcome::{REPLY_BYTES_MAX, frame_bytes, reply_too_large};
use crate::redis::retry_codes::Neighbours;
use crate::redis::session::pubsub::Outgoing;
use crate::redis::session::{Session, Watched};
use crate::store::StoreError;
use anser_evaluator::KeyStep;
use anser_model::Key;
use anser_resp::{Action, ConnectionAction, ErrorClass, Frame, KeyspaceAction};
use std::time::Duration;
use tokio::time::Instant;

pub(super) const DISCARDED: &str = "EXECABORT Transaction discarded because of";

/// The queued commands, and what is known about them.
pub(super) struct QueuedBlock {
    pub actions: Vec<Action>,
    pub watched: Watched,
    /// Whether they must be atomic across keys, whatever their scripts do.
    pub requires_transaction: bool,
    /// The keys that they name or watch.
    pub keys: Vec<Key>,
    /// The data in their writes.
    pub written_bytes: usize,
    /// Whether the commands of each key fit one request.
    pub fits_requests: bool,
    /// When `EXEC` was read.
    pub arrival: Instant,
    /// The additional time to start their requests.
    pub allowance: Duration,
}

/// The commands of a block, divided at those on the whole keyspace.
pub(super) struct Block<'a> {
    pub session: &'a Session,
    /// The items before the first such command.
    pub items: Vec<Item>,
    /// Each such command, with the items after it.
    pub stages: Vec<(KeyspaceAction, Vec<Item>)>,
    /// The commands on the connection, with their positions. They run last.
    deferred: Vec<(usize, ConnectionAction)>,
    outgoing: Outgoing,
    /// Without its actions.
    pub queued: QueuedBlock,
}

/// The reply of an `EXEC` that has had no effect.
pub(super) fn discarded(class: ErrorClass, why: impl std::fmt::Display) -> Frame {
    Frame::error_of(class, format!("{DISCARDED}: {why}"))
}

/// The reply of an `EXEC` that a refusal has aborted.
pub(super) fn aborted(refusal: &StoreError) -> Frame {
    discarded(refusal.cause().report().class, refusal)
}

impl<'a> Block<'a> {
    pub(super) async fn prepare(session: &'a Session, mut queued: QueuedBlock) -> Result<Block<'a>, Failure> {
        let actions = std::mem::take(&mut queued.actions);
        let mut block = Block {
            session,
            items: Vec::new(),
            stages: Vec::new(),
            deferred: Vec::new(),
            outgoing: Outgoing::default(),
            queued,
        };
        for (position, action) in actions.into_iter().enumerate() {
            // A long block must not hold up the other connections of this thread.
            tokio::task::coop::consume_budget().await;
            let item = match KeyStep::try_from(action) {
                Ok(step @ KeyStep::Compound(_)) if !block.queued.requires_transaction => {
                    Item::Step(Box::pin(sketches::resolve(session, step, block.queued.arrival)).await?)
                }
                Ok(step) => Item::Step(step),
                Err(Action::Reply(frame)) => Item::Reply(frame),
                // The message is only collected here. It leaves after the commit.
                Err(Action::Publish(publication)) => Item::Reply(block.outgoing.add(session, publication)),
                Err(Action::Script(action)) => match call::prepare(session, action).await? {
                    Prepared::Call(call) => {
                        block.outgoing.add_script(&call.publications);
                        Item::Script(call)
                    }
                    Prepared::Reply(frame) => Item::Reply(frame),
                },
                // It must have no effect if the block is aborted. A placeholder keeps its position.
                Err(Action::Connection(action)) => {
                    block.deferred.push((position, action));
                    Item::Reply(Frame::OK)
                }
                Err(Action::Keyspace(action)) => {
                    block.stages.push((action, Vec::new()));
                    continue;
                }
                // Only `UNWATCH` is left, and `EXEC` has its effect anyway.
                Err(_) => Item::Reply(Frame::OK),
            };
            block.stages.last_mut().map_or(&mut block.items, |(_, items)| items).push(item);
        }
        Ok(block)
    }

    /// Completes the `frames` of a committed block. Returns the reply of each command, or else that of the
    /// whole block.
    pub(super) async fn finish(mut self, mut frames: Vec<Frame>) -> Result<Vec<Frame>, Frame> {
        let session = self.session;
        let mut reply_bytes: usize = frames.iter().map(frame_bytes).sum();
        for (position, action) in self.deferred.drain(..) {
            let frame = session.run(action).await;
            reply_bytes += frame_bytes(&frame);
            if reply_bytes > REPLY_BYTES_MAX {
                return Err(reply_too_large());
            }
            if let Some(place) = frames.get_mut(position) {
                *place = frame;
            }
        }
        // The connection reports only errors that are a whole reply, and not those inside an array.
        for frame in &frames {
            if let Frame::Error(error) = frame {
                session.report_refusal(error);
            }
        }
        // Only now, so that a subscriber who reacts to a message finds the writes of its block.
        let later_items = self.stages.iter().flat_map(|(_, items)| items);
        let may_have_written = self.items.iter().chain(later_items).any(Item::may_write);
        self.outgoing.publish(session, may_have_written).await.map_err(|error| error.frame())?;
        // An error inside the reply must not make a library retry, since other commands have taken effect.
        Ok(frames.into_iter().map(|frame| Neighbours::TRANSACTION.protect(frame)).collect())
    }
}
