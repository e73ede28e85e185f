//! The keys that a run has locked: copies of the small values, and the staged commands of paged collections.

use crate::cause::Cause;
use crate::redis::outcome::{REPLY_BYTES_MAX, replies_too_large};
use crate::redis::session::unexpected_reply;
use crate::redis::transaction::script::COPIED_BYTES_MAX;
use crate::store::{Locks, StoreError};
use anser_model::Key;
use anser_model::operation::{COLLECTION_BYTES_MAX, Command, PieceCommand, Rejection, Reply, Revision};
use anser_proto::transaction::Ending;
use anser_script::{Copies, Replay, Replays};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// After this many rounds of commands, copying a collection of up to [`COLLECTION_BYTES_MAX`] is cheaper.
const ROUNDS_BEFORE_COPY: usize = 8;
/// Most rounds of commands on paged collections in one run.
const ROUNDS_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Locked {
    /// For a key that also has a replay, the value after the staged commands.
    pub copies: Arc<Copies>,
    pub replays: Replays,
    /// The revisions of the keys that existed when they were locked.
    pub revisions: BTreeMap<Key, Revision>,
    pub has_staged_writes: bool,
    rounds: usize,
    reply_bytes: usize,
}

impl Locked {
    /// Locks and reads more keys.
    pub async fn lock(
        &mut self,
        locks: &mut Locks<'_>,
        keys: &BTreeSet<Key>,
    ) -> Result<(), Ending<StoreError>> {
        let reads = keys.iter().map(|key| (key.clone(), read_up_to(COPIED_BYTES_MAX)));
        for (key, reply) in keys.iter().zip(locks.stage(reads.collect()).await?) {
            match reply {
                Reply::Value(entry) => {
                    self.revisions.extend(entry.as_ref().map(|entry| (key.clone(), entry.revision)));
                    Arc::make_mut(&mut self.copies).insert(key.clone(), entry);
                }
                Reply::Summary(summary) => {
                    self.revisions.insert(key.clone(), summary.revision);
                    self.replays.insert(key.clone(), Replay::default());
                }
                _ => return Err(Ending::Failed(unexpected_reply())),
            }
        }
        Ok(())
    }

    /// Runs commands at the replicas of their paged collections. `now_ms` is the time of the evaluations.
    pub async fn stage(
        &mut self,
        locks: &mut Locks<'_>,
        commands: Vec<(Key, Command)>,
        now_ms: u64,
    ) -> Result<(), Ending<StoreError>> {
        self.rounds += 1;
        if self.rounds > ROUNDS_MAX {
            return Err(refused(
                Cause::Limit,
                format_args!(
                    "a transaction has at most {ROUNDS_MAX} dependent commands on large collections"
                ),
            ));
        }
        let replies = locks.stage(commands.clone()).await?;
        for ((key, command), reply) in commands.into_iter().zip(replies) {
            // These limits depend on earlier commands, and could leave half of a move applied.
            if let Reply::Rejected(why @ (Rejection::TooManyElements | Rejection::ReplyTooLarge)) = reply
                && !command.is_read()
            {
                return Err(refused(Cause::Limit, why));
            }
            self.has_staged_writes |= !command.is_read();
            self.reply_bytes += reply.payload_bytes();
            self.replays.entry(key).or_default().record(command, reply);
        }
        if self.reply_bytes > REPLY_BYTES_MAX {
            return Err(Ending::Failed(replies_too_large()));
        }
        if self.rounds.is_multiple_of(ROUNDS_BEFORE_COPY) {
            self.copy_moderate(locks, now_ms).await?;
        }
        Ok(())
    }

    async fn copy_moderate(&mut self, locks: &mut Locks<'_>, now_ms: u64) -> Result<(), Ending<StoreError>> {
        let keys: Vec<&Key> = self.replays.keys().filter(|key| !self.copies.contains_key(key)).collect();
        let reads = keys.iter().map(|&key| (key.clone(), read_up_to(COLLECTION_BYTES_MAX)));
        for (&key, reply) in keys.iter().zip(locks.stage(reads.collect()).await?) {
            // A value must not expire between two commands of a script.
            if let Reply::Value(entry) = reply
                && entry.as_ref().is_none_or(|entry| !entry.is_expired(now_ms))
            {
                Arc::make_mut(&mut self.copies).insert(key.clone(), entry);
            }
        }
        Ok(())
    }
}

fn read_up_to(bytes: usize) -> Command {
    Command::Piece(PieceCommand::ReadUpTo(bytes as u64))
}

/// Ends a run whose staged commands are discarded.
pub(super) fn refused(cause: Cause, why: impl std::fmt::Display) -> Ending<StoreError> {
    Ending::Failed(StoreError::Refused(cause, format!("{why}; nothing was changed")))
}
