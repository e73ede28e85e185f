//! Evaluates a transaction's commands and scripts on copies of its locked keys, and collects their writes.
//!
//! Invariant: the writes turn each locked value into its final copy. The evaluation itself has no effect, and
//! can be repeated.

use super::locked::Locked;
use crate::cause::Cause;
use crate::redis::outcome::{REPLY_BYTES_MAX, frame_bytes, replies_too_large};
use crate::redis::session::Session;
use crate::redis::time_slice::TimeSlice;
use crate::redis::transaction::script::{Answer, Call, condense};
use crate::store::StoreError;
use anser_model::Key;
use anser_model::operation::{Command, Environment, KeyCommand, Reply, execute};
use anser_proto::transaction::Limit;
use anser_resp::{Combine, Compound, Frame, Pop, Render};
use anser_script::{Copies, Diverged, KeyChange, Replay, Replays, replayable};
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

/// Most data in the writes of an evaluation, before those of a key are condensed.
const WRITTEN_BYTES_MAX: usize = 64 << 20;

/// One command of a transaction.
pub(crate) enum Item {
    Reply(Frame),
    /// Its answer is the reply itself.
    Command {
        key: Key,
        command: Command,
    },
    Key {
        key: Key,
        command: Command,
        render: Render,
    },
    Keys {
        parts: Vec<(Key, Command)>,
        combine: Combine,
    },
    Pop(Pop),
    Compound(Compound),
    Script(Call),
}

impl Item {
    /// The keys that are known before the item runs.
    pub(super) fn keys(&self) -> Vec<&Key> {
        match self {
            Item::Reply(_) => Vec::new(),
            Item::Command { key, .. } | Item::Key { key, .. } => vec![key],
            Item::Keys { parts, .. } => parts.iter().map(|(key, _)| key).collect(),
            Item::Pop(pop) => pop.keys.iter().collect(),
            Item::Compound(compound) => compound.keys(),
            Item::Script(call) => call.keys().iter().collect(),
        }
    }
}

/// The reason why an evaluation has no result.
pub(super) enum Halt {
    /// It needs a key that is not locked.
    Missing(Key),
    /// It needs the replies of these commands on paged collections.
    Unstaged(Vec<(Key, Command)>),
    Failed(StoreError),
}

impl From<Diverged> for Halt {
    fn from(why: Diverged) -> Halt {
        Halt::Failed(StoreError::Refused(Cause::InvalidRequest, format!("{why}; nothing was changed")))
    }
}

/// The result of an evaluation.
pub(super) struct Evaluated {
    /// One reply per item.
    pub answers: Vec<Answer>,
    pub writes: Vec<(Key, Command)>,
}

pub(super) struct Workspace {
    copies: Arc<Copies>,
    replays: Replays,
    /// The commands that were passed over, so that they share a round.
    unstaged: Vec<(Key, Command)>,
    writes: BTreeMap<Key, Vec<Command>>,
    environment: Environment,
    reply_bytes: usize,
    written_bytes: usize,
}

impl Workspace {
    pub fn new(locked: &Locked, environment: Environment) -> Workspace {
        let copies = Arc::clone(&locked.copies);
        // A locked value does not age at its replicas. One that the commands see as expired must be deleted.
        let expired = copies
            .iter()
            .filter(|(_, copy)| copy.as_ref().is_some_and(|entry| entry.is_expired(environment.now_ms)));
        let writes = expired.map(|(key, _)| (key.clone(), vec![Command::Key(KeyCommand::Delete)])).collect();
        Workspace {
            copies,
            replays: locked.replays.clone(),
            unstaged: Vec::new(),
            writes,
            environment,
            reply_bytes: 0,
            written_bytes: 0,
        }
    }

    pub async fn evaluate(mut self, session: &Session, items: &[Item]) -> Result<Evaluated, Halt> {
        let mut answers = Vec::with_capacity(items.len());
        let mut slice = TimeSlice::start();
        for item in items {
            slice.yield_if_spent().await;
            if matches!(item, Item::Pop(_) | Item::Compound(_) | Item::Script(_)) {
                self.require_staged()?;
            }
            answers.push(self.answer(session, item).await?);
        }
        self.require_staged()?;
        if !self.replays.values().all(Replay::is_complete) {
            return Err(Diverged.into());
        }
        let mut writes = Vec::new();
        for (key, commands) in self.writes {
            let entry = self.copies.get(&key).and_then(Option::as_ref);
            // Writing a paged collection as a whole would replace all its pages.
            let is_paged = self.replays.contains_key(&key);
            let commands =
                if is_paged { commands } else { condense(commands, entry, self.environment.value_bytes_max) };
            writes.extend(commands.into_iter().map(|command| (key.clone(), command)));
        }
        Ok(Evaluated { answers, writes })
    }

