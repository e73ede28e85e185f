//! Finds the keys that a connection's commands may write, and orders those writes among the abandoned ones.
//!
//! Invariant (I-334): a command waits for abandoned writes before it takes any lock or admission, since those
//! writes may need the same.

use super::Session;
use crate::store::{Abandonment, KeyClaim, StoreError, WriteSet, WriteTarget};
use anser_model::Key;
use anser_model::ring::Permission;
use anser_model::types::operation::{Command, Reply};
use anser_resp::{Action, KeyspaceAction, ScriptAction};
use futures_util::FutureExt;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

impl Session {
    /// Adds the targets that an action may write, if it runs with the `SELECT` index `database`.
    pub(crate) fn collect_writes(&self, database: u32, action: &Action, writes: &mut WriteSet) {
        let Ok(keyspace) = self.store().keyspace(database) else { return };
        let mut add = |key: &Key| _ = writes.targets.insert(WriteTarget::Key(keyspace.id, key.clone()));
        match action {
            Action::Key { key, command, .. } if !command.is_read() => {
                add(key);
                writes.payload_bytes += command.payload_bytes();
            }
            Action::Keys { parts, .. } => {
                written_keys(parts).for_each(add);
                writes.payload_bytes +=
                    parts.iter().map(|(_, command)| command.payload_bytes()).sum::<usize>();
            }
            Action::StreamRead(read) => written_keys(&read.parts).for_each(add),
            Action::Pop(pop) => pop.keys.iter().for_each(add),
            Action::Compound { compound, .. } => compound.keys().into_iter().for_each(add),
            Action::Script(ScriptAction::Eval { keys, arguments, is_read_only: false, .. }) => {
                keys.iter().filter_map(|name| Key::new(name.clone()).ok()).for_each(|key| add(&key));
                writes.payload_bytes += arguments.iter().map(|argument| argument.len()).sum::<usize>();
                writes.is_open |= keyspace.is_linearizable;
            }
            Action::Keyspace(KeyspaceAction::Flush) if self.store().config().flush => {
                writes.targets.insert(WriteTarget::Keyspace(keyspace.id));
            }
            Action::Keyspace(KeyspaceAction::FlushAll) if self.store().config().flush => {
                let all = self.store().keyspaces().unwrap_or_default();
                writes.targets.extend(all.iter().map(|keyspace| WriteTarget::Keyspace(keyspace.id)));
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
                writes.targets.retain(|target| target.keyspace() != keyspace.id);
            }
        }
        if writes.is_open || !writes.targets.is_empty() {
            self.abandonment.replace(Some(store.abandon(writes)));
        }
    }

    /// Waits, until `start_by`, for the abandoned writes to the keys of the running barrier.
    pub(crate) async fn outwait_abandoned_for_barrier(&self, start_by: Instant) -> Result<(), StoreError> {
        self.outwait_abandoned(&self.barrier_targets(), start_by).await.map(drop)
    }

    fn barrier_targets(&self) -> Vec<WriteTarget> {
        self.barrier_writes.borrow().targets.iter().cloned().collect()
    }

    /// Like [`Session::outwait_abandoned_for_barrier`]. While the client is connected, it waits beyond
    /// `start_by`, for `wait_max` in all, and that time does not count against the command.
    pub(crate) async fn outwait_abandoned_patiently(
        &self,
        start_by: Instant,
        wait_max: Duration,
    ) -> Result<(), StoreError> {
        let client_has_left = async {
            self.ending.cancelled().await;
            sleep_until(start_by).await;
        };
        let ends_at = Instant::now() + wait_max;
        self.store().notice_departures(ends_at).await?;
        let targets = self.barrier_targets();
        let own = self.abandonment_number();
        let mut waiting = pin!(self.store().outwait_abandoned(&targets, own, ends_at, || self.is_patient()));
        if let Some(result) = waiting.as_mut().now_or_never() {
            return result.map(drop);
        }
        tokio::select! {
            biased;
            () = client_has_left => return Err(StoreError::WaitedTooLong),
            result = waiting => result?,
        };
        if !self.ending.is_cancelled() {
            self.waits.restart();
        }
        Ok(())
    }

    /// Like [`Session::outwait_abandoned`], for one key.
    pub(crate) async fn outwait_abandoned_on(
        &self,
        key: &Key,
        start_by: Instant,
    ) -> Result<Instant, StoreError> {
        self.outwait_abandoned(&[WriteTarget::Key(self.keyspace()?.id, key.clone())], start_by).await
    }

    /// Waits, until `start_by`, for the abandoned writes to some targets. It waits longer for large ones, and
    /// then returns a later `start_by`.
    pub(crate) async fn outwait_abandoned(
        &self,
        targets: &[WriteTarget],
        start_by: Instant,
    ) -> Result<Instant, StoreError> {
        self.store().notice_departures(start_by).await?;
        let own = self.abandonment_number();
        let postponed = self.store().outwait_abandoned(targets, own, start_by, || self.is_patient()).await?;
        // A barrier derives its time from these waits.
        if postponed > start_by {
            self.waits.restart();
        }
        Ok(postponed)
    }

    /// Like [`Session::execute`], for commands that are no part of a barrier.
    pub(crate) async fn execute_in_order(
        &self,
        key: Key,
        commands: Vec<Command>,
        mut start_by: Instant,
    ) -> Result<Vec<Reply>, StoreError> {
        if self.store().may_have_abandoned_writes() && !commands.iter().all(Command::is_read) {
            // Boxed, so that it does not enlarge the future of every request.
            start_by = Box::pin(self.outwait_abandoned_on(&key, start_by)).await?;
        }
        self.execute(key, commands, start_by).await
    }

    /// The written keys of a script that the running barrier has neither declared nor claimed.
    pub(crate) fn undeclared_targets<'a>(
        &self,
        written: impl Iterator<Item = &'a Key>,
    ) -> Result<Vec<WriteTarget>, StoreError> {
        let keyspace = self.keyspace()?.id;
        let known = &self.barrier_writes.borrow().targets;
        let targets = written.map(|key| WriteTarget::Key(keyspace, key.clone()));
        Ok(targets.filter(|target| !known.contains(target)).collect())
    }

    /// Adds such keys to those of the running barrier, if it may write them now.
    pub(crate) fn claim_keys(&self, targets: &[WriteTarget]) -> KeyClaim {
        let claim = self.store().claim_keys(targets, self.abandonment_number());
        if claim == KeyClaim::Granted {
            self.barrier_writes.borrow_mut().targets.extend(targets.iter().cloned());
        }
        claim
    }

    /// Whether the client is known to be connected. Otherwise a long wait would delay its own later commands,
    /// and the writes that must follow those.
    fn is_patient(&self) -> bool {
        !self.parted.is_cancelled() && !self.ending.is_cancelled() && !self.is_end_hidden.get()
    }

    fn abandonment_number(&self) -> Option<u64> {
        self.abandonment.borrow().as_ref().map(Abandonment::number)
    }
}

fn written_keys(parts: &[(Key, Command)]) -> impl Iterator<Item = &Key> {
    parts.iter().filter(|(_, command)| !command.is_read()).map(|(key, _)| key)
}
