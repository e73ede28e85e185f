//! Finds the keys that a connection's commands may write, and orders those writes among the abandoned ones.
//!
//! Invariant (I-334): a command waits for abandoned writes before it takes any lock or admission, since those
//! writes may need the same.

use super::Session;
use super::dramatiq::enqueued_keys;
use super::removals::Sequel;
use crate::store::{
    Abandonment, GiveWaySignal, KeyClaim, Persistence, StoreError, WriteKind, WriteSet, WriteTarget,
};
use anser_model::Key;
use anser_model::ring::Permission;
use anser_model::state::register::hands_over_data;
use anser_model::types::operation::{Command, Reply};
use anser_resp::{Action, Compound, KeyspaceAction, ScriptAction};
use futures_util::FutureExt;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

impl Session {
    /// Adds the targets that an action may write, if it runs with the `SELECT` index `database`.
    pub(crate) fn collect_writes(&self, database: u32, action: &Action, writes: &mut WriteSet) {
        let Ok(keyspace) = self.store().keyspace(database) else { return };
        let mut add = |key: &Key, kind| writes.add(WriteTarget::Key(keyspace.id, key.clone()), kind);
        match action {
            Action::Key { key, command, .. } if !command.is_read() => {
                add(key, WriteKind::of(command));
                writes.payload_bytes += command.payload_bytes();
            }
            Action::Keys { parts, .. } => {
                written_keys(parts).for_each(|(key, kind)| add(key, kind));
                writes.payload_bytes +=
                    parts.iter().map(|(_, command)| command.payload_bytes()).sum::<usize>();
            }
            Action::StreamRead(read) => written_keys(&read.parts).for_each(|(key, kind)| add(key, kind)),
            Action::Pop(pop) => pop.keys.iter().for_each(|key| add(key, WriteKind::of(&pop.command))),
            Action::Compound { compound, .. } => match (compound.keys().as_slice(), compound.list_ends()) {
                ([source, destination], Some([from, to])) => {
                    add(source, WriteKind::ListPop(from));
                    add(destination, WriteKind::ListPush(to));
                }
                (keys, _) => keys.iter().for_each(|key| add(key, WriteKind::Other)),
            },
            Action::Script(ScriptAction::Eval { keys, arguments, is_read_only: false, .. }) => {
                let declared = keys.iter().filter_map(|name| Key::new(name.clone()).ok());
                for key in declared.chain(enqueued_keys(keys, arguments)) {
                    add(&key, WriteKind::Other);
                }
                writes.payload_bytes += arguments.iter().map(|argument| argument.len()).sum::<usize>();
                writes.is_open |= keyspace.is_linearizable;
            }
            Action::Keyspace(KeyspaceAction::Flush) if self.store().config().flush => {
                writes.add(WriteTarget::Keyspace(keyspace.id), WriteKind::Other);
            }
            Action::Keyspace(KeyspaceAction::FlushAll) if self.store().config().flush => {
                for keyspace in self.store().keyspaces().unwrap_or_default() {
                    writes.add(WriteTarget::Keyspace(keyspace.id), WriteKind::Other);
                }
            }
            Action::Key { .. }
            | Action::Script(_)
            | Action::Keyspace(_)
            | Action::Reply(_)
            | Action::Transaction(_)
            | Action::Publish(_)
            | Action::Connection(_) => {}
        }
    }

    /// Makes later writes wait for those of this connection, whose client may have left.
    pub(crate) fn abandon(&self, mut writes: WriteSet) {
        let store = self.store();
        let Ok(caller) = self.caller() else { return };
        // A client must not hold up the writers of a keyspace in which its own writes would be refused.
        for keyspace in store.keyspaces().unwrap_or_default() {
            if !store.permission(&caller, &keyspace.name).is_ok_and(|granted| granted >= Permission::Write) {
                writes.remove_keyspace(keyspace.id);
            }
        }
        if !writes.is_empty() {
            self.abandonment.replace(Some(store.abandon_with_signal(&writes, self.give_way.clone())));
        }
    }

    /// Records that the running barrier is a block that is too large for a transaction. The stored values may
    /// be the reason, which its commands do not show.
    pub(crate) fn note_oversized_block(&self) {
        self.barrier_writes.borrow_mut().is_oversized = true;
        if let Some(abandonment) = &*self.abandonment.borrow() {
            abandonment.mark_large();
        }
    }

