//! Refuses to start the migration to volumes on a disk that has no room for it.
//!
//! The table database frees no space before it is deleted, so the disk must hold a second copy of the tables
//! beyond the reserve. A migration that has begun is never refused, since there is no way back.
//!
//! Invariant: the check changes no file. It therefore takes the size of the database's file for that of its
//! tables. Not the sizes in the manifest, since sled writes to a database when it opens it.

use crate::config::DiskConfig;
use crate::directory::{OpenError, STORE};
use crate::space::Space;
use crate::table_database::TableDatabase;
use crate::table_store::VOLUMES;
use crate::volumes::space_for;
use std::io;
use std::path::Path;

/// Fails if the migration of the data directory `dir` has yet to start, and lacks disk space.
pub(crate) fn check_space(dir: &Path, config: &DiskConfig) -> Result<(), OpenError> {
    let io = |error: io::Error| OpenError::io(dir, &error);
    let store = dir.join(STORE);
    if store.join(VOLUMES).try_exists().map_err(io)? || !TableDatabase::exists(&store).map_err(io)? {
        return Ok(());
    }
    let file_bytes = TableDatabase::file(&store).metadata().map_err(io)?.len();
    let needed_bytes = config.reserve_bytes.saturating_add(space_for(file_bytes));
    let free_bytes = Space::of(dir).map_err(io)?.free_bytes;
    if free_bytes >= needed_bytes {
        return Ok(());
    }
    Err(OpenError::NoSpaceToMigrate {
        dir: dir.to_path_buf(),
        needed_mib: needed_bytes.div_ceil(1 << 20),
        free_mib: free_bytes >> 20,
    })
}
