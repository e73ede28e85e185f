//! One run of a transaction's closure: the values that it has seen, and its buffered writes.
//!
//! Writes are buffered so that they share one round, and so that the reads of a closure that fails can be
//! confirmed without them.

use crate::error::{Error, Result, unexpected};
use crate::handle::HandleCore;
use crate::operations::transaction::TimedLease;
use crate::options::ReplyKeeping;
use anser_model::Key;
use anser_model::types::operation::{Command, Condition, Expiry, Reply, Value};
use anser_proto::drivers::retry::OpError;
use anser_proto::drivers::transaction::{RunEnding, TransactionDriver};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct TransactionState {
    driver: TransactionDriver<OpError>,
    lease: TimedLease,
    /// The keys that were read or written; `None` for an absent one.
    values: BTreeMap<Key, Option<Value>>,
    /// The last write of each key.
    writes: BTreeMap<Key, Command>,
}

impl TransactionState {
    pub fn new(driver: TransactionDriver<OpError>) -> TransactionState {
        TransactionState {
            driver,
            lease: TimedLease::new(),
            values: BTreeMap::new(),
            writes: BTreeMap::new(),
        }
    }

    pub fn into_driver(self) -> TransactionDriver<OpError> {
        self.driver
    }

    /// The value of a fetched key.
    pub fn value(&self, key: &Key) -> Option<&Value> {
        self.values.get(key)?.as_ref()
    }

    pub fn put(&mut self, key: Key, value: Value, expiry: Expiry) {
        self.values.insert(key.clone(), Some(value.clone()));
        self.writes.insert(key, Command::Put { value, expiry, condition: Condition::None });
    }

    pub fn delete(&mut self, key: Key) {
        self.values.insert(key.clone(), None);
        self.writes.insert(key, Command::Delete { condition: Condition::None });
    }

    /// Locks and reads those of the keys whose values are not known yet.
    pub async fn fetch(&mut self, target: &HandleCore, keys: &[Key]) -> Result<()> {
        let name = target.name()?;
        let missing: BTreeSet<&Key> = keys.iter().filter(|key| !self.values.contains_key(key)).collect();
        self.driver.stage(missing.iter().map(|&key| (key.clone(), Command::Get)).collect());
        let staged = target
            .client
            .shared
            .drive(&mut self.driver, &mut self.lease, name, target.options.timeout, ReplyKeeping::default())
            .await;
        let replies = staged.map_err(|ending| Error::of_transaction(ending, name))?;
        for (key, reply) in missing.into_iter().zip(replies) {
            let entry = match reply {
                Reply::Value(entry) => entry,
                Reply::Rejected(why) => return Err(Error::rejected(name, key, why)),
                other => return Err(unexpected(&other, false)),
            };
            self.values.insert(key.clone(), entry.map(|entry| entry.value));
        }
        Ok(())
    }

    /// Commits the reads, and the writes too if `keeps_writes`.
    pub async fn commit(&mut self, target: &HandleCore, keeps_writes: bool) -> Result<RunEnding<OpError>> {
        let name = target.name()?;
        let shared = &target.client.shared;
        if !keeps_writes {
            self.writes.clear();
        }
        // The closure's result may hold the only copy of a deleted value.
        let includes_verdict = self.writes.values().any(|write| matches!(write, Command::Delete { .. }));
        let keeping = ReplyKeeping { includes_verdict, ..target.options.keeping() };
        self.driver.commit(std::mem::take(&mut self.writes).into_iter().collect());
        match shared.drive(&mut self.driver, &mut self.lease, name, target.options.timeout, keeping).await {
            Ok(replies) => Err(unexpected(&replies, true)),
            Err(ending) => Ok(ending),
        }
    }
}
