//! The local record of how far a restore has come, which lets its repetition skip writes.
//!
//! Invariant (I-397): the record counts only acknowledged entries, and never skips a key by itself. A key
//! that it counts is compared with the cluster, and written again if it differs. So a record may be lost, or
//! be stale, and needs no sync.

use super::selection::KeySelection;
use super::source::OpenedBackup;
use crate::bulk::saved::SavedKeyspace;
use crate::definition::KeyspaceSpec;
use crate::failure::Failure;
use crate::output;
use anser_client::{Client, Level};
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The start of a record, with the version of its format.
const PREFIX: &str = "anser restore 1";
/// Most bytes of a record that are read.
const BYTES_MAX: u64 = 128;
/// The shortest time between two saves.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// Older records are deleted.
const AGE_MAX: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The content of a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    /// This many of the selected keys and pieces were acknowledged, without a gap.
    pub entries: u64,
    /// Whether those are all, and no key was refused.
    pub is_finished: bool,
}

/// The record of one restore.
pub(super) struct RestoreRecord {
    /// `None` once it cannot be stored.
    path: Option<PathBuf>,
    /// What earlier runs have done.
    pub earlier: Position,
    /// The number of the next entry.
    next: u64,
    unacknowledged: BTreeSet<u64>,
    saved_at: Instant,
}

/// Names a restore by everything that decides which entries it writes, in which order, where and how.
pub(super) async fn identity(
    client: &Client,
    sources: &[OpenedBackup],
    selection: &KeySelection,
    definitions: &[SavedKeyspace],
    level: Level,
) -> Result<String, Failure> {
    let mut lines = vec![client.cluster().await?.id, format!("{level:?} {:?}", selection.prefix())];
    for source in sources {
        lines.push(format!("{} {:?}", source.identity(), selection.target_indexes(source, definitions)));
    }
    for KeyspaceSpec { keyspace, .. } in KeyspaceSpec::all(client).await? {
        if definitions.iter().any(|definition| definition.name == keyspace.name) {
            lines.push(format!("{} {:?}", keyspace.name, keyspace.id));
        }
    }
    Ok(blake3::hash(lines.join("\n").as_bytes()).to_hex().to_string())
}

/// The directory of the records. Not `TMPDIR`, which a reboot empties and other users can write to.
pub(super) fn directory() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")))?;
    Some(state.join("anser/restores"))
}

impl Position {
    fn encode(self) -> String {
        let state = if self.is_finished { "finished" } else { "unfinished" };
        let text = format!("{PREFIX} {} {state}", self.entries);
        format!("{text} {:08x}\n", crc32c::crc32c(text.as_bytes()))
    }

    /// `None` for anything but the exact encoding of a position.
    fn decode(text: &str) -> Option<Position> {
        let mut words = text.strip_prefix(PREFIX)?.split_whitespace();
        let entries = words.next()?.parse().ok()?;
        let position = Position { entries, is_finished: words.next()? == "finished" };
        (position.encode() == text).then_some(position)
    }
}

impl RestoreRecord {
    /// Reads the record of an earlier run, if there is a readable one.
    pub fn open(directory: Option<&Path>, identity: &str) -> RestoreRecord {
        let path = directory.map(|directory| directory.join(identity));
        let read = |path: &PathBuf| {
            Position::decode(&io::read_to_string(File::open(path).ok()?.take(BYTES_MAX)).ok()?)
        };
        RestoreRecord {
            earlier: path.as_ref().and_then(read).unwrap_or_default(),
            path,
            next: 0,
            unacknowledged: BTreeSet::new(),
            saved_at: Instant::now(),
        }
    }

    /// Numbers the next entry.
    pub fn start_entry(&mut self) -> u64 {
        let number = self.next;
        self.next += 1;
        self.unacknowledged.insert(number);
        number
    }

    pub fn on_acknowledged(&mut self, number: u64) {
        self.unacknowledged.remove(&number);
        if self.saved_at.elapsed() >= SAVE_INTERVAL {
            self.save(false);
        }
    }

    /// Stores the position. A failure only causes a warning.
    pub fn save(&mut self, is_finished: bool) {
        self.saved_at = Instant::now();
        let entries = self.unacknowledged.first().copied().unwrap_or(self.next).max(self.earlier.entries);
        if let Some(path) = &self.path
            && let Err(error) = replace(path, &Position { entries, is_finished }.encode())
        {
            output::note(&format!(
                "warning: cannot record the progress in {}: {error}; a repetition would write every key again; \
                 XDG_STATE_HOME selects another directory",
                path.display()
            ));
            self.path = None;
        }
    }

    /// Removes this record, and those that were abandoned long ago.
    pub fn remove(self) {
        let Some(path) = self.path else { return };
        let _ignored = fs::remove_file(&path);
        for entry in fs::read_dir(crate::files::directory_of(&path)).into_iter().flatten().flatten() {
            let modified = entry.metadata().and_then(|metadata| metadata.modified());
            if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > AGE_MAX)) {
                let _ignored = fs::remove_file(entry.path());
            }
        }
    }
}

/// The entry point of `tests/fuzz`: reads `input` as a record.
///
/// # Panics
/// If anything but the exact encoding of a position is accepted.
#[cfg(feature = "fuzzing")]
pub fn read_restore_record(input: &[u8]) {
    if let Some(position) = std::str::from_utf8(input).ok().and_then(Position::decode) {
        assert_eq!(position.encode().as_bytes(), input);
    }
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let directory = crate::files::directory_of(path);
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    file.write_all(text.as_bytes())?;
    file.persist(path)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_has_its_golden_bytes_and_no_changed_one_is_read() {
        let position = Position { entries: 1200, is_finished: false };
        let golden = "anser restore 1 1200 unfinished 840cd0e4\n";
        assert_eq!(position.encode(), golden);
        assert_eq!(Position::decode(golden), Some(position));
        for index in 0..golden.len() {
            assert_eq!(Position::decode(&golden[..index]), None);
            for byte in (0..128).filter(|byte| *byte != golden.as_bytes()[index]) {
                let mut changed = golden.as_bytes().to_vec();
                changed[index] = byte;
                assert_eq!(Position::decode(&String::from_utf8(changed).unwrap()), None);
            }
        }
    }

    #[test]
    fn record_ends_at_the_first_unacknowledged_entry_and_never_goes_back() {
        let directory = tempfile::tempdir().unwrap();
        let open = || RestoreRecord::open(Some(directory.path()), "name");
        let mut record = open();
        for _ in 0..5 {
            let number = record.start_entry();
            if number != 3 {
                record.on_acknowledged(number);
            }
        }
        record.save(false);
        open().save(false);
        assert_eq!(open().earlier, Position { entries: 3, is_finished: false });
        open().remove();
        assert_eq!(open().earlier, Position::default());
    }

    #[test]
    fn record_that_cannot_be_stored_is_given_up() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut record = RestoreRecord::open(Some(file.path()), "name");
        record.save(false);
        assert_eq!(record.path, None);
    }
}