    /// Whether the client has left, and another client's write has waited for long. A large barrier must then
    /// end, unless it has destroyed data or holds a job.
    pub(crate) fn must_give_way(&self) -> bool {
        self.give_way.is_raised() && !self.ignores_departure()
    }

    /// The signal for [`Session::must_give_way`], if the running barrier is large.
    pub(crate) fn give_way_signal(&self) -> Option<GiveWaySignal> {
        let may_give_way = self.barrier_writes.borrow().is_large() && !self.ignores_departure();
        may_give_way.then(|| self.give_way.clone())
    }

    /// See [`Abandonment::awaited_keys`].
    pub(crate) fn awaited_keys(&self, skipped: usize) -> Vec<Key> {
        let abandonment = self.abandonment.borrow();
        abandonment.as_ref().map_or_else(Vec::new, |abandonment| abandonment.awaited_keys(skipped))
    }

    /// Records that the running barrier will not write a key any more.
    pub(crate) fn finish_writes(&self, key: &Key) {
        let Ok(keyspace) = self.keyspace() else { return };
        let target = WriteTarget::Key(keyspace.id, key.clone());
        let count = self.barrier_writes.borrow_mut().finish(&target);
        // The commands behind the barrier may write the key too.
        if let Some(abandonment) = &*self.abandonment.borrow() {
            abandonment.finish(&target, count);
        }
    }

    /// Like [`Session::drop_writes_except`], for one key.
    pub(crate) fn drop_writes_except_to(&self, key: &Key) {
        let remaining = self.keyspace().map(|keyspace| WriteSet::of_keys(keyspace.id, [key]));
        self.drop_writes_except(&remaining.unwrap_or_default());
    }

    /// Drops the commands that have not started, and records that the others will write only these keys.
    pub(crate) fn drop_writes_except(&self, remaining: &WriteSet) {
        self.has_quit.set(true);
        if let Some(abandonment) = &*self.abandonment.borrow() {
            abandonment.finish_all_except(remaining);
        }
    }

    /// Waits, until `start_by`, for the abandoned writes to the keys of the running barrier.
    pub(crate) async fn outwait_abandoned_for_barrier(&self, start_by: Instant) -> Result<(), StoreError> {
        let writes = self.barrier_writes.borrow().clone();
        self.outwait_abandoned(&writes, start_by).await.map(drop)
    }

    /// Like [`Session::outwait_abandoned_for_barrier`]. While the client is connected, it waits beyond
    /// `start_by`, for `wait_max` in all, and that time does not count against the command.
    pub(crate) async fn outwait_abandoned_patiently(
        &self,
        start_by: Instant,
        wait_max: Duration,
    ) -> Result<(), StoreError> {
        let ends_at = Instant::now() + wait_max;
        self.store().notice_departures(ends_at).await?;
        let writes = self.barrier_writes.borrow().clone();
        let own = self.abandonment_number();
        let presence = || self.presence();
        let mut waiting = pin!(self.store().outwait_abandoned(&writes, own, ends_at, presence));
        if let Some(result) = waiting.as_mut().now_or_never() {
            return result.map(drop);
        }
        self.unless_client_has_left(start_by, waiting).await?;
        if !self.ending.is_cancelled() {
            self.waits.restart();
        }
        Ok(())
    }

    /// Limits a long wait to `start_by` once the client has left, since later writes then wait behind it.
    pub(crate) async fn unless_client_has_left<T>(
        &self,
        start_by: Instant,
        wait: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let client_has_left = async {
            self.ending.cancelled().await;
            sleep_until(start_by).await;
        };
        tokio::select! {
            biased;
            () = client_has_left => Err(StoreError::WaitedTooLong),
            result = wait => result,
        }
    }

    /// Like [`Session::outwait_abandoned`], for one key.
    pub(crate) async fn outwait_abandoned_on(
        &self,
        key: &Key,
        kinds: impl IntoIterator<Item = WriteKind>,
        start_by: Instant,
    ) -> Result<Instant, StoreError> {
        let target = WriteTarget::Key(self.keyspace()?.id, key.clone());
        let mut writes = WriteSet::default();
        kinds.into_iter().for_each(|kind| writes.add(target.clone(), kind));
        self.outwait_abandoned(&writes, start_by).await
    }

