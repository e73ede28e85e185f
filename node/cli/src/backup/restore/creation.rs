//! The local record that a restore has begun to set up a keyspace, which takes several changes of the ring.
//!
//! Invariant (I-461): the record is durable before the first of those changes, and stays until the last. A
//! repetition thus tells an unfinished keyspace from one that an operator has prepared.

use crate::bulk::saved::SavedKeyspace;
use crate::{files, output};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The intent to give a keyspace its saved definition. Its record is an empty file.
#[derive(Clone, Debug)]
pub(super) struct CreationIntent {
    /// `None` without a directory for records.
    path: Option<PathBuf>,
    /// Whether an earlier run has left the record.
    pub is_resumed: bool,
}

impl CreationIntent {
    /// The point is no part of the name, since a repetition without `--before` can choose a newer one.
    pub fn open(directory: Option<&Path>, cluster_id: &str, definition: &SavedKeyspace) -> CreationIntent {
        let identity = blake3::hash(format!("{cluster_id} {definition:?}").as_bytes());
        let path = directory.map(|directory| directory.join(format!("{}.creation", identity.to_hex())));
        CreationIntent { is_resumed: path.as_deref().is_some_and(Path::exists), path }
    }

    /// The intent to set the keyspace's quota, which lasts until its keys are written.
    pub fn of_quota(&self) -> CreationIntent {
        let path = self.path.as_ref().map(|path| path.with_extension("quota"));
        CreationIntent { is_resumed: path.as_deref().is_some_and(Path::exists), path }
    }

    /// Stores the record. A failure only causes a warning.
    pub fn store(&self) {
        if let Some(path) = &self.path
            && let Err(error) = create(path)
        {
            output::note(&format!(
                "warning: cannot record the new keyspace in {}: {error}; after an interruption, check its feed \
                 and its options; XDG_STATE_HOME selects another directory",
                path.display()
            ));
        }
    }

    pub fn remove(&self) {
        if let Some(path) = &self.path {
            let _ignored = fs::remove_file(path);
        }
    }
}

fn create(path: &Path) -> io::Result<()> {
    let directory = files::directory_of(path);
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    File::create(path)?.sync_all()?;
    File::open(directory)?.sync_all()
}
