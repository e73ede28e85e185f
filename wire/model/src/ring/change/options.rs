//! The options of each keyspace in the ring record, and their changes.

use super::ChangeError;
use crate::id::KeyspaceId;
use crate::key::KeyspaceName;
use crate::ring::options::{KeyspaceOption, KeyspaceOptions, SetOrder};
use crate::ring::record::Record;
use alloc::format;

impl Record {
    /// How a plain `SET` is ordered in a keyspace. The default for an unknown keyspace.
    pub fn set_order(&self, keyspace: KeyspaceId) -> SetOrder {
        let timestamp = KeyspaceOption::SetOrder(SetOrder::Timestamp);
        match self.options.get(&keyspace) {
            Some(options) if options.as_slice().contains(&timestamp) => SetOrder::Timestamp,
            _ => SetOrder::Executor,
        }
    }

    /// The quota of a keyspace on each node, if it has one.
    pub fn quota_bytes(&self, keyspace: KeyspaceId) -> Option<u64> {
        self.options.get(&keyspace)?.quota_bytes()
    }

    /// The options of a keyspace. An unknown keyspace has none.
    pub fn options_of(&self, keyspace: KeyspaceId) -> KeyspaceOptions {
        self.options.get(&keyspace).cloned().unwrap_or_default()
    }

    /// Checks that a keyspace of this mode, which need not exist yet, may have these options.
    pub fn check_keyspace_options(
        name: &KeyspaceName,
        is_linearizable: bool,
        options: &[KeyspaceOption],
    ) -> Result<(), ChangeError> {
        for option in options {
            if let Some(reason) = option.refusal(is_linearizable) {
                let setting = format!("{} = {}", option.name(), option.value());
                return Err(ChangeError::Other(format!("keyspace {name} cannot have `{setting}`: {reason}")));
            }
        }
        Ok(())
    }

    pub(super) fn change_options(
        &mut self,
        name: &KeyspaceName,
        options: &[KeyspaceOption],
    ) -> Result<(), ChangeError> {
        let id = self.keyspace(name).ok_or_else(|| ChangeError::UnknownKeyspace(name.clone()))?.id;
        Record::check_keyspace_options(name, self.is_linearizable(id), options)?;
        self.options.entry(id).or_default().extend(options.iter().copied());
        Ok(())
    }

    /// Discards empty lists, and those of dropped keyspaces.
    pub(super) fn reconcile_options(&mut self) {
        let keyspaces = &self.keyspaces;
        let exists = |id: KeyspaceId| keyspaces.iter().any(|keyspace| keyspace.id == id);
        self.options.retain(|id, options| !options.is_empty() && exists(*id));
    }

    /// Checks that every list has entries, and a keyspace that may have them.
    pub(in crate::ring) fn check_options(&self) -> Result<(), &'static str> {
        for (id, options) in &self.options {
            if options.is_empty() || self.keyspace_by_id(*id).is_none() {
                return Err("has a list of options that is empty or has no keyspace");
            }
            if options.as_slice().iter().any(|option| option.refusal(self.is_linearizable(*id)).is_some()) {
                return Err("has an option that its keyspace cannot have");
            }
        }
        Ok(())
    }
}
