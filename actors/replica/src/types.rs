//! Executes a batch of updates on a key of an available keyspace: one step, and at most one append.
//!
//! Invariant (I-43): every check precedes the append. After it, the only refusals are `Crashed` and
//! `DiskFailed`, which leave the outcome unknown.
//!
//! Invariant (I-45): the reply waits for the sync, whatever the keyspace's durability. Replicating in
//! parallel with the sync, as a put does, would need a new writer ID after every crash.
//!
//! Deliberately absent: the quorum read, batching and replication, which belong to the coordinator.

use crate::quorum::merge::{decode_sent, merge_into};
use crate::quorum::operation::{OperationError, complete, decode, encoded};
use crate::requester::Requester;
use crate::shard::{Minter, Shard, StoredState};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::{LargeCollection, Now, Outbox};
use anser_model::state::ExecutingReplica;
use anser_model::types::operation::{COLLECTION_BYTES_MAX, Command};
use anser_proto::Refusal;
use anser_proto::replicate::ReplicaReply;
use anser_proto::types::update::{Applied, ApplyCommands, Batch};
use anser_storage::StoreKey;

/// An admitted batch whose key has been looked up.
pub(super) struct UpdateStep<'a> {
    pub shard: &'a mut Shard,
    pub requester: &'a Requester,
    pub key: &'a StoreKey,
    pub stored: &'a mut StoredState,
    pub out: &'a mut Outbox,
}

impl UpdateStep<'_> {
    /// Merges the learned state, executes the batch, and replies once the result is durable.
    pub fn execute(self, now: Now, request: &ApplyCommands) -> Result<(), OperationError> {
        let UpdateStep { shard, requester, key, stored, out } = self;
        if commands(&request.batch).any(Command::needs_register) {
            return Err(Refusal::NotAllowed.into());
        }
        shard.check_capacity(|| !commands(&request.batch).any(Command::stores_data))?;
        let mut state = decode(stored)?;
        let has_learned = match &request.learned {
            Some(learned) if complete(stored)? != Some(learned) => {
                merge_into(&mut state, &decode_sent(learned, shard.minter, false)?, out)
            }
            Some(_) | None => false,
        };
        let executor = executor(shard, now, request);
        if state.context().get(&executor.author) > executor.counter {
            return Err(OperationError::DuplicateInstance);
        }
        let updated = match &request.batch {
            Batch::Requests(requests) => state.update(&executor, requests.iter().map(Vec::as_slice)),
            Batch::Purge => state.purge(&executor),
        };
        shard.minter.counter = updated.counter;
        let is_edited = updated.is_changed();
        if is_edited && state.has_cells() {
            shard.status.writers.keep(request.place.partition, executor.writer);
            shard.status.save_writers(out);
        }
        if is_edited || has_learned {
            if let Some(due_by_ms) = shard.due_by_ms(now) {
                state.shrink(due_by_ms);
            }
            shard.forget_authors(key, &mut state);
            shard.append(key, &state, &state.encode(), stored, out);
        }
        let warning = LargeCollection::warning(
            request.place.keyspace,
            &request.key,
            updated.collection_bytes,
            COLLECTION_BYTES_MAX,
        );
        if let Some(warning) = warning
            && is_edited
        {
            out.count(warning);
        }
        let applied = Applied {
            state: encoded(shard, stored)?,
            is_edited,
            replies: updated.replies,
            newest: updated.newest,
            gc_generation: shard.gc_generation(),
        };
        // Not `return_when_synced`, whose `Busy` would deny the execution.
        shard.log.reply_when_synced(requester, ReplicaReply::Applied(Box::new(applied)), stored.lsn, out);
        Ok(())
    }
}

fn commands(batch: &Batch) -> impl Iterator<Item = &Command> {
    match batch {
        Batch::Requests(requests) => requests.iter().flatten(),
        Batch::Purge => [].iter().flatten(),
    }
}

fn executor(shard: &Shard, now: Now, request: &ApplyCommands) -> ExecutingReplica {
    let Minter { author, counter } = shard.minter;
    ExecutingReplica {
        writer: shard.status.writers.get_or_new(request.place.partition, author),
        author,
        counter,
        now_ms: now.wall_ms,
        clock: request.clock,
        floor: shard.status.fence().unwrap_or_default().floor,
        default_ttl_ms: request.default_ttl_ms,
        value_bytes_max: usize::try_from(request.value_bytes_max).unwrap_or(usize::MAX),
    }
}
