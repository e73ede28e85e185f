//! Joins the keys of a scan with those of a base, and encodes only their difference.
//!
//! Invariant (I-90): a key is copied only if all its saved content is equal. The order of the keys therefore
//! affects the size of the file, but never its contents. Timestamps take no part, since hints and repairs
//! deliver old ones late, and tombstone GC erases those of deletes.

use crate::backup::format::{BackupBatches, BackupEncoder, Chain};
use crate::bulk::saved::SavedKey;
use crate::failure::Failure;
use anser_client::{Key, KeyspaceName};
use std::fs::File;
use std::path::{Path, PathBuf};

/// A base that is being read beside a scan.
pub(crate) struct BaseDiff {
    path: PathBuf,
    base: BackupBatches,
    keyspaces: Vec<KeyspaceName>,
    /// The index in the base of the keyspace that is being scanned.
    keyspace: Option<usize>,
}

impl BaseDiff {
    pub fn start(path: &Path, base: Chain<File>) -> BaseDiff {
        let keyspaces = base.header().keyspaces.iter().map(|keyspace| keyspace.name.clone()).collect();
        BaseDiff { path: path.to_owned(), base: BackupBatches::start(base), keyspaces, keyspace: None }
    }

    /// The place of a keyspace in the base. Keyspaces must be scanned in this order.
    pub fn index_of(&self, name: &KeyspaceName) -> Option<usize> {
        self.keyspaces.iter().position(|known| known == name)
    }

    /// Selects the keyspace of the following keys.
    pub fn select(&mut self, name: &KeyspaceName) {
        self.keyspace = self.index_of(name);
    }

    /// Encodes a key, and returns the next bytes of the file. The scan is ordered by `position`, then by key.
    pub async fn encode<P: Ord>(
        &mut self,
        encoder: &mut BackupEncoder,
        saved: SavedKey,
        position: impl Fn(&Key) -> P,
    ) -> Result<Vec<u8>, Failure> {
        let keyspace = match self.keyspace {
            Some(keyspace) if saved.piece.is_none() => keyspace,
            _ => return Ok(encoder.key(saved)),
        };
        let place = (keyspace, position(&saved.key), &saved.key);
        while let Some(old) = self.base.peek().await.map_err(|failure| unusable(&self.path, failure))? {
            if old.keyspace == keyspace && old.saved == saved {
                self.base.next().await?;
                return Ok(encoder.copy());
            }
            if (old.keyspace, position(&old.saved.key), &old.saved.key) > place {
                break;
            }
            self.base.next().await?;
            encoder.skip();
        }
        Ok(encoder.key(saved))
    }

    /// Checks the rest of the base.
    pub async fn finish(self) -> Result<(), Failure> {
        self.base.finish().await.map_err(|failure| unusable(&self.path, failure))?;
        Ok(())
    }
}

/// The failure for a base that cannot be used.
pub(super) fn unusable(path: &Path, failure: Failure) -> Failure {
    failure.at(format_args!("--base {}", path.display())).and("omit --base to write a full backup")
}

#[cfg(test)]
mod tests;
