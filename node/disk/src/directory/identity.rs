//! The `identity` file: a checksummed, human-readable record of a data directory's owner, ID, format and
//! shard count.

use super::error::OpenError;
use super::format::{FORMAT, FORMATS};
use crate::durable::sync_dir;
use anser_model::{DirectoryId, NodeId};
use anser_proto::Version;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

pub(crate) const IDENTITY: &str = "identity";
/// The identity file of a directory whose creation is incomplete.
pub(crate) const IDENTITY_NEW: &str = "identity.new";
/// Temporary file for replacing the identity. A leftover from a crash is ignored.
const IDENTITY_NEXT: &str = "identity.next";
/// First line of the file; part of the stored format.
const TITLE: &str = "anser data folder";
/// Follows the format of an empty directory, and makes it unknown to the releases before 0.6.0.
const EMPTY_SUFFIX: &str = "-empty";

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
        let raised = Identity { required_version: known, is_empty: false, ..self };
        (known > self.required_version).then_some(raised)
    }

    /// Writes and syncs the identity file at `path`.
    pub fn write_to(&self, path: &Path) -> io::Result<()> {
        let mut file = File::create(path)?;
        file.write_all(self.to_text().as_bytes())?;
        file.sync_all()
    }

    /// Atomically and durably replaces the identity file in `dir`.
    pub fn replace_in(&self, dir: &Path) -> io::Result<()> {
        let next = dir.join(IDENTITY_NEXT);
        self.write_to(&next)?;
        fs::rename(next, dir.join(IDENTITY))?;
        sync_dir(dir)
    }

    /// Encodes the identity, with its checksum.
    pub fn to_text(self) -> String {
        self.to_text_in(self.format())
    }

    fn to_text_in(self, format: u32) -> String {
        let Identity { directory, node, shards, .. } = self;
        let suffix = if self.is_empty { EMPTY_SUFFIX } else { "" };
        let mut text =
            format!("{TITLE}\nformat {format}{suffix}\nfolder {directory}\nnode {node}\nshards {shards}\n");
        let checksum = crc32c::crc32c(text.as_bytes());
        let _ = writeln!(text, "crc32c {checksum:08x}");
        text
    }

    /// Parses and verifies the text of an identity file. `dir` is used only in errors.
    pub fn parse(dir: &Path, text: &str) -> Result<Identity, OpenError> {
        let field =
            |name: &str| text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim();
        let known = field("format ");
        let is_empty = known.ends_with(EMPTY_SUFFIX);
        let number = known.trim_end_matches(EMPTY_SUFFIX);
        let format = FORMATS.iter().find(|(format, _)| number == format.to_string());
        if text.starts_with(TITLE) && !known.is_empty() && format.is_none() {
            return Err(OpenError::UnknownFormat { dir: dir.to_path_buf(), found: known.into() });
        }
        let read = || {
            let directory = field("folder ").parse().ok()?;
            let node = field("node ").parse().ok()?;
            let (format, required_version) = *format?;
            let shards = field("shards ").parse().ok()?;
            let identity = Identity { directory, node, shards, required_version, is_empty };
            (identity.to_text_in(format) == text && identity.shards > 0).then_some(identity)
        };
        read().ok_or_else(|| OpenError::Corrupt {
            dir: dir.to_path_buf(),
            reason: "the identity file is malformed".into(),
        })
    }
}
