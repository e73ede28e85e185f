//! The quorum reads that confirm the keys which a batch uses without locking them.
//!
//! The *first pass* compares each key's content with its guess, and records its state. The *second pass*
//! checks that this state is unchanged. Source: Tu et al., "Speedy Transactions in Multicore In-Memory
//! Databases" (2013).
//!
//! Invariant (I-340): the second pass begins after the first has ended, after all calls have joined, and
//! while all other keys are locked. At that moment every key has the content that the evaluation has seen, so
//! the batch takes effect there. Not a peek as the first pass: it may see a draft that commits only later.

use super::host::{BatchHost, CallFailure};
use super::lease::Lease;
use anser_model::Key;
use anser_model::types::operation::{Command, Image, ImageDigest, Inspection, PieceCommand, Reply};
use anser_proto::consensus::limits::{REPLY_BYTES_MAX, TransactionLimit};
use anser_proto::drivers::transaction::Part;
use std::time::Duration;

/// Most inspections that run at once.
const WAVE_MAX: usize = 128;

/// A key to inspect.
pub(super) struct DueInspection {
    pub key: Key,
    /// The guess, in the first pass.
    pub guess: Option<ImageDigest>,
}

/// The result of an inspection.
pub(super) struct InspectedKey {
    pub key: Key,
    pub inspection: Inspection,
    /// The key's content, if it differs from the guess.
    pub correction: Option<Box<Image>>,
}

/// Sends the inspections of one pass.
pub(super) struct Inspector<'a, H> {
    pub host: &'a H,
    pub lease: &'a Lease,
    /// See [`PieceCommand::Inspect`].
    pub waits: bool,
    /// The time of each wave.
    pub timeout: Duration,
}

impl<H: BatchHost> Inspector<'_, H> {
    pub async fn inspect(&self, due: Vec<DueInspection>) -> Result<Vec<InspectedKey>, CallFailure<H::Error>> {
        let mut inspected = Vec::with_capacity(due.len());
        let mut corrected_bytes = 0;
        for wave in due.chunks(WAVE_MAX) {
            let parts = wave.iter().map(|due| self.part(due)).collect();
            let results = self.lease.send(self.host, parts, self.timeout).await;
            for (DueInspection { key, guess }, result) in wave.iter().zip(results) {
                let mut replies = result.map_err(|error| CallFailure::Request(error.error))?.into_iter();
                let (inspection, correction) = match (replies.next(), replies.next(), guess) {
                    (Some(Reply::Inspected(inspection)), None, None) => (inspection, None),
                    (Some(Reply::Inspected(inspection)), Some(Reply::Image(image)), Some(guess)) => {
                        (inspection, (image.digest() != *guess).then_some(image))
                    }
                    _ => return Err(CallFailure::Expired),
                };
                corrected_bytes += correction.as_ref().map_or(0, |image| image.counted_bytes());
                inspected.push(InspectedKey { key: key.clone(), inspection, correction });
            }
            if corrected_bytes > REPLY_BYTES_MAX {
                return Err(CallFailure::TooLarge(TransactionLimit::ReplyBytes));
            }
        }
        Ok(inspected)
    }

    fn part(&self, due: &DueInspection) -> Part {
        let reads = [PieceCommand::Inspect { waits: self.waits }].into_iter();
        let commands = reads.chain(due.guess.map(|_| PieceCommand::Image)).map(Command::Piece).collect();
        Part { key: due.key.clone(), commands }
    }
}
