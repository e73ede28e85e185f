//! Runs steps on a snapshot, and collects their writes.
//!
//! Invariant: no step sees the rejection of a limit.

mod growth;

use crate::changes::{
    CommandEffect, DELETE, WorkspaceChanges, join_pushes, overwrite, postpone_expiry, refill, replayable,
};
use crate::footprint::CallFootprint;
use crate::halt::{Halt, REPLY_BYTES_MAX, Refusal, WRITTEN_BYTES_MAX};
use crate::listing::PatternMatches;
use crate::snapshot::LoadedKeys;
use crate::step::KeyStep;
use anser_model::Key;
use anser_model::key::KEY_BYTES_MAX;
use anser_model::types::operation::{
    COMMANDS_MAX, Command, EditLimits, Environment, KeyCommand, Kind, Reply, Revision, Value,
    is_absent_delete,
};
use anser_resp::{Frame, Pattern, Pop};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

/// A write adds at most about this multiple of its size to a draft. A member's new score takes three edits.
const EDITS_PER_WRITTEN_BYTE: usize = 3;

/// The limits of one evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkspaceLimits {
    /// The size of all replies, and separately of the values that one step reads.
    pub reply_bytes_max: usize,
    /// The memory of all writes.
    pub written_bytes_max: usize,
    /// The size of one key's draft, of which each replica needs a multiple in memory (I-432).
    pub draft_bytes_max: usize,
    /// More writes to one key are replaced with a write of their result.
    pub key_writes_max: usize,
    /// The limits of one large collection.
    pub edits: EditLimits,
}

impl Default for WorkspaceLimits {
    fn default() -> WorkspaceLimits {
        WorkspaceLimits {
            reply_bytes_max: REPLY_BYTES_MAX,
            written_bytes_max: WRITTEN_BYTES_MAX,
            draft_bytes_max: usize::MAX,
            // Their request also holds a condition, or a step of a transaction.
            key_writes_max: COMMANDS_MAX - 1,
            edits: EditLimits::Largest,
        }
    }
}

/// The size of the work that commands have done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandWork {
    /// The distinct keys of the whole call, including absent ones.
    pub keys: usize,
    /// The data in the commands and replies of one workspace or fork.
    pub moved_bytes: usize,
    /// The writes of that workspace or fork.
    pub writes: usize,
    /// The memory of the whole call's writes.
    pub written_bytes: usize,
}

/// An evaluation in progress. After a [`Halt`] it must be discarded.
#[derive(Clone, Debug)]
pub struct Workspace {
    /// The keys, with the effects of all steps so far.
    state: LoadedKeys,
    environment: Environment,
    limits: WorkspaceLimits,
    footprint: CallFootprint,
    listing: Arc<PatternMatches>,
    /// The used keys that were loaded with an expired value.
    expired: Vec<Key>,
    writes: BTreeMap<Key, Vec<Command>>,
    reply_bytes: usize,
    written_bytes: usize,
    moved_bytes: usize,
    write_count: usize,
    /// Whether a script runs in this workspace. The other steps write only keys that they have declared.
    is_scripted: bool,
}

impl Workspace {
    /// Begins an evaluation. Its time stands still, and its random choices follow from the environment.
    pub fn new(snapshot: &LoadedKeys, environment: Environment, limits: WorkspaceLimits) -> Workspace {
        Workspace {
            state: snapshot.clone(),
            environment,
            limits,
            footprint: CallFootprint::default(),
            listing: Arc::default(),
            expired: Vec::new(),
            writes: BTreeMap::new(),
            reply_bytes: 0,
            written_bytes: 0,
            moved_bytes: 0,
            write_count: 0,
            is_scripted: false,
        }
    }

