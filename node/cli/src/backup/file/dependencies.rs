//! Finds the bases that the backups in a directory need, so that `--keep` leaves them alone.
//!
//! Every file counts, whatever its name: those of other series, and the partial files of running jobs.

use super::series::Series;
use crate::backup::format::{BackupReader, BadBackup, BaseId};
use crate::failure::Failure;
use crate::files::directory_of;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Most times that a directory is listed. A file that vanishes may be a backup that got its final name.
const LISTINGS_MAX: usize = 3;

/// The dependencies between the files of a directory.
#[derive(Default)]
pub(super) struct Dependencies {
    /// The base of each incremental backup.
    bases: BTreeMap<PathBuf, BaseId>,
    /// The last file of the series whose header cannot be read here. Any earlier file may be its base.
    last_unreadable: Option<PathBuf>,
}

impl Dependencies {
    pub fn read(series: &Series) -> Result<Dependencies, Failure> {
        let mut found = Dependencies::default();
        let members = series.files()?;
        for _ in 0..LISTINGS_MAX {
            let mut is_complete = true;
            for path in series.entries()? {
                match base_of(&path) {
                    Ok(base) => found.bases.extend(base.map(|id| (path, id))),
                    Err(BadBackup::Unreadable(error)) if error.kind() == ErrorKind::NotFound => {
                        is_complete = false;
                    }
                    Err(error) if !error.is_damage() && members.contains(&path) => {
                        found.last_unreadable = found.last_unreadable.max(Some(path));
                    }
                    Err(_) => {}
                }
            }
            if is_complete {
                break;
            }
        }
        Ok(found)
    }

    /// The candidates that can be deleted together, because no other file depends on them.
    pub fn unneeded(&self, mut candidates: BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
        candidates.retain(|path| self.last_unreadable.as_ref().is_none_or(|last| path > last));
        let mut kept: Vec<PathBuf> =
            self.bases.keys().filter(|path| !candidates.contains(*path)).cloned().collect();
        while let Some(path) = kept.pop() {
            if let Some(base) = self.bases.get(&path) {
                kept.extend(
                    candidates.extract_if(.., |other| other.ends_with(&base.name) || base.is_at(other)),
                );
            }
        }
        candidates
    }
}

/// The backups beside `path` that have it as their base, as far as they can be read.
pub(crate) fn dependents_of(path: &Path) -> Vec<PathBuf> {
    let Some(path) = fs::canonicalize(path).ok().filter(|path| path.is_file()) else { return Vec::new() };
    let others = fs::read_dir(directory_of(&path)).into_iter().flatten().flatten().map(|entry| entry.path());
    others.filter(|other| matches!(base_of(other), Ok(Some(base)) if base.is_at(&path))).collect()
}

fn base_of(path: &Path) -> Result<Option<BaseId>, BadBackup> {
    if !fs::metadata(path).map_err(BadBackup::Unreadable)?.is_file() {
        return Ok(None);
    }
    Ok(BackupReader::open(File::open(path).map_err(BadBackup::Unreadable)?)?.header().base.clone())
}
