//! A data directory of formats 6 to 11, whose cluster may still have members of a release before 0.6.0.
//! A node of 0.6.0 also has such a directory until it has learnt that no member is older.
//!
//! Invariant: none of its files changes before [`RetiredDirectory::convert`]. sled rewrites a database when
//! it opens it, so the slots are read from a temporary copy of the log database.

use super::config::DiskConfig;
use super::directory::{self, Directory, EMPTY_VERSION, Identity, IdentityFiles, OpenError};
use super::migration_space;
use super::probes::DiskProbes;
use super::sled_trees::errors::guarded;
use super::sled_trees::{LOG, SledConfig, SledTrees, derived_files};
use super::witness::Witness;
use anser_machine::SlotName;
use anser_model::{Member, NodeId};
use anser_proto::Version;
use anser_storage::store::cell::DurableCell;
use bytes::Bytes;
use std::fs;
use std::io;
use std::path::Path;

const LOG_TARGET: &str = "anser_node::disk::retired";

/// The temporary copy, inside the data directory. Every release ignores a leftover.
const COPY: &str = "slots.copy";

/// A locked data directory that must be converted before a node can serve from it.
#[derive(Debug)]
pub struct RetiredDirectory(Directory);

impl RetiredDirectory {
    /// Locks `dir` if it has a retired format. Any other directory, including a missing one, an empty one
    /// or one with a corrupt identity, is left to [`Disk::open`](super::Disk::open).
    pub fn find(dir: &Path, node: NodeId) -> Result<Option<RetiredDirectory>, OpenError> {
        match IdentityFiles::read(dir).identity() {
            // A second read might succeed, and the node would then serve from a retired format.
            Err(error @ OpenError::Failed { .. }) => Err(error),
            Ok(Some(identity)) if identity.required_version < Version::OLDEST && !identity.is_empty => {
                let directory = directory::open(dir, &DiskConfig::new(node, identity.shards))?;
                Ok(Some(RetiredDirectory(directory)))
            }
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// The IDs of the node and the directory.
    pub fn member(&self) -> Member {
        Member { node: self.0.identity.node, folder: self.0.identity.directory }
    }

    /// The number of shards.
    pub fn shards(&self) -> u32 {
        self.0.identity.shards
    }

    /// Fails unless the disk has space for the migration to volumes, beyond `reserve_bytes`.
    pub fn check_space(&self, reserve_bytes: u64) -> Result<(), OpenError> {
        let Directory { dir, identity, .. } = &self.0;
        let config = DiskConfig { reserve_bytes, ..DiskConfig::new(identity.node, identity.shards) };
        migration_space::check_space(dir, &config)
    }

    /// Reads the ring slot and the peers slot.
    pub fn membership_slots(&self) -> Result<[Option<Bytes>; 2], OpenError> {
        let dir = &self.0.dir;
        let copy = dir.join(COPY);
        let read = || {
            let config = SledConfig::log(&copy);
            derived_files::remove_damaged(&config.dir)?;
            config.read_ahead()?;
            let trees = SledTrees::open(config, DiskProbes::default())?;
            // Otherwise a member that has lost its ring slot would pass for an empty node.
            Witness::peek(dir)?.check_slots(&trees)?;
            let ring = DurableCell::of(SlotName::Ring, 0).read(&trees)?;
            let peers = DurableCell::of(SlotName::Peers, 0).read(&trees)?;
            Ok([ring, peers])
        };
        let slots = match self.copy_log(&copy) {
            Ok(()) => guarded(read).map_err(|error| OpenError::of(dir, &error)),
            Err(error) => Err(OpenError::io(dir, &error)),
        };
        if let Err(error) = fs::remove_dir_all(&copy) {
            tracing::warn!(target: LOG_TARGET, "cannot remove the temporary directory {}: {error}", copy.display());
        }
        slots
    }

    fn copy_log(&self, copy: &Path) -> io::Result<()> {
        if copy.try_exists()? {
            fs::remove_dir_all(copy)?;
        }
        fs::create_dir_all(copy.join(LOG))?;
        for entry in fs::read_dir(self.0.store.join(LOG))? {
            let entry = entry?;
            if entry.path().is_file() {
                fs::copy(entry.path(), copy.join(LOG).join(entry.file_name()))?;
            }
        }
        Ok(())
    }

    /// Irreversibly raises the directory to format 12, which may contain all that the retired ones do.
    /// `is_empty` states that it has no ring slot. It then gets the format of a new directory.
    pub fn convert(self, is_empty: bool) -> Result<(), OpenError> {
        let Directory { dir, identity, .. } = &self.0;
        let converted = if is_empty {
            Identity { required_version: EMPTY_VERSION, is_empty, ..*identity }
        } else {
            identity.raised_to(Version::OLDEST).unwrap_or(*identity)
        };
        converted.replace_in(dir).map_err(|error| OpenError::io(dir, &error))
    }
}
