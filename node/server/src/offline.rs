//! Interprets what the actors of a stopped node have stored, for `anser store salvage`.

pub use anser_coordinator::typed_content;

use crate::disk::inspect::SalvagedDirectory;
use anser_machine::SlotName;
use anser_model::PartitionId;
use anser_model::ring::Record;
use std::collections::BTreeSet;

/// What a node knew of its cluster and of its replicas.
#[derive(Debug, Default)]
pub struct SavedStatus {
    /// Its newest ring record, if that is readable.
    pub record: Option<Record>,
    /// The partitions that were waiting for a rebuild, or had a hole.
    pub incomplete: BTreeSet<PartitionId>,
}

impl SavedStatus {
    /// Decodes the readable slots of a directory.
    pub fn of(directory: &SalvagedDirectory) -> SavedStatus {
        let mut status = SavedStatus::default();
        for ((name, _), slot) in &directory.slots {
            match name {
                SlotName::Ring => status.record = anser_membership::saved_record(slot),
                SlotName::ReplicaStatus => {
                    status.incomplete.extend(anser_replica::incomplete_partitions(slot).unwrap_or_default())
                }
                _ => {}
            }
        }
        status
    }
}
