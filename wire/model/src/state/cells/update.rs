//! Executing a batch of commands on a key state, and recording their edits.
//!
//! Invariant I-41: after each command, the state's view is the plain value that the command's edits give. The
//! view is therefore derived once and then edited as a plain value, and the cells are rewritten once.

use super::changes::{CellChanges, CellEnvironment};
use super::{CellDot, Cells, Deadline, Total, number};
use crate::context::next_counter;
use crate::hlc::Hlc;
use crate::id::{Dot, DotAuthor, InstanceId, RequestId};
use crate::state::{KeyState, Stamp, Version, VersionBody};
use crate::types::operation::{
    Command, Edit, Entry, Environment, Expiry, Kind, Reply, Revision, Value, apply_mergeable,
    is_all_or_nothing, is_refused, run_request,
};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use core::mem;
use serde::{Deserialize, Serialize};

/// The replica that executes a batch, and its clock and settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExecutingReplica {
    /// Identifies the replica in cells. A state [without cells](KeyState::has_cells) does not depend on it.
    ///
    /// The state must contain every earlier write of the key under this ID that any other node can have. So
    /// a state with cells may leave the replica only once it is durable there, and the replica must discard
    /// its ID before it drops or loses data.
    pub writer: u64,
    /// The author of strings that are written to a key without cells.
    pub author: DotAuthor,
    /// The last counter that `author` has used.
    pub counter: u64,
    /// The current Unix time in milliseconds.
    pub now_ms: u64,
    /// A timestamp that all commands must follow.
    pub clock: Hlc,
    /// The floor of tombstone GC, which is above every timestamp of a removed state.
    pub floor: Hlc,
    /// The keyspace's TTL.
    pub default_ttl_ms: Option<u64>,
    /// The largest size that a command may grow a string to.
    pub value_bytes_max: usize,
}

/// Identifies the changes of one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchStamp {
    /// The executor's writer ID.
    pub writer: u64,
    /// The timestamp of the last change.
    pub stamp: Hlc,
}

/// The result of [`KeyState::update`] and [`KeyState::purge`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Updated {
    /// The replies to each request.
    pub replies: Vec<Vec<Reply>>,
    /// `None` if the state is unchanged.
    pub batch: Option<BatchStamp>,
    /// The size of the resulting collection; 0 for any other value.
    pub collection_bytes: usize,
    /// The greatest timestamp in the state.
    pub newest: Hlc,
    /// The last counter that [`ExecutingReplica::author`] has now used.
    pub counter: u64,
}

impl Updated {
    /// Whether the state must be stored and replicated.
    pub fn is_changed(&self) -> bool {
        self.batch.is_some()
    }
}

impl KeyState {
    /// Executes requests in order. Each command gets a timestamp above the executor's clock and floor and
    /// above every timestamp in the state, which also gives the command's [time](Hlc::time_ms). Not for
    /// registers.
    ///
    /// # Panics
    /// If the context has a dot of the executor's `author` above its `counter`, as for [`KeyState::mint`].
    pub fn update<'a>(
        &mut self,
        executor: &ExecutingReplica,
        requests: impl IntoIterator<Item = &'a [Command], IntoIter: Clone>,
    ) -> Updated {
        let requests = requests.into_iter();
        // A request is undone by starting the batch again without it. Not a copy of the state per request,
        // since a batch on a large collection can have a hundred, and refusals are rare.
        let original = requests.clone().any(is_all_or_nothing).then(|| self.clone());
        let mut undone: BTreeMap<usize, Vec<Reply>> = BTreeMap::new();
        'batch: loop {
            let mut update = CellUpdate::new(self, executor);
            let mut all_replies = Vec::new();
            for (position, commands) in requests.clone().enumerate() {
                let last_edit = update.edited;
                let replies = match undone.get(&position) {
                    Some(replies) => replies.clone(),
                    None => run_request(commands, |command| update.execute(command)),
                };
                if let Some(original) = &original
                    && is_refused(commands, &replies)
                    && update.edited != last_edit
                {
                    undone.insert(position, replies);
                    self.clone_from(original);
                    continue 'batch;
                }
                all_replies.push(replies);
            }
            return update.finish(all_replies);
        }
    }

    /// Whether a blind put with this stamp can still take its place in the order of this replica's updates:
    /// after all of them, or immediately before a later blind put, where no command can have missed it.
    ///
    /// Any other place would be before a command that has already run without it.
    pub fn can_order(&self, stamp: Stamp) -> bool {
        let newest = self.newest();
        newest < stamp.issued || self.last_blind_put().is_some_and(|put| stamp <= put || put.issued == newest)
    }

    /// The watermark, if a blind put has set it, and not a command or an expiry.
    fn last_blind_put(&self) -> Option<Stamp> {
        let watermark = self.watermark?;
        let (rid, version) = self.live.iter().find(|(rid, _)| *rid == watermark.rid)?;
        // The inverse of the request ID that `CellUpdate::replace` derives from its dot.
        let is_from_command = |dot: &Dot| {
            dot.counter == rid.seq && u128::from(dot.actor.life.0) == rid.writer & u128::from(u64::MAX)
        };
        (!version.dots.iter().any(is_from_command)).then_some(watermark)
    }

    /// Whether the state includes a batch, or a sweep that has removed all its effects.
    pub fn covers(&self, BatchStamp { writer, stamp }: BatchStamp) -> bool {
        let is_own = |rid: RequestId| rid.writer >> 64 == u128::from(writer);
        self.watermark.is_some_and(|last| last.issued > stamp || (last.issued == stamp && is_own(last.rid)))
            || self.cells.as_ref().is_some_and(|cells| cells.seen.covers(CellDot { stamp, writer }))
    }
}

