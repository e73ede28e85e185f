//! The identity of a data directory: its checksummed text, and the choice between its two copies.
//!
//! Every format starts with the title and the format's line, so that older releases refuse it by its number.
//! Every format ends with the checksum's line, which tells a newer format from a damaged number.
//!
//! Invariant (I-205): from format 12, no fault in one copy changes the chosen identity.
//! Deliberately absent: the files.

#[cfg(test)]
mod tests;

use alloc::format;
use alloc::string::String;
use anser_model::{DirectoryId, NodeId};
use core::ops::RangeInclusive;

/// The first data format whose identity has a generation and a second copy.
pub const TWO_COPIES_FORMAT: u32 = 12;
/// First line of the text.
const TITLE: &str = "anser data folder";
/// Follows the format of an empty directory, and makes it unknown to the releases before 0.6.0.
const EMPTY_SUFFIX: &str = "-empty";
/// The start of the last line.
const CHECKSUM_FIELD: &str = "crc32c ";

/// The contents of an identity file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdentityRecord {
    /// The directory's ID.
    pub directory: DirectoryId,
    /// The owner.
    pub node: NodeId,
    /// The number of shards.
    pub shards: u32,
    /// The data format.
    pub format: u32,
    /// Whether the node has yet to enter a cluster.
    pub is_empty: bool,
    /// Rises with each change. It is 0, and has no line, as long as the second copy need not exist.
    pub generation: u64,
}

/// The result of reading one copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdentityCopy {
    /// It is intact.
    Valid(IdentityRecord),
    /// It is intact, and names this unsupported format.
    UnknownFormat(String),
    /// It fails its checksum, and names this unsupported format.
    UnverifiedFormat(String),
    /// It is damaged in any other way.
    Corrupt,
    /// The file does not exist.
    Missing,
    /// The read failed. The file may still be intact.
    Unreadable,
}

/// What the two copies say together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdentityChoice {
    /// Neither copy exists.
    Nothing,
    /// This is the directory's identity.
    Use(IdentityRecord),
    /// The directory has this unsupported format.
    UnknownFormat(String),
    /// The copies are intact, but describe different directories.
    Conflict,
    /// No copy is usable, but a retry may read one.
    Unreadable,
    /// No copy is usable.
    Lost,
}

fn with_checksum(text: &str) -> String {
    format!("{text}{CHECKSUM_FIELD}{:08x}\n", crc32c::crc32c(text.as_bytes()))
}

impl IdentityRecord {
    /// Encodes the identity, with its checksum.
    pub fn encode(&self) -> String {
        let IdentityRecord { directory, node, shards, format, is_empty, generation } = *self;
        let suffix = if is_empty { EMPTY_SUFFIX } else { "" };
        let generation = if generation > 0 { format!("generation {generation}\n") } else { String::new() };
        with_checksum(&format!(
            "{TITLE}\nformat {format}{suffix}\nfolder {directory}\nnode {node}\nshards {shards}\n{generation}"
        ))
    }

    fn is_of_same_directory(&self, other: &IdentityRecord) -> bool {
        self.directory == other.directory && self.node == other.node && self.shards == other.shards
    }
}

impl IdentityCopy {
    /// Decodes and verifies a file, for a build that supports `formats`. Never panics.
    pub fn decode(stored: &[u8], formats: RangeInclusive<u32>) -> IdentityCopy {
        let Ok(text) = core::str::from_utf8(stored) else { return IdentityCopy::Corrupt };
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let named = field("format ").unwrap_or_default().trim();
        if !text.starts_with(TITLE) || named.is_empty() {
            return IdentityCopy::Corrupt;
        }
        let number = named.trim_end_matches(EMPTY_SUFFIX).parse::<u32>().ok();
        let Some(format) = number.filter(|number| formats.contains(number)) else {
            if text.rsplit_once(CHECKSUM_FIELD).is_some_and(|(fields, _)| with_checksum(fields) == text) {
                return IdentityCopy::UnknownFormat(named.into());
            }
            return IdentityCopy::UnverifiedFormat(named.into());
        };
        let read = || {
            Some(IdentityRecord {
                directory: field("folder ")?.parse().ok()?,
                node: field("node ")?.parse().ok()?,
                shards: field("shards ")?.parse().ok()?,
                format,
                is_empty: named.ends_with(EMPTY_SUFFIX),
                generation: field("generation ").unwrap_or("0").parse().ok()?,
            })
        };
        match read() {
            Some(record) if record.shards > 0 && record.encode() == text => IdentityCopy::Valid(record),
            Some(_) | None => IdentityCopy::Corrupt,
        }
    }
}

/// Chooses between the first copy, which every format has, and the second.
pub fn choose(copies: &[IdentityCopy; 2]) -> IdentityChoice {
    use IdentityCopy::{Missing, UnknownFormat, Unreadable, UnverifiedFormat, Valid};
    match copies {
        [Missing, Missing] => IdentityChoice::Nothing,
        // A newer release has raised the format, whatever the other copy says.
        [UnknownFormat(found), _] | [_, UnknownFormat(found)] => IdentityChoice::UnknownFormat(found.clone()),
        [Valid(first), Valid(second)] if !first.is_of_same_directory(second) => IdentityChoice::Conflict,
        [Valid(first), Valid(second)] => {
            IdentityChoice::Use(if second.generation > first.generation { *second } else { *first })
        }
        [Valid(only), Missing] => IdentityChoice::Use(*only),
        // A second file shows that the format was raised, so a copy of an earlier format is outdated.
        [Valid(intact), _] | [_, Valid(intact)] if intact.format >= TWO_COPIES_FORMAT => {
            IdentityChoice::Use(*intact)
        }
        [Unreadable, _] | [_, Unreadable] => IdentityChoice::Unreadable,
        // In doubt, a refusal is safer than a quarantine.
        [UnverifiedFormat(found), _] => IdentityChoice::UnknownFormat(found.clone()),
        _ => IdentityChoice::Lost,
    }
}

/// Whether the copies may differ without damage: they are of a format with one copy, or a raise of the
/// format was interrupted.
pub fn is_unpaired(copies: &[IdentityCopy; 2]) -> bool {
    match copies {
        [IdentityCopy::Valid(first), IdentityCopy::Missing] => first.generation == 0,
        [IdentityCopy::Valid(first), IdentityCopy::Valid(second)] => {
            let second_lacks_format = first.generation == second.generation && first.format > second.format;
            let has_older_generation = first.generation < second.generation.max(1);
            second_lacks_format || (has_older_generation && first.format == second.format)
        }
        _ => false,
    }
}
