//! The [identity](anser_storage::identity) files of a data directory: reads, replaces and repairs them.
//!
//! Invariant: a new format reaches `identity` before `store/identity`, since older releases read only that.

use super::error::OpenError;
use super::format::{FORMAT, FORMATS};
use crate::durable::sync_dir;
use anser_model::{DirectoryId, NodeId};
use anser_proto::{Capability, Version};
use anser_storage::identity::{IdentityChoice, IdentityCopy, IdentityRecord, choose, is_unpaired};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::{Path, PathBuf};

const LOG_TARGET: &str = "anser_node::disk::identity";

pub(crate) const IDENTITY: &str = "identity";
/// The second copy, from format 12.
const SECOND_IDENTITY: &str = "store/identity";
/// Both copies, in the order of [`choose`].
const COPIES: [&str; 2] = [IDENTITY, SECOND_IDENTITY];
/// The identity file of a directory whose creation is incomplete.
pub(crate) const IDENTITY_NEW: &str = "identity.new";
/// Temporary file for replacing a copy, next to it. A leftover from a crash is ignored.
const IDENTITY_NEXT: &str = "identity.next";
/// No more than this is read of a file.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The contents of the identity file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub directory: DirectoryId,
    pub node: NodeId,
    pub shards: u32,
    /// The protocol version that a build must support to open the directory.
    pub required_version: Version,
    /// Whether the node has yet to enter a cluster. Release 0.5.0 must not open such a directory, since it
    /// takes format 11 as proof that no member is older. An earlier format is no alternative, since 0.4.0
    /// would write a table database beside the volumes.
    pub is_empty: bool,
    /// See [`IdentityRecord::generation`].
    pub generation: u64,
}

impl Identity {
    /// The format that corresponds to the required protocol version.
    pub fn format(&self) -> u32 {
        let of_version = FORMATS.iter().rfind(|(_, version)| *version == self.required_version);
        of_version.map_or(FORMAT, |(format, _)| *format)
    }

    /// Returns this identity raised to require `version`, or `None` if it already does.
    pub fn raised_to(self, version: Version) -> Option<Identity> {
        let known = FORMATS.iter().map(|(_, known)| *known).filter(|known| *known <= version).max()?;
        let generation = self.generation + u64::from(known.supports(Capability::DamageRecovery));
        let raised = Identity { required_version: known, is_empty: false, generation, ..self };
        (known > self.required_version).then_some(raised)
    }

    /// Writes and syncs the identity file at `path`.
    pub fn write_to(&self, path: &Path) -> io::Result<()> {
        let mut file = File::create(path)?;
        file.write_all(self.to_text().as_bytes())?;
        file.sync_all()
    }

    /// Durably replaces the identity in `dir`, each copy atomically.
    pub fn replace_in(&self, dir: &Path) -> io::Result<()> {
        if let Some(previous) = self.generation.checked_sub(1) {
            // The first copy gets the generation last, so that a crash does not look like a lost second copy.
            Identity { generation: previous, ..*self }.replace_copy(&dir.join(IDENTITY))?;
            return self.complete_raise(dir);
        }
        self.replace_copy(&dir.join(IDENTITY))
    }

    /// Writes both copies, once the first has the new format.
    fn complete_raise(&self, dir: &Path) -> io::Result<()> {
        self.replace_copy(&dir.join(SECOND_IDENTITY))?;
        self.replace_copy(&dir.join(IDENTITY))
    }

    fn replace_copy(&self, path: &Path) -> io::Result<()> {
        let next = path.with_file_name(IDENTITY_NEXT);
        self.write_to(&next)?;
        fs::rename(next, path)?;
        path.parent().map_or(Ok(()), sync_dir)
    }

    /// Encodes the identity, with its checksum.
    pub fn to_text(self) -> String {
        let Identity { directory, node, shards, is_empty, generation, .. } = self;
        IdentityRecord { directory, node, shards, format: self.format(), is_empty, generation }.encode()
    }

    fn of(record: IdentityRecord) -> Identity {
        let IdentityRecord { directory, node, shards, format, is_empty, generation } = record;
        let known = FORMATS.iter().find(|(known, _)| *known == format);
        let required_version = known.map_or(Version::NEWEST, |(_, version)| *version);
        Identity { directory, node, shards, required_version, is_empty, generation }
    }
}

