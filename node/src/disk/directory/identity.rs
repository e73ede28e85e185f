//! Whose a folder is: a text that a person can read, with its checksum.

use super::error::OpenError;
use super::format::{FORMAT, FORMATS};
use crate::disk::durable::sync_dir;
use anser_model::{DirectoryId, NodeId};
use anser_proto::Version;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

pub(in crate::disk) const IDENTITY: &str = "identity";
/// The identity of a folder whose making is not complete.
pub(in crate::disk) const IDENTITY_NEW: &str = "identity.new";
/// What is to take the identity's place. What a crash left of it means nothing.
const IDENTITY_NEXT: &str = "identity.next";
/// First line of the identity.
const TITLE: &str = "anser data folder";

/// Whose a folder is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::disk) struct Identity {
    pub directory: DirectoryId,
    pub node: NodeId,
    pub shards: u32,
    /// It is left to builds that speak this version.
    pub left_to: Version,
}

impl Identity {
    /// The folder's format.
    pub fn format(&self) -> u32 {
        let of_version = FORMATS.iter().rfind(|(_, version)| *version == self.left_to);
        of_version.map_or(FORMAT, |(format, _)| *format)
    }

    /// The same, left to builds that speak this version; none if it is so already.
    pub fn leave_to(self, version: Version) -> Option<Identity> {
        let known = FORMATS.iter().map(|(_, known)| *known).filter(|known| *known <= version).max()?;
        (known > self.left_to).then_some(Identity { left_to: known, ..self })
    }

    /// Puts it, durably, in the place of the one that a folder has.
    pub fn replace_in(&self, dir: &Path) -> io::Result<()> {
        let next = dir.join(IDENTITY_NEXT);
        let mut file = File::create(&next)?;
        file.write_all(self.to_text().as_bytes())?;
        file.sync_all()?;
        fs::rename(next, dir.join(IDENTITY))?;
        sync_dir(dir)
    }

    /// The identity as a text that a person can read, with its checksum.
    pub fn to_text(self) -> String {
        self.to_text_in(self.format())
    }

    fn to_text_in(self, format: u32) -> String {
        let Identity { directory, node, shards, .. } = self;
        let mut text =
            format!("{TITLE}\nformat {format}\nfolder {directory}\nnode {node}\nshards {shards}\n");
        let checksum = crc32c::crc32c(text.as_bytes());
        let _ = writeln!(text, "crc32c {checksum:08x}");
        text
    }

    /// Reads an identity back.
    pub fn parse(dir: &Path, text: &str) -> Result<Identity, OpenError> {
        let field = |name: &str| {
            text.lines()
                .find_map(|line| line.strip_prefix(name))
                .map(|value| value.trim())
                .unwrap_or_default()
        };
        let known = field("format ");
        let format = FORMATS.iter().find(|(format, _)| known == format.to_string());
        if text.starts_with(TITLE) && !known.is_empty() && format.is_none() {
            return Err(OpenError::UnknownFormat { dir: dir.to_path_buf(), found: known.into() });
        }
        let read = || {
            let (directory, node) = (field("folder ").parse().ok()?, field("node ").parse().ok()?);
            let (format, left_to) = *format?;
            let identity = Identity { directory, node, shards: field("shards ").parse().ok()?, left_to };
            (identity.to_text_in(format) == text && identity.shards > 0).then_some(identity)
        };
        read().ok_or_else(|| OpenError::Damaged {
            dir: dir.to_path_buf(),
            what: "its identity is malformed".into(),
        })
    }
}
