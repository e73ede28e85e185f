//! Coordinates the [replacement](crate::sled_trees::replacement) of the log database with its other users.
//!
//! Only the SSTable thread calls these functions, between its jobs. The commit thread is then the only
//! other writer.

use super::{Store, lock};
use crate::sled_trees::replacement::DatabaseCopy;
use anser_storage::store::{StoreError, TreeName};

/// Why the database was not replaced.
#[derive(Debug)]
pub(crate) enum ReplaceError {
    /// The old database stays in use, unchanged.
    Abandoned(StoreError),
    /// The store must stop. The old database and its replacement both hold all its data.
    Fatal(StoreError),
}

impl Store {
    /// Copies sealed log segments for a short time. Returns whether the copy has caught up.
    pub fn copy_some(&self, replacement: &mut DatabaseCopy) -> Result<bool, StoreError> {
        let sealed = self.segments().sealed();
        replacement.step(|tree| matches!(tree, TreeName::Log(segment) if sealed.contains(&segment)))
    }

    /// Completes a copy and puts it in place of its database. Commits wait meanwhile.
    pub fn replace(&self, mut replacement: DatabaseCopy) -> Result<(), ReplaceError> {
        let no_commits = lock(&self.committing);
        replacement.exchange().map_err(ReplaceError::Abandoned)?;
        let replaced = replacement.sync_exchange().inspect_err(|_| self.trees.disable_writes());
        let replaced = replaced.map_err(ReplaceError::Fatal)?;
        drop(no_commits);
        drop(replaced);
        self.publish_size();
        Ok(())
    }
}