/// A batch in progress.
pub(super) struct CellUpdate<'a> {
    state: &'a mut KeyState,
    executor: &'a ExecutingReplica,
    counter: u64,
    /// The current command's timestamp.
    stamp: Hlc,
    /// The timestamp of the last edit.
    edited: Option<Hlc>,
    /// `Some` if there are edits that the state's cells do not reflect yet.
    changes: Option<CellChanges>,
    /// The key's content, with all edits.
    entry: Option<Entry>,
    /// The Unix time in milliseconds at which `entry` was derived; `None` if it must be derived again.
    derived_at_ms: Option<u64>,
    /// The watermark that expiry sets, which the first edit stores.
    swept: Hlc,
    /// Whether `entry` has its revision.
    has_revision: bool,
}

impl<'a> CellUpdate<'a> {
    pub fn new(state: &'a mut KeyState, executor: &'a ExecutingReplica) -> CellUpdate<'a> {
        CellUpdate {
            counter: executor.counter,
            stamp: state.newest().max(executor.clock).max(executor.floor),
            edited: None,
            changes: None,
            entry: None,
            derived_at_ms: None,
            swept: Hlc::default(),
            has_revision: false,
            state,
            executor,
        }
    }

    pub fn finish(mut self, replies: Vec<Vec<Reply>>) -> Updated {
        let collection_bytes = match &self.entry {
            Some(Entry { value: Value::Collection(collection), .. }) => collection.payload_bytes(),
            _ => 0,
        };
        self.flush();
        let batch = self.edited.map(|stamp| BatchStamp { writer: self.executor.writer, stamp });
        Updated { replies, batch, collection_bytes, newest: self.state.newest(), counter: self.counter }
    }

    /// Stores the expiry of an absent key, and drops its deadlines.
    pub fn purge(&mut self) {
        self.start_command();
        if self.entry.is_none() {
            self.edit().drop_deadlines();
        }
    }

    fn execute(&mut self, command: &Command) -> Reply {
        self.start_command();
        if command.uses_revision() && !mem::replace(&mut self.has_revision, true) {
            self.flush();
            self.entry.iter_mut().for_each(|entry| entry.revision = Revision(self.state.digest()));
        }
        let environment = Environment {
            next_revision: Revision(self.stamp.0),
            now_ms: self.time_ms(),
            default_ttl_ms: self.executor.default_ttl_ms,
            writer: self.executor.writer,
            value_bytes_max: self.executor.value_bytes_max,
            can_page: false,
        };
        let (reply, edits) = apply_mergeable(command, self.entry.as_ref(), &environment);
        if edits.is_empty() {
            return reply;
        }
        let mut exists = self.entry.is_some();
        edits.iter().for_each(|edit| self.record(edit, &mut exists, &environment));
        let adds_cell = edits.iter().any(|edit| matches!(edit, Edit::Put { .. } | Edit::Count { .. }));
        Edit::perform_all(edits, &mut self.entry, Revision::default(), &environment);
        if adds_cell {
            self.renew_overtaken_expiry();
        }
        // Removing the last element may uncover a type that was created concurrently.
        if self.entry.as_ref().map_or(exists, |entry| entry.is_expired(environment.now_ms)) {
            self.derived_at_ms = None;
        }
        reply
    }

    /// The current command's Unix time in milliseconds.
    fn time_ms(&self) -> u64 {
        self.stamp.time_ms(self.executor.now_ms)
    }

    /// Sets the expiry time again if the key's timestamps have passed it but the clock has not. Such a
    /// setting sweeps only the writes up to its own timestamp, and would spare the current command's.
    fn renew_overtaken_expiry(&mut self) {
        let expires_at_ms = self.entry.as_ref().and_then(|entry| entry.expires_at_ms);
        if expires_at_ms.is_some_and(|at_ms| at_ms <= self.stamp.ms()) {
            self.expire(expires_at_ms);
        }
    }

    /// Takes the next timestamp, and brings the view up to its time. The time of a batch changes only once
    /// in 65,536 timestamps.
    fn start_command(&mut self) {
        self.stamp = self.stamp.tick(self.executor.now_ms);
        let now_ms = self.time_ms();
        if self.derived_at_ms.replace(now_ms) != Some(now_ms) {
            self.flush();
            self.swept = self.state.swept_at(now_ms);
            self.entry = self.state.entry(self.swept);
            self.has_revision = false;
        }
    }

    /// Starts an edit: stores the expiry that the view has applied, and returns the pending changes.
    fn edit(&mut self) -> &mut CellChanges {
        self.state.raise_watermark_to(self.swept);
        self.edited = Some(self.stamp);
        self.has_revision = false;
        self.changes.get_or_insert_default()
    }

    /// Records one of a command's edits. `exists` follows the edits that create or delete the whole key.
    fn record(&mut self, edit: &Edit, exists: &mut bool, environment: &Environment) {
        let stamp = self.stamp;
        if matches!(edit, Edit::Put { .. } | Edit::Count { .. }) && !mem::replace(exists, true) {
            self.edit().drop_deadlines();
            if let Some(at_ms) = environment.expiry_time(Expiry::KeyspaceDefault) {
                self.expire(Some(at_ms));
            }
        }
        match edit {
            Edit::Replace { string, expires_at_ms } => {
                *exists = string.is_some();
                self.replace(string.clone(), *expires_at_ms);
            }
            Edit::Put { kind, name, content } => {
                self.edit().overwrite(*kind, name.clone(), Some((stamp, content.clone())));
            }
            Edit::Remove { kind, name } => self.edit().overwrite(*kind, name.clone(), None),
            Edit::Count { kind, name, content } => self.count(*kind, name, content, environment),
            Edit::Expire(at_ms) => self.expire(*at_ms),
            Edit::RemoveRange(_) => unreachable!("only registers are paged"),
        }
    }

    fn expire(&mut self, at_ms: Option<u64>) {
        self.edit();
        let dot = CellDot { stamp: self.stamp, writer: self.executor.writer };
        let time_ms = self.time_ms();
        let since = if time_ms < self.stamp.ms() { Hlc::from_ms(time_ms) } else { self.stamp };
        let deadline = Deadline { dot, since, at_ms };
        self.changes.get_or_insert_default().expire(self.state.cells.as_deref(), deadline);
    }

    /// Records an increment as a share if both the old and the new number allow it, and otherwise overwrites.
    /// An increment is the only edit of its command, so the view still has the old number.
    fn count(&mut self, kind: Kind, name: &Bytes, content: &Bytes, environment: &Environment) {
        let stamp = self.stamp;
        let old = self.entry.as_ref().and_then(|entry| match &entry.value {
            Value::Bytes(string) => Some(string),
            Value::Collection(collection) => collection.get(name),
            Value::Paged(_) => unreachable!("only registers are paged"),
        });
        let is_number = old.is_none_or(|old| number::parse(kind, old).is_some());
        match number::parse_exact(kind, content) {
            Some(units) if is_number => self.edit().count(kind, name.clone(), Total { stamp, units }),
            _ if kind == Kind::String => {
                let default_ms = environment.expiry_time(Expiry::KeyspaceDefault);
                self.replace(
                    Some(content.clone()),
                    self.entry.as_ref().map_or(default_ms, |it| it.expires_at_ms),
                );
            }
            _ => self.edit().overwrite(kind, name.clone(), Some((stamp, content.clone()))),
        }
    }

    /// Mints a blind put or delete, which sweeps everything else.
    fn replace(&mut self, string: Option<Bytes>, expires: Option<u64>) {
        *self.edit() = CellChanges::default();
        let dot = self.next_dot();
        let issued = self.stamp;
        // The dot makes the request ID unique, and the writer lets `covers` recognize it.
        let writer = u128::from(self.executor.writer) << 64 | u128::from(dot.actor.life.0);
        let rid = RequestId { writer, seq: dot.counter };
        self.state.raise_watermark(Stamp { issued, rid });
        let body = string.map_or(VersionBody::Tombstone, VersionBody::Value);
        self.state.add_version(
            rid,
            dot,
            Version { dots: [dot].into(), issued, expires, body, is_stub: false },
        );
    }

    /// The dot of a new version. On a key with cells its author is the writer, so that restarts do not add to
    /// the context (I-46).
    fn next_dot(&mut self) -> Dot {
        let ExecutingReplica { author, writer, .. } = *self.executor;
        if self.state.has_cells() {
            let actor = DotAuthor { node: author.node, life: InstanceId(writer) };
            return Dot {
                actor,
                counter: self.stamp.0.max(self.state.context.get(&actor).saturating_add(1)),
            };
        }
        self.counter = next_counter(self.counter, self.stamp);
        Dot { actor: author, counter: self.counter }
    }

    /// Writes the pending changes to the state's cells.
    fn flush(&mut self) {
        let Some((changes, stamp)) = self.changes.take().zip(self.edited) else { return };
        if !self.state.has_cells() && changes.adds_no_cell() {
            return;
        }
        let dot = CellDot { stamp, writer: self.executor.writer };
        let swept = self.state.swept();
        let target = CellEnvironment { dot, swept, string: self.state.string(swept).map(Bytes::as_ref) };
        let cells = changes.write(self.state.cells.as_deref().unwrap_or(&Cells::default()), target);
        self.state.cells = Some(Box::new(cells));
    }
}