    async fn answer(&mut self, session: &Session, item: &Item) -> Result<Answer, Halt> {
        Ok(Answer::Script(match item {
            Item::Reply(frame) => frame.clone(),
            Item::Command { key, command } => return self.execute_or_pass(key, command).map(Answer::Command),
            Item::Key { key, command, render } => render.frame(self.execute_or_pass(key, command)?),
            Item::Keys { parts, combine } => {
                let replies = parts.iter().map(|(key, command)| self.execute_or_pass(key, command));
                combine.frame(replies.collect::<Result<_, _>>()?)
            }
            Item::Pop(pop) => self.pop(pop)?,
            Item::Compound(compound) => compound.run(|key, command| self.execute(key, command))?,
            Item::Script(call) => self.call(session, call).await?,
        }))
    }

    /// Like `execute`, for a command whose reply decides nothing.
    fn execute_or_pass(&mut self, key: &Key, command: &Command) -> Result<Reply, Halt> {
        match self.execute(key, command.clone()) {
            Err(Halt::Unstaged(commands)) => {
                self.unstaged.extend(commands);
                Ok(Reply::Skipped)
            }
            result => result,
        }
    }

    fn require_staged(&mut self) -> Result<(), Halt> {
        if self.unstaged.is_empty() { Ok(()) } else { Err(Halt::Unstaged(mem::take(&mut self.unstaged))) }
    }

    fn execute(&mut self, key: &Key, command: Command) -> Result<Reply, Halt> {
        let environment = self.next_environment();
        if let Some(replay) = self.replays.get_mut(key) {
            if let Some(reply) = replay.repeat(&command)? {
                return self.count_reply(reply.payload_bytes()).map(|()| reply);
            }
            if !self.copies.contains_key(key) {
                return Err(Halt::Unstaged(vec![(key.clone(), command)]));
            }
        }
        let entry = Arc::make_mut(&mut self.copies).get_mut(key).ok_or_else(|| Halt::Missing(key.clone()))?;
        let (reply, changed) = execute(&command, entry, &environment);
        if changed.is_some() {
            self.add_write(key, replayable(command, &reply))?;
        }
        self.count_reply(reply.payload_bytes())?;
        Ok(reply)
    }

    fn pop(&mut self, pop: &Pop) -> Result<Frame, Halt> {
        for key in &pop.keys {
            if let Some(frame) = pop.frame(key, self.execute(key, pop.command.clone())?) {
                return Ok(frame);
            }
        }
        Ok(Pop::NOTHING)
    }

    async fn call(&mut self, session: &Session, call: &Call) -> Result<Frame, Halt> {
        let entry = call.key().and_then(|key| self.copies.get(key)?.clone());
        let outcome = call
            .invoke(session, entry, Arc::clone(&self.copies), self.replays.clone(), self.next_environment())
            .await;
        if let Some(key) = outcome.missing {
            return Err(Halt::Missing(key));
        }
        if let Some(command) = outcome.unstaged {
            return Err(Halt::Unstaged(vec![command]));
        }
        match (outcome.replays, &outcome.reply) {
            (Some(replays), _) => self.replays = replays,
            // A script that exceeds a limit writes nothing, but its staged commands cannot be undone alone.
            (None, Frame::Error(error)) if !self.replays.is_empty() => {
                let why = String::from_utf8_lossy(error.message());
                return Err(Halt::Failed(StoreError::Refused(Cause::Limit, why.into_owned())));
            }
            (None, _) => {}
        }
        let first = KeyChange { writes: outcome.writes, entry: outcome.entry };
        let changes = outcome.others.into_iter().chain(call.key().map(|key| (key.clone(), first)));
        for (key, change) in changes.filter(|(_, change)| !change.writes.is_empty()) {
            change.writes.into_iter().try_for_each(|write| self.add_write(&key, write))?;
            Arc::make_mut(&mut self.copies).insert(key, change.entry);
        }
        self.count_reply(frame_bytes(&outcome.reply))?;
        Ok(outcome.reply)
    }

    /// Each command and script needs its own list positions and random choices.
    fn next_environment(&mut self) -> Environment {
        self.environment.writer = self.environment.writer.wrapping_add(1);
        self.environment
    }

    fn add_write(&mut self, key: &Key, write: Command) -> Result<(), Halt> {
        self.written_bytes += size_of::<Command>() + write.payload_bytes();
        if self.written_bytes > WRITTEN_BYTES_MAX {
            let why = format!("{}; nothing was changed; split it", Limit::CommandBytes);
            return Err(Halt::Failed(StoreError::Refused(Cause::Limit, why)));
        }
        self.writes.entry(key.clone()).or_default().push(write);
        Ok(())
    }

    fn count_reply(&mut self, bytes: usize) -> Result<(), Halt> {
        self.reply_bytes += bytes;
        if self.reply_bytes > REPLY_BYTES_MAX { Err(Halt::Failed(replies_too_large())) } else { Ok(()) }
    }
}
