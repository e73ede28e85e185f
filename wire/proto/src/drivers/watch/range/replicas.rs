//! A watcher's positions in the journals, and whether those journals account for every replica of its reads.
//!
//! Invariant (I-83): a replica that a read could ask has its journal followed, or the range is rescanned. A
//! quorum of journals is not enough: its only replica with a write may name the key before a read can see it.

use crate::queries::watch::{Following, JournalPosition};
use alloc::vec::Vec;
use anser_model::NodeId;
use core::time::Duration;

/// The pause between the rescans for a replica that stays silent. With a patient wait, it adds up to the life
/// of a ticket.
const SILENT_RESCAN_PAUSE: Duration = Duration::from_secs(4);

/// The replicas of the last reply.
#[derive(Clone, Debug, Default)]
pub(super) struct WatchedReplicas {
    /// Each with its last known position.
    positions: Vec<(NodeId, Option<JournalPosition>)>,
    /// Whether one of them did not answer.
    has_silent: bool,
    /// The earliest time for a patient wait.
    patient_from: Duration,
    /// Whether the wait that follows the last reply is patient.
    is_patient: bool,
}

impl WatchedReplicas {
    /// The progress to send with the next wait.
    pub fn following(&self) -> Following {
        let known = self.positions.iter().filter_map(|(node, position)| Some((*node, (*position)?)));
        Following { positions: known.collect(), is_patient: self.is_patient }
    }

    /// When the next wait must end, so that a silent replica is asked again.
    pub fn asks_again_at(&self) -> Option<Duration> {
        self.has_silent.then_some(self.patient_from)
    }

    /// Adopts the positions of a reply. Returns `false` if the range must be rescanned.
    pub fn on_reply(
        &mut self,
        mut replicas: Vec<(NodeId, Option<JournalPosition>)>,
        is_rescanning: bool,
        now: Duration,
    ) -> bool {
        let known = |node: &NodeId| self.positions.iter().find(|(known, _)| known == node);
        let is_same_set = !replicas.is_empty()
            && replicas.len() == self.positions.len()
            && replicas.iter().all(|(node, _)| known(node).is_some());
        self.has_silent = replicas.iter().any(|(_, position)| position.is_none());
        for (node, position) in &mut replicas {
            *position = position.or(known(node).and_then(|(_, position)| *position));
        }
        self.positions = replicas;
        let stays_silent = self.has_silent && self.is_patient;
        if stays_silent || (is_rescanning && self.has_silent) {
            self.patient_from = now + SILENT_RESCAN_PAUSE;
        }
        self.is_patient = self.has_silent && now >= self.patient_from;
        is_same_set && !stays_silent
    }
}
