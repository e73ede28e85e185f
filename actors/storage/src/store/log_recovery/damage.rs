//! The damage that recovery reports to the operator.

use crate::store::log_files::LogFile;
use core::fmt;

/// Damage to the files of the commit log. It is displayed with the file's name and its cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogDamage {
    /// Flipped bits were corrected in this file.
    FlippedBits(LogFile),
    /// Parts of this file give read errors.
    Unreadable(LogFile),
    /// This file lacks metadata that other files have.
    Incomplete(LogFile),
    /// Durable records have no intact copy.
    LostRecords {
        /// The shard that wrote them.
        shard: u32,
        /// Their number.
        records: u64,
        /// Whether all their keys are known.
        are_keys_known: bool,
    },
}

impl LogDamage {
    fn file(self) -> Option<LogFile> {
        match self {
            LogDamage::FlippedBits(file) | LogDamage::Unreadable(file) | LogDamage::Incomplete(file) => {
                Some(file)
            }
            LogDamage::LostRecords { .. } => None,
        }
    }

    /// Whether a file with log records is damaged.
    pub fn is_in_log(self) -> bool {
        self.file().is_none_or(LogFile::has_records)
    }

    /// The kind of the damaged file, as a metric label.
    pub fn kind(self) -> &'static str {
        match self.file() {
            None | Some(LogFile::Database | LogFile::Segment(_)) => "log",
            Some(LogFile::Slot(_)) => "slot",
            Some(LogFile::StartTail | LogFile::Tail(_)) => "tail",
        }
    }
}

impl fmt::Display for LogDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LogDamage::FlippedBits(file) => {
                write!(f, "store/{file} is corrupt: it has flipped bits, which are corrected at no cost")
            }
            LogDamage::Unreadable(file) => {
                write!(f, "store/{file} has unreadable parts, which count as corrupt; no known write is lost")
            }
            LogDamage::Incomplete(file) => write!(
                f,
                "store/{file} is corrupt, outdated or missing; its metadata is restored from other files at \
                 no cost"
            ),
            LogDamage::LostRecords { shard, records, are_keys_known } => {
                let cost = if *are_keys_known { "their keys" } else { "all its keys" };
                write!(
                    f,
                    "store/log/db or a file in store/segments is corrupt or missing: shard {shard} has lost \
                     {records} of its log records, and needs {cost} from other replicas"
                )
            }
        }
    }
}
