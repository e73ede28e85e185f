//! Fetches and decrypts a generation's segments on the runtime, ahead of the thread that reads them.
//!
//! Invariant: segments are returned in order and linked by their hashes, and a second pass gets exactly the
//! segments of the first.

use super::meter::ShareMeter;
use super::plan::RestorePlan;
use crate::backup::format::{BackupHeader, BadBackup, SegmentReader};
use crate::backup::repository::search::Damage;
use crate::backup::repository::{AgeIdentity, Defect, Preamble, SEGMENT_BYTES, Segment, SegmentError};
use crate::failure::Failure;
use crate::output;
use bytes::Bytes;
use indicatif::ProgressBar;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// Most segments that are fetched ahead. Together they have about the size of one full segment.
const FETCHES_MAX: usize = 16;

pub(super) type SegmentHash = [u8; blake3::OUT_LEN];

pub(super) struct PlainSegment {
    pub preamble: Preamble,
    pub name: String,
    /// `None` if no selected keyspace needs its items.
    pub body: Option<Bytes>,
}

struct SegmentFetch {
    number: u64,
    bytes: u64,
    result: oneshot::Receiver<Result<PlainSegment, SegmentError>>,
}

/// The segments of one pass. It must be created on the runtime, and read on another thread.
pub(super) struct SegmentQueue {
    plan: Arc<RestorePlan>,
    runtime: Handle,
    unfetched: RangeInclusive<u64>,
    fetches: VecDeque<SegmentFetch>,
    previous: SegmentHash,
    /// In a second pass, the hashes of the remaining segments.
    expected: VecDeque<SegmentHash>,
    meter: Option<ShareMeter>,
}

impl SegmentQueue {
    /// All segments of the point.
    pub fn verifying(plan: Arc<RestorePlan>, bar: ProgressBar) -> SegmentQueue {
        let last = plan.last_segment();
        let bytes = plan.generation.segments.range(..=last).map(|(_, bytes)| *bytes).sum();
        let meter = Some(ShareMeter::new("verifying", bytes, bar));
        SegmentQueue { unfetched: 1..=last, meter, ..SegmentQueue::repeating(plan, Vec::new()) }
    }

    /// The first segments, which must still have these hashes.
    pub fn repeating(plan: Arc<RestorePlan>, hashes: Vec<SegmentHash>) -> SegmentQueue {
        SegmentQueue {
            plan,
            runtime: Handle::current(),
            unfetched: 1..=hashes.len() as u64,
            fetches: VecDeque::new(),
            previous: SegmentHash::default(),
            expected: hashes.into(),
            meter: None,
        }
    }

    /// Blocks until the next segment has arrived.
    pub fn next(&mut self) -> Result<Option<PlainSegment>, Failure> {
        self.fetch_ahead();
        let Some(SegmentFetch { number, bytes, result }) = self.fetches.pop_front() else { return Ok(None) };
        let fetched = result.blocking_recv().map_err(|_| Failure::bug("the fetch of a segment stopped"))?;
        let segment = fetched.map_err(|error| self.failure(number, error))?;
        let Preamble { previous, hash, .. } = segment.preamble;
        let is_replaced = self.expected.pop_front().is_some_and(|expected| expected != hash);
        if previous != self.previous || is_replaced {
            return Err(
                self.failure(number, SegmentError::Damaged { name: segment.name, defect: Defect::Unlinked })
            );
        }
        self.previous = hash;
        if let Some(meter) = &mut self.meter {
            meter.bar.inc(bytes);
            meter.add(bytes);
        }
        self.fetch_ahead();
        Ok(Some(segment))
    }

    /// Leaves any damage in the plan, so that other points can be chosen.
    fn failure(&self, number: u64, error: SegmentError) -> Failure {
        match Damage::of(self.plan.generation.number, number, error) {
            Ok(damage) => Failure::usage(&self.plan.damage.get_or_init(|| damage).description),
            Err(failure) => failure,
        }
    }

    fn fetch_ahead(&mut self) {
        while self.fetches.len() < FETCHES_MAX && !self.unfetched.is_empty() {
            let number = *self.unfetched.start();
            let bytes = self.plan.generation.segments.get(&number).copied().unwrap_or(0);
            if !has_room(self.fetches.iter().map(|fetch| fetch.bytes).sum(), bytes) {
                return;
            }
            self.unfetched.next();
            let plan = Arc::clone(&self.plan);
            let (sender, result) = oneshot::channel();
            self.runtime.spawn(async move { _ = sender.send(fetch(&plan, number).await) });
            self.fetches.push_back(SegmentFetch { number, bytes, result });
        }
    }
}

/// Whether another segment may be fetched ahead. The first one always may, since it can exceed the limit.
fn has_room(queued_bytes: u64, segment_bytes: u64) -> bool {
    queued_bytes == 0 || queued_bytes.saturating_add(segment_bytes) <= SEGMENT_BYTES as u64
}

async fn fetch(plan: &RestorePlan, number: u64) -> Result<PlainSegment, SegmentError> {
    let is_needed = |preamble: &Preamble| plan.keyspaces.values().any(|keyspace| keyspace.includes(preamble));
    let segment = match plan.repository.fetch(&plan.generation, number, None).await {
        Ok(segment) => segment,
        // An intact preamble suffices to link the neighbours of a segment whose items are not needed.
        Err(SegmentError::Damaged { name, defect }) => {
            let preamble = plan.repository.preamble(&plan.generation, number).await?;
            if is_needed(&preamble) {
                return Err(SegmentError::Damaged { name, defect });
            }
            output::note(&format!("warning: segment {name} {defect}, but this restore does not need it"));
            return Ok(PlainSegment { preamble, name, body: None });
        }
        Err(error) => return Err(error),
    };
    let body =
        if is_needed(&segment.preamble) { Some(segment.decrypt(&plan.identities).await?) } else { None };
    Ok(PlainSegment { preamble: segment.preamble, name: segment.name, body })
}

pub(super) async fn header_of(
    segment: &Segment,
    identities: &[AgeIdentity],
) -> Result<BackupHeader, Failure> {
    let body = segment.decrypt(identities).await?;
    let at = |error: BadBackup| Failure::from(error).at(format_args!("segment {}", segment.name));
    Ok(SegmentReader::open(std::io::Cursor::new(body)).map_err(at)?.header().clone())
}

#[cfg(test)]
mod tests {
    use super::{SEGMENT_BYTES, has_room};

    #[test]
    fn short_segment_does_not_admit_a_full_one() {
        let full = SEGMENT_BYTES as u64;
        assert!(has_room(0, full + 1));
        assert!(has_room(full / 2, full / 2));
        assert!(!has_room(full - 1, full));
    }
}
