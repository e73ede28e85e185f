//! Coordinates the [replacement](crate::sled_trees::replacement) of a database with its other users.
//!
//! Only the SSTable thread calls these functions, between its jobs and while no compaction runs. Every
//! SSTable is then complete, and the commit thread is the only other writer.

use super::{Store, lock};
use crate::sled_trees::replacement::Replacement;
use crate::table_store::ReplaceError;
use anser_storage::store::{StoreError, TreeName};

impl Store {
    /// Copies SSTables or sealed log segments for a short time. Returns whether the copy has caught up.
    pub fn copy_some(&self, replacement: &mut Replacement) -> Result<bool, StoreError> {
        let sealed = self.segments().sealed();
        replacement.step(|tree| match tree {
            TreeName::Table(_) => true,
            TreeName::Log(segment) => sealed.contains(&segment),
            TreeName::Manifest | TreeName::Slots => false,
        })
    }

    /// Completes a copy and puts it in place of its database. Commits wait meanwhile.
    pub fn replace(&self, mut replacement: Replacement) -> Result<(), ReplaceError> {
        let no_commits = lock(&self.committing);
        replacement.exchange().map_err(ReplaceError::Abandoned)?;
        let replaced = replacement.sync_exchange().inspect_err(|_| self.trees.disable_writes());
        let replaced = replaced.map_err(ReplaceError::Fatal)?;
        drop(no_commits);
        // Wait for the reads in progress, so that closing the old database delays none of them.
        drop(self.live.write());
        drop(replaced);
        self.publish_size();
        Ok(())
    }
}