    /// Waits, until `start_by`, for the abandoned writes that precede some writes. It waits longer for large
    /// ones, and then returns a later `start_by`.
    pub(crate) async fn outwait_abandoned(
        &self,
        writes: &WriteSet,
        start_by: Instant,
    ) -> Result<Instant, StoreError> {
        self.store().notice_departures(start_by).await?;
        self.outwait_noticed(writes, start_by).await
    }

    /// Like [`Session::outwait_abandoned`], for the destination of a blocking move that has its turn. It does
    /// not wait for other threads to notice departures, since that would reorder the turns.
    pub(crate) async fn outwait_abandoned_for_move(
        &self,
        compound: &Compound,
        start_by: Instant,
    ) -> Result<Instant, StoreError> {
        let mut writes = WriteSet::default();
        if let ([_, destination], Some([_, end])) = (compound.keys().as_slice(), compound.list_ends()) {
            let target = WriteTarget::Key(self.keyspace()?.id, Key::clone(destination));
            writes.add(target, WriteKind::ListPush(end));
        }
        self.outwait_noticed(&writes, start_by).await
    }

    async fn outwait_noticed(&self, writes: &WriteSet, start_by: Instant) -> Result<Instant, StoreError> {
        let own = self.abandonment_number();
        // Without its client, a long wait would delay its later commands, and the writes that follow those.
        let presence = || self.presence();
        let postponed = self.store().outwait_abandoned(writes, own, start_by, presence).await?;
        // A barrier derives its time from these waits.
        if postponed > start_by {
            self.waits.restart();
        }
        Ok(postponed)
    }

    /// Like [`Session::execute`], for commands that are no part of a barrier. With `is_awaited`, the outcome
    /// of a write in doubt is asked for while that holds.
    pub(crate) async fn execute_in_order(
        &self,
        sequel: Sequel,
        key: Key,
        commands: Vec<Command>,
        mut start_by: Instant,
        is_awaited: Option<&dyn Fn() -> bool>,
    ) -> Result<Vec<Reply>, StoreError> {
        if self.store().may_have_abandoned_writes() && !commands.iter().all(Command::is_read) {
            let kinds = commands.iter().filter(|command| !command.is_read()).map(WriteKind::of);
            // Boxed, so that it does not enlarge the future of every request.
            start_by = Box::pin(self.outwait_abandoned_on(&key, kinds, start_by)).await?;
        }
        let persistence = match is_awaited {
            // A kept reply is asked for without any limit.
            Some(is_awaited) if !hands_over_data(&commands) => Persistence::patient(start_by, is_awaited),
            _ => Persistence::after(start_by),
        };
        self.execute_sequel(sequel, key, commands, start_by, persistence).await
    }

    /// The writes of a script to keys that the running barrier has neither declared nor claimed.
    pub(crate) fn undeclared_writes<'a>(
        &self,
        written: impl Iterator<Item = &'a Key>,
    ) -> Result<WriteSet, StoreError> {
        let keyspace = self.keyspace()?.id;
        let known = self.barrier_writes.borrow();
        let is_unknown = |key: &&Key| !known.contains(&WriteTarget::Key(keyspace, Key::clone(key)));
        Ok(WriteSet::of_keys(keyspace, written.filter(is_unknown)))
    }

    /// Adds such keys to those of the running barrier, if it may write them now.
    pub(crate) fn claim_keys(&self, writes: &WriteSet) -> KeyClaim {
        let claim = self.store().claim_keys(writes, self.abandonment_number());
        if claim == KeyClaim::Granted {
            let mut known = self.barrier_writes.borrow_mut();
            writes.unfinished_targets().for_each(|target| known.add(target.clone(), WriteKind::Other));
        }
        claim
    }

    /// Whether the node would have noticed the end of the connection, and has not.
    pub(crate) fn is_known_connected(&self) -> bool {
        !self.parted.is_cancelled() && !self.ending.is_cancelled() && !self.is_end_hidden.get()
    }

    fn abandonment_number(&self) -> Option<u64> {
        self.abandonment.borrow().as_ref().map(Abandonment::number)
    }
}

fn written_keys(parts: &[(Key, Command)]) -> impl Iterator<Item = (&Key, WriteKind)> {
    parts.iter().filter(|(_, command)| !command.is_read()).map(|(key, command)| (key, WriteKind::of(command)))
}
