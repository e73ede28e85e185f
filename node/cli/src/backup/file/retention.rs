//! `--keep`: deletes the backups of a series that newer ones have replaced.
//!
//! Invariant: an intact backup is deleted only for one of the same cluster and part, with a later name and at
//! least a quarter as many keys, and with no further collection that has lost pages. All other backups are
//! spared, and do not count towards `--keep`.
//! A file also stays while any remaining file in its directory depends on it (I-92).
//!
//! Deliberately absent: verifying the older files, which would read the whole series after every backup.

use super::dependencies::Dependencies;
use super::series::Series;
use crate::backup::contents::BackupContents;
use crate::backup::format::{BackupReader, BadBackup, Chain};
use crate::failure::Failure;
use crate::output;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// A backup with over this many times the keys of the new one is spared: the cluster may have been emptied.
const SHRINK_FACTOR_MAX: u64 = 4;

/// How a file with an earlier name relates to the new backup.
enum Standing {
    /// The new backup can replace it.
    Replaceable,
    /// Its base is not here, so it may or may not be restorable.
    Detached,
    /// It cannot be restored.
    Damaged,
    /// It must stay, for this reason.
    Spared(String),
    /// Another job has just deleted it.
    Gone,
}

/// The files to delete, and those that are spared for a reason that the operator should know.
#[derive(Default)]
struct Plan {
    /// Newest first, so that an interruption leaves no file without its base.
    obsolete: Vec<PathBuf>,
    /// The number of files that stay only as bases.
    needed: usize,
    spared: Vec<(PathBuf, String)>,
}

/// Deletes old backups, so that `keep` remain including the one that was just `written`.
pub(crate) fn delete_old(
    series: &Series,
    written: &Path,
    contents: &BackupContents,
    keep: NonZeroUsize,
) -> Result<(), Failure> {
    let now = series.at(SystemTime::now());
    let Plan { obsolete, needed, spared } = plan(series, written, &now, contents, keep)?;
    if needed > 0 {
        output::note(&format!("keeping {needed} older files on which other backups may depend"));
    }
    for (path, reason) in spared {
        output::note(&format!(
            "warning: --keep spares {}: {reason}; move or delete it yourself once you do not need it",
            path.display()
        ));
    }
    for path in obsolete {
        match fs::remove_file(&path) {
            Ok(()) => output::note(&format!("deleted {}", path.display())),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(Failure::usage(format!("cannot delete {}: {error}", path.display()))),
        }
    }
    Ok(())
}

/// `now` is the path of a backup that would start now.
fn plan(
    series: &Series,
    written: &Path,
    now: &Path,
    contents: &BackupContents,
    keep: NonZeroUsize,
) -> Result<Plan, Failure> {
    let mut plan = Plan::default();
    let mut damaged = Vec::new();
    let mut replaceable = Vec::new();
    let mut detached = Vec::new();
    for path in series.files()? {
        // Names from `written` to `now` belong to this job, and to those that started while it ran.
        if path.as_path() < written {
            match standing(&path, contents) {
                Standing::Replaceable => replaceable.push(path),
                Standing::Detached => detached.push(path),
                Standing::Damaged => damaged.push(path),
                Standing::Spared(reason) => plan.spared.push((path, reason)),
                Standing::Gone => {}
            }
        } else if path.as_path() > now.max(written) {
            plan.spared.push((path, "it is dated in the future, so a clock is or was wrong".to_owned()));
        }
    }
    // A detached file ages like any other. Neither it nor a damaged one takes the place of an intact one.
    let by_age: BTreeSet<&PathBuf> = replaceable.iter().chain(&detached).collect();
    let aged = by_age.into_iter().rev().skip(keep.get() - 1).filter(|path| detached.contains(path));
    let surplus = (damaged.len() + replaceable.len()).saturating_sub(keep.get() - 1);
    let replaced = damaged.iter().chain(&replaceable).take(surplus);
    let candidates: BTreeSet<PathBuf> = replaced.chain(aged).cloned().collect();
    plan.obsolete.extend(Dependencies::read(series)?.unneeded(candidates.clone()).into_iter().rev());
    plan.needed = candidates.len() - plan.obsolete.len();
    Ok(plan)
}

fn standing(path: &Path, new: &BackupContents) -> Standing {
    match compare(path, new) {
        Ok(standing) => standing,
        Err(BadBackup::Unreadable(error)) if error.kind() == ErrorKind::NotFound => Standing::Gone,
        Err(error) if error.is_missing_base() => Standing::Detached,
        Err(error) if error.is_damage() => Standing::Damaged,
        Err(error) => Standing::Spared(error.to_string()),
    }
}

fn compare(path: &Path, new: &BackupContents) -> Result<Standing, BadBackup> {
    let open = || File::open(path).map_err(BadBackup::Unreadable);
    let reader = BackupReader::open(open()?)?;
    if let Some(difference) = reader.header().origin_difference(&new.header) {
        return Ok(Standing::Spared(difference));
    }
    let (keys, lost) = reader.skim()?;
    let new_lost = &new.summary.lost;
    if new_lost.count > lost.count || new_lost.named.iter().any(|name| !lost.named.contains(name)) {
        return Ok(Standing::Spared("it may hold a collection that has since lost pages".to_owned()));
    }
    let new_keys = new.summary.keys;
    if keys > new_keys.saturating_mul(SHRINK_FACTOR_MAX) {
        return Ok(Standing::Spared(format!("it has {keys} keys, and the new backup only {new_keys}")));
    }
    Chain::open(open()?, path, &new.bases)?;
    Ok(Standing::Replaceable)
}

#[cfg(test)]
mod tests;