/// A damaged copy of the identity.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdentityFault {
    /// Its path within the data directory.
    pub file: &'static str,
    pub description: &'static str,
}

/// Both copies of a directory's identity, as they were read.
#[derive(Debug)]
pub(crate) struct IdentityFiles {
    dir: PathBuf,
    copies: [IdentityCopy; 2],
    /// The reason why a copy is unreadable.
    error: Option<io::Error>,
}

fn read_copy(path: &Path) -> io::Result<IdentityCopy> {
    let mut stored = Vec::new();
    match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut stored)) {
        Ok(_) => Ok(IdentityCopy::decode(&stored, FORMATS[0].0..=FORMAT)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(IdentityCopy::Missing)
        }
        Err(error) => Err(error),
    }
}

impl IdentityFiles {
    /// Reads the files of a data directory. Changes nothing.
    pub fn read(dir: &Path) -> IdentityFiles {
        let mut error = None;
        let copies = COPIES.map(|file| {
            read_copy(&dir.join(file)).unwrap_or_else(|failed| {
                error = Some(failed);
                IdentityCopy::Unreadable
            })
        });
        IdentityFiles { dir: dir.to_path_buf(), copies, error }
    }

    /// The directory's identity; `None` if neither file exists.
    pub fn identity(&self) -> Result<Option<Identity>, OpenError> {
        let dir = self.dir.clone();
        match (choose(&self.copies), &self.error) {
            (IdentityChoice::Nothing, _) => Ok(None),
            (IdentityChoice::Use(record), _) => Ok(Some(Identity::of(record))),
            (IdentityChoice::UnknownFormat(found), _) => Err(OpenError::UnknownFormat { dir, found }),
            (IdentityChoice::Conflict, _) => Err(OpenError::MixedIdentities { dir }),
            (IdentityChoice::Unreadable, Some(error)) => Err(OpenError::io(&dir, error)),
            (IdentityChoice::Unreadable | IdentityChoice::Lost, _) => Err(OpenError::Corrupt {
                dir,
                reason: "the identity file is malformed, and has no intact copy".into(),
            }),
        }
    }

    /// Whether an intact copy names an unsupported format.
    pub fn proves_unknown_format(&self) -> bool {
        self.copies.iter().any(|copy| matches!(copy, IdentityCopy::UnknownFormat(_)))
    }

    /// The copy that is damaged, if the other one yields the identity.
    pub fn fault(&self) -> Option<IdentityFault> {
        let IdentityChoice::Use(chosen) = choose(&self.copies) else { return None };
        if is_unpaired(&self.copies) {
            return None;
        }
        COPIES.into_iter().zip(&self.copies).find_map(|(file, copy)| {
            let description = match copy {
                IdentityCopy::Valid(record) if *record == chosen => return None,
                IdentityCopy::Valid(_) => "outdated contents",
                IdentityCopy::Missing => "no such file",
                IdentityCopy::Unreadable => "read error",
                _ => "checksum mismatch",
            };
            Some(IdentityFault { file, description })
        })
    }

    /// Makes both copies hold the chosen identity, if its format has two, and returns it. The intact copy is
    /// not written while the other is damaged. After a failure, the next start tries again.
    pub fn repair(&self, chosen: Identity) -> Identity {
        if !chosen.required_version.supports(Capability::DamageRecovery) {
            return chosen;
        }
        let identity = Identity { generation: chosen.generation.max(1), ..chosen };
        let repaired = match self.fault() {
            Some(IdentityFault { file, description }) => {
                let path = self.dir.join(file);
                metrics::counter!("anser_damaged_files_total", "kind" => "identity").increment(1);
                tracing::warn!(
                    target: LOG_TARGET,
                    "{} is corrupt or missing ({description}); nothing is lost; rewriting it from the other copy; \
                     check the disk if this recurs",
                    path.display()
                );
                identity.replace_copy(&path)
            }
            None if is_unpaired(&self.copies) => identity.complete_raise(&self.dir),
            None => Ok(()),
        };
        if let Err(error) = repaired {
            tracing::warn!(target: LOG_TARGET, "cannot write both identity files; the next start tries again: {error}");
        }
        identity
    }
}