    /// The time of the evaluation, as Unix time in milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.environment.now_ms
    }

    /// A seed for random choices. It differs for each fork, and is the same in a repeated evaluation.
    pub fn seed(&self) -> u64 {
        self.environment.writer
    }

    /// Runs a step whose reply may decide the later steps.
    pub fn call(&mut self, step: &KeyStep) -> Result<Frame, Halt> {
        self.is_scripted = true;
        self.footprint.count_call()?;
        self.run(step)
    }

    /// Runs a step whose reply decides nothing.
    pub fn run(&mut self, step: &KeyStep) -> Result<Frame, Halt> {
        let frame = match step {
            KeyStep::Key { key, command, render } => render.frame(self.execute(key, command.clone())?),
            KeyStep::Keys { parts, combine } => {
                let mut read_bytes = 0;
                let mut replies = Vec::with_capacity(parts.len());
                for (key, command) in parts {
                    replies.push(self.execute_part(key, command.clone(), &mut read_bytes)?);
                }
                combine.frame(replies)
            }
            KeyStep::Pop(pop) => self.pop(pop)?,
            KeyStep::StreamRead(read) => {
                let mut read_bytes = 0;
                read.run(|key, command| self.execute_part(key, command.clone(), &mut read_bytes))?
            }
            KeyStep::Compound(compound) => {
                let mut read_bytes = 0;
                compound.run(|key, command| self.execute_part(key, command, &mut read_bytes))?
            }
        };
        match frame {
            Frame::Error(error) if error.class.is_refusal() => Err(Refusal::Request(error).into()),
            frame => Ok(frame),
        }
    }

    /// Like [`Workspace::run`], for one command.
    pub fn execute(&mut self, key: &Key, command: Command) -> Result<Reply, Halt> {
        self.advance_seed();
        self.prepare(key)?;
        let command_bytes = command.payload_bytes();
        let reply = if command.is_read() {
            let source = self.state.sources.get(key).ok_or(Halt::Missing)?;
            let (reply, faults) = source.copy.read(&command, &source.pages, &self.environment);
            self.footprint.add_faults(key, faults);
            reply
        } else {
            if self.is_scripted {
                self.footprint.add_target(key);
            }
            // Only a write needs its own copy of the value.
            let source = self.state.sources.get_mut(key).ok_or(Halt::Missing)?;
            let content = Arc::make_mut(&mut source.copy);
            // A batch confirms that the key is absent, so it has nothing to write.
            let needs_tombstone =
                !self.state.is_open && is_absent_delete(&command, content.entry.as_ref(), &self.environment);
            let old_expiry_ms = content.entry.as_ref().and_then(|entry| entry.expires_at_ms);
            let (reply, faults, has_changed) =
                content.execute(&command, &source.pages, &self.environment, self.limits.edits);
            self.footprint.add_faults(key, faults);
            let is_repeated = self.writes.get(key).and_then(|writes| writes.last()) == Some(&DELETE);
            if has_changed {
                source.is_written = true;
                let effect = CommandEffect {
                    reply: &reply,
                    now_ms: self.environment.now_ms,
                    old_expiry_ms,
                    entry: content.entry.as_ref(),
                };
                replayable(command, &effect).try_for_each(|write| self.add_write(key, write))?;
            } else if needs_tombstone && !is_repeated {
                self.add_write(key, DELETE)?;
            }
            reply
        };
        self.moved_bytes = self.moved_bytes.saturating_add(command_bytes + reply.payload_bytes());
        match reply {
            Reply::Rejected(rejection) if rejection.is_limit() => Err(Refusal::Rejected(rejection).into()),
            reply => Ok(reply),
        }
    }

    /// Whether a key has changed since `WATCH` saw this revision, or its absence. The key counts as used, so
    /// a batch confirms the answer like any other read.
    ///
    /// Invariant (I-315): a write by an earlier call of the batch is a change, whatever it leaves.
    pub fn has_changed(&mut self, key: &Key, watched: Option<Revision>) -> Result<bool, Halt> {
        let observed = self.execute(key, Command::Key(KeyCommand::Observe))?;
        let is_written = self.state.sources.get(key).is_some_and(|source| source.is_written);
        Ok(is_written || observed != Reply::Observed(watched))
    }

    /// Sets the scanned keys for this workspace and its later forks.
    pub fn set_listing(&mut self, listing: Arc<PatternMatches>) {
        self.listing = listing;
    }

    /// The keys that match a pattern, with their types. The result is incomplete if the listing lacks the
    /// pattern, so the caller must check [`Workspace::unlisted`] before it commits.
    ///
    /// Asks `may_continue` before it matches each key, and halts if that returns false.
    pub fn list(
        &self,
        pattern: &Pattern,
        may_continue: &dyn Fn() -> bool,
    ) -> Result<BTreeMap<Bytes, Kind>, Halt> {
        if !self.state.is_open {
            return Err(Halt::Missing);
        }
        self.footprint.count_call()?;
        // A longer prefix matches no key, and would make the patterns take unbounded memory.
        if pattern.prefix().len() <= KEY_BYTES_MAX && !self.listing.covers(pattern) {
            self.footprint.add_unlisted(pattern)?;
        }
        let is_match = |key: &Bytes| may_continue().then(|| pattern.matches(key)).ok_or(Halt::Missing);
        let mut matches = BTreeMap::new();
        for (key, kind) in self.listing.candidates(pattern) {
            if is_match(key)? {
                matches.insert(key.clone(), *kind);
            }
        }
        // The used keys have the call's own writes. Not the other copies, which may never be confirmed.
        for key in self.footprint.keys_with_prefix(&pattern.prefix()) {
            matches.remove(key.as_bytes());
            if let Some(entry) = self.state.entry(&key)
                && !entry.is_expired(self.now_ms())
                && is_match(key.as_bytes())?
            {
                matches.insert(key.as_bytes().clone(), entry.value.kind());
            }
        }
        Ok(matches)
    }

    /// The patterns that this call has lacked in its listing. If there are any, it must have no effect.
    pub fn unlisted(&self) -> Vec<Pattern> {
        self.footprint.unlisted()
    }

    /// Counts the keys that this call has used so far, also while it runs on another thread.
    pub fn key_counter(&self) -> impl Fn() -> usize + use<> {
        let footprint = self.footprint.clone();
        move || footprint.key_count()
    }

    /// The work so far, with which the limits of a script grow.
    pub fn work(&self) -> CommandWork {
        CommandWork {
            keys: self.footprint.key_count(),
            moved_bytes: self.moved_bytes,
            writes: self.write_count,
            written_bytes: self.written_bytes,
        }
    }

    /// A key that the steps of this call have used, and that is not among `known`.
    pub fn key_besides(&self, known: &[Key]) -> Option<Key> {
        self.footprint.key_besides(known)
    }

    /// Whether a step of this workspace or fork has written.
    pub fn has_written(&self) -> bool {
        !self.writes.is_empty()
    }

    /// The writes of this workspace or fork.
    pub fn writes(&self) -> impl Iterator<Item = &Command> {
        self.writes.values().flatten()
    }

    /// The keys that this workspace or fork has written.
    pub fn written_keys(&self) -> impl Iterator<Item = &Key> {
        self.writes.keys()
    }

    /// The keys that this call's scripts have tried to write. A write that has changed nothing, such as the
    /// delete of an absent key, can still be undone by an earlier one that arrives late.
    pub fn targeted_keys(&self) -> Vec<Key> {
        self.footprint.targets()
    }

    /// Sets the room for the replies of this workspace or fork.
    pub fn limit_replies(&mut self, bytes_max: usize) {
        self.limits.reply_bytes_max = bytes_max;
    }

    /// Sets the limits of large collections for this workspace or fork.
    pub fn limit_edits(&mut self, limits: EditLimits) {
        self.limits.edits = limits;
    }

    /// Counts a reply that the caller keeps until the commit.
    pub fn count_reply(&mut self, bytes: usize) -> Result<(), Halt> {
        self.reply_bytes += bytes;
        self.check_replies(self.reply_bytes)
    }

    /// A workspace that continues this one. Its steps have no effect here, unless it is
    /// [joined](Workspace::join) before any further step.
    pub fn fork(&mut self) -> Workspace {
        self.advance_seed();
        Workspace {
            state: self.state.clone(),
            footprint: self.footprint.clone(),
            listing: Arc::clone(&self.listing),
            expired: Vec::new(),
            writes: BTreeMap::new(),
            moved_bytes: 0,
            write_count: 0,
            ..*self
        }
    }

    /// Like [`Workspace::fork`], but moves the keys, so that the fork's writes need not copy their values.
    /// This workspace has no keys until it has joined the fork.
    pub fn lend(&mut self) -> Workspace {
        let state = mem::take(&mut self.state);
        Workspace { state, ..self.fork() }
    }

    /// Like `clone`, but moves the keys. This workspace can run no further step.
    pub fn take(&mut self) -> Workspace {
        let state = mem::take(&mut self.state);
        Workspace { state, ..self.clone() }
    }

    /// A fork for another call, which has its own limits. Also returns the footprint of that call.
    pub(crate) fn fork_call(&mut self) -> (Workspace, CallFootprint) {
        let footprint = CallFootprint::default();
        let fork =
            Workspace { footprint: footprint.clone(), reply_bytes: 0, written_bytes: 0, ..self.fork() };
        (fork, footprint)
    }

    /// The memory of the writes of this call.
    pub(crate) fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// Adopts the steps of a fork.
    pub fn join(&mut self, fork: Workspace) {
        for (key, writes) in fork.writes {
            self.writes.entry(key).or_default().extend(writes);
        }
        self.expired.extend(fork.expired);
        self.state = fork.state;
        self.environment = fork.environment;
        self.reply_bytes = fork.reply_bytes;
        self.written_bytes = fork.written_bytes;
    }

    /// Ends the evaluation.
    pub fn finish(mut self) -> WorkspaceChanges {
        let has_written = self.has_written();
        // A replica may still have the value: its clock may be behind, and a locked value does not age.
        for key in mem::take(&mut self.expired) {
            self.writes.entry(key).or_default().insert(0, DELETE);
        }
        let mut writes = Vec::new();
        for (key, mut commands) in mem::take(&mut self.writes) {
            postpone_expiry(&mut commands, self.state.entry(&key));
            writes.extend(self.condense(&key, commands).into_iter().map(|command| (key.clone(), command)));
        }
        WorkspaceChanges { writes, has_written }
    }

    /// Replaces writes that exceed one request with writes of their result. Not for a paged collection, since
    /// that would replace all its pages, nor for a list or stream that would not fit one request either.
    fn condense(&self, key: &Key, writes: Vec<Command>) -> Vec<Command> {
        let bytes_max = self.environment.value_bytes_max;
        let bytes: usize = writes.iter().map(Command::payload_bytes).sum();
        if writes.len() <= self.limits.key_writes_max && bytes <= bytes_max {
            return writes;
        }
        let entry = self.state.sources.get(key).and_then(|source| source.copy.replicated_entry());
        let Some(entry) = entry.as_deref() else { return vec![overwrite(None)] };
        // A sorted set is written whole only up to half the size of the others.
        let whole_bytes_max = if entry.value.kind() == Kind::SortedSet { bytes_max / 2 } else { bytes_max };
        let is_too_large = self.environment.can_page
            && entry.value.is_too_large_to_copy()
            && entry.value.payload_bytes() > whole_bytes_max;
        match &entry.value {
            Value::Paged(_) => join_pushes(writes, bytes_max),
            Value::Collection(collection) if is_too_large => match collection.kind() {
                Kind::List | Kind::Stream => join_pushes(writes, bytes_max),
                _ => refill(collection, entry.expires_at_ms, bytes_max),
            },
            _ => vec![overwrite(Some(entry))],
        }
    }

    /// Records the use of a key. It becomes absent if it has expired, or if an open snapshot lacks it.
    fn prepare(&mut self, key: &Key) -> Result<(), Refusal> {
        if self.state.is_open {
            self.footprint.add_key(key)?;
        }
        let source = self.state.sources.get(key);
        let is_expired = self.state.entry(key).is_some_and(|entry| entry.is_expired(self.environment.now_ms));
        if is_expired {
            self.expired.push(key.clone());
        }
        if is_expired || (source.is_none() && self.state.is_open) {
            self.state.add_copy(key.clone(), None);
        }
        Ok(())
    }

    fn pop(&mut self, pop: &Pop) -> Result<Frame, Halt> {
        for key in &pop.keys {
            let reply = self.execute(key, pop.command.clone())?;
            if let Some(frame) = pop.frame(key, reply) {
                return Ok(frame);
            }
        }
        Ok(Pop::NOTHING)
    }

    /// Executes one of the commands of a step, which may name a large value many times.
    fn execute_part(&mut self, key: &Key, command: Command, read_bytes: &mut usize) -> Result<Reply, Halt> {
        let reply = self.execute(key, command)?;
        *read_bytes += reply.payload_bytes();
        self.check_replies(*read_bytes)?;
        Ok(reply)
    }

    fn check_replies(&self, bytes: usize) -> Result<(), Halt> {
        if bytes > self.limits.reply_bytes_max { Err(Refusal::Replies.into()) } else { Ok(()) }
    }

    /// Each command and script needs its own list positions and random choices.
    fn advance_seed(&mut self) {
        self.environment.writer = self.environment.writer.wrapping_add(1);
    }

    fn add_write(&mut self, key: &Key, write: Command) -> Result<(), Halt> {
        self.written_bytes += size_of::<Command>() + write.payload_bytes();
        if self.written_bytes > self.limits.written_bytes_max {
            return Err(Refusal::Writes.into());
        }
        // The edits of an earlier transaction must not stop a small call.
        let stored_bytes = self.state.entry(key).map_or(0, |entry| entry.value.draft_bytes());
        if stored_bytes.min(self.written_bytes * EDITS_PER_WRITTEN_BYTE) > self.limits.draft_bytes_max {
            return Err(Refusal::Memory { mib: self.limits.draft_bytes_max >> 20 }.into());
        }
        self.write_count += 1;
        self.writes.entry(key.clone()).or_default().push(write);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Frame, LoadedKeys, Workspace, WorkspaceLimits};
    use crate::tests::{ENVIRONMENT, key, step};

    #[test]
    fn lent_fork_writes_in_place_and_has_the_seed_of_a_copy() {
        let snapshot = LoadedKeys { is_open: true, ..LoadedKeys::default() };
        let mut workspace = Workspace::new(&snapshot, ENVIRONMENT, WorkspaceLimits::default());
        let address = |it: &Workspace| Arc::as_ptr(&it.state.sources.get(&key("jobs")).unwrap().copy);
        workspace.run(&step("RPUSH jobs a")).unwrap();
        let original = address(&workspace);
        for length in 2..10 {
            let seed = workspace.clone().fork().seed();
            let mut lent = workspace.lend();
            let mut running = lent.take();
            assert_eq!(running.seed(), seed);
            assert_eq!(running.call(&step("RPUSH jobs a")), Ok(Frame::Integer(length)));
            workspace.join(running);
            assert_eq!(address(&workspace), original);
        }
    }
}
