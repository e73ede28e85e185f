//! A backup repository: generations of immutable, numbered segments in a directory or an S3 bucket.
//!
//! Invariant (I-306): a segment is returned only if it has its hashes, its name and its predecessor.
//! Deliberately absent: an index or a lock, which a killed writer could leave stale.

mod age;
mod ancestry;
mod annex;
pub(crate) mod continuous;
mod defect;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod preamble;
mod progress;
pub mod retention;
pub mod search;
mod store;
#[cfg(test)]
mod tests;
mod timeline;

use crate::bulk::saved::BackupPart;
use crate::failure::Failure;
pub use age::{AgeIdentity, encrypt};
pub use ancestry::{Ancestry, RingHistory};
use anser_proto::frame::MERGED_FRAME_BYTES_MAX;
use bytes::Bytes;
pub use defect::Defect;
use object_store::path::Path;
pub use preamble::Preamble;
pub use progress::{
    GAP_MS_MIN, Gap, KeyspaceProgress, Lineage, OmittedKeyspaces, Point, PointStart, Progress,
    RepositoryScope, SavedAccess, SegmentKind, SiteChange,
};
use std::collections::BTreeMap;
use std::time::Duration;
use store::Store;
pub use timeline::{MachineTime, Timeline};

/// A segment ends with the first key or piece that takes its body to this size.
pub const SEGMENT_BYTES: usize = 16 << 20;
/// A larger object is not read. This leaves room for the largest key, and the cursors of a large cluster.
const SEGMENT_BYTES_MAX: u64 = (8 * SEGMENT_BYTES + 2 * MERGED_FRAME_BYTES_MAX) as u64;
/// The first request for a preamble asks for this many bytes.
const HEAD_BYTES: u64 = 64 << 10;
/// Most segments of a first copy that the writer and `--list` check. Each costs a request.
const CHECKED_SEGMENTS_MAX: u64 = 16;
/// The digits in the name of a generation or a segment.
const NAME_DIGITS: usize = 10;
/// A higher number names no generation or segment. It is probably a Unix time, which also has ten digits.
const NUMBER_MAX: u64 = 999_999_999;

/// One part of a repository; usually the only one.
#[derive(Clone, Debug)]
pub struct Repository {
    store: Store,
    pub part: BackupPart,
}

/// The listing of a generation.
#[derive(Clone, Debug)]
pub struct Generation {
    pub number: u64,
    /// The size of each segment, by its number.
    pub segments: BTreeMap<u64, u64>,
}

/// An intact segment.
#[derive(Debug)]
pub struct Segment {
    pub preamble: Preamble,
    /// Its path in the repository.
    pub name: String,
    body: Bytes,
}

/// Why a segment was not read.
#[derive(Debug, thiserror::Error)]
pub enum SegmentError {
    #[error("segment {name} {defect}")]
    Damaged { name: String, defect: Defect },
    /// The segment may be intact.
    #[error(transparent)]
    Unreadable(#[from] Failure),
}

impl SegmentError {
    fn new(path: &Path, defect: Defect) -> SegmentError {
        match defect {
            Defect::Version(_) => {
                Failure::usage(format!("segment {path} {defect}; use a newer anser")).into()
            }
            _ => SegmentError::Damaged { name: path.to_string(), defect },
        }
    }
}

impl From<SegmentError> for Failure {
    fn from(error: SegmentError) -> Failure {
        match error {
            SegmentError::Unreadable(failure) => failure,
            damaged => Failure::usage(damaged).and(
                "put the original back; --before reaches only the points that precede this segment, so \
                 damage to a generation's first copy leaves only the other generations",
            ),
        }
    }
}

impl Generation {
    /// The number of the newest segment; 0 if there is none.
    pub fn last(&self) -> u64 {
        self.segments.last_key_value().map_or(0, |(number, _)| *number)
    }

    /// The size of all segments.
    pub fn bytes(&self) -> u64 {
        self.segments.values().sum()
    }
}

impl Segment {
    /// The body, for a [`SegmentReader`](super::format::SegmentReader). Only an encrypted one needs an
    /// identity.
    pub async fn decrypt(&self, identities: &[AgeIdentity]) -> Result<Bytes, Failure> {
        if !self.preamble.is_encrypted {
            return Ok(self.body.clone());
        }
        let plain = age::decrypt(&self.body, identities).await;
        plain.map(Bytes::from).map_err(|failure| failure.at(format_args!("segment {}", self.name)))
    }
}

impl Repository {
    /// Opens `s3://BUCKET/PREFIX`, or an existing directory.
    pub fn open(url: &str) -> Result<Repository, Failure> {
        Ok(Repository { store: Store::open(url)?, part: BackupPart::ALL })
    }

    /// Like [`Self::open`], but creates a missing directory.
    pub fn open_or_create(url: &str) -> Result<Repository, Failure> {
        Store::create_directory(url)?;
        Repository::open(url)
    }

    /// Creates segments without a condition, so that nothing stops a second writer.
    pub fn for_single_writer(self) -> Repository {
        Repository { store: self.store.for_single_writer(), ..self }
    }

    /// Retries each failed read or listing for this long.
    pub fn retrying_for(self, limit: Duration) -> Repository {
        Repository { store: self.store.retrying_for(limit), ..self }
    }

    /// Another part of the same repository.
    pub fn with_part(&self, part: BackupPart) -> Repository {
        Repository { store: self.store.clone(), part }
    }

    /// The parts that have been written to, in order. Fails if there is none.
    pub async fn parts(&self) -> Result<Vec<Repository>, Failure> {
        let parts = self.list_parts().await?;
        if parts.is_empty() {
            return Err(no_segments());
        }
        Ok(parts.into_iter().map(|part| self.with_part(part)).collect())
    }

    /// The parts that have been written to, in order.
    pub async fn list_parts(&self) -> Result<Vec<BackupPart>, Failure> {
        let mut parts = self.store.directories(&Path::default(), parse_part).await?;
        parts.sort_by_key(|part| (part.count, part.number));
        parts.dedup();
        Ok(parts)
    }

    /// The numbers of the generations, oldest first. In a directory, a generation can be empty.
    pub async fn generations(&self) -> Result<Vec<u64>, Failure> {
        let mut numbers = self.store.directories(&self.path(&[]), parse_number).await?;
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Lists a generation's segments. Objects with other names are ignored.
    pub async fn generation(&self, number: u64) -> Result<Generation, Failure> {
        let generation = self.list(number).await?;
        let last = generation.last();
        if generation.segments.len() as u64 == last {
            return Ok(generation);
        }
        // A directory is listed in no order, so a running writer can cause an apparent gap.
        let mut generation = self.list(number).await?;
        generation.segments.retain(|segment, _| *segment <= last);
        Ok(generation)
    }

    async fn list(&self, number: u64) -> Result<Generation, Failure> {
        let segments = self.store.sizes(&self.path(&[number]), parse_number).await?;
        Ok(Generation { number, segments })
    }

    /// Reads and checks a segment's preamble and size, but not its body.
    pub async fn preamble(&self, generation: &Generation, number: u64) -> Result<Preamble, SegmentError> {
        let (path, size) = self.locate(generation, number)?;
        let damaged = |defect| SegmentError::new(&path, defect);
        let mut head = self.read(&path, size.min(HEAD_BYTES)).await?;
        let offset = Preamble::body_offset(&head).map_err(damaged)?;
        if offset > head.len() {
            head = self.read(&path, size.min(offset as u64)).await?;
        }
        let preamble = Preamble::decode(&head, size).map_err(damaged)?;
        self.check_name(&preamble, &path).map_err(damaged)?;
        Ok(preamble)
    }

    /// The preamble of a generation's newest segment. Fails if the generation has a gap, or if its first
    /// copy [is damaged](Self::check_first_copy).
    pub async fn newest_preamble(&self, generation: &Generation) -> Result<Preamble, SegmentError> {
        for number in 1..generation.last() {
            self.locate(generation, number)?;
        }
        let newest = self.preamble(generation, generation.last()).await?;
        self.check_first_copy(generation, &newest.progress).await?;
        Ok(newest)
    }

    /// Checks the preambles and sizes at the start of a generation's first round, which every point needs.
    /// A failed request ends the check without an error, since a bucket may have archived old objects.
    pub async fn check_first_copy(
        &self,
        generation: &Generation,
        progress: &Progress,
    ) -> Result<(), SegmentError> {
        let last = progress.first_round.map_or(generation.last(), |round| round.last_segment);
        for number in 1..=last.min(CHECKED_SEGMENTS_MAX) {
            match self.preamble(generation, number).await {
                Ok(_) => {}
                Err(SegmentError::Unreadable(_)) => break,
                Err(damage) => return Err(damage),
            }
        }
        Ok(())
    }

    /// Reads and checks a whole segment, and that it directly follows `previous`.
    pub async fn fetch(
        &self,
        generation: &Generation,
        number: u64,
        previous: Option<&Preamble>,
    ) -> Result<Segment, SegmentError> {
        let (path, size) = self.locate(generation, number)?;
        let damaged = |defect| SegmentError::new(&path, defect);
        let (preamble, body) = Preamble::unseal(&self.read(&path, size).await?).map_err(damaged)?;
        self.check_name(&preamble, &path).map_err(damaged)?;
        if previous.is_some_and(|previous| previous.hash != preamble.previous) {
            return Err(damaged(Defect::Unlinked));
        }
        Ok(Segment { preamble, name: path.to_string(), body })
    }

    /// Stores a [sealed](Preamble::seal) segment. Returns `false` if another writer has taken its name.
    pub async fn create(&self, preamble: &Preamble, segment: Bytes) -> Result<bool, Failure> {
        let path = self.path(&[preamble.generation, preamble.number]);
        // An earlier attempt may have succeeded, and lost its reply.
        Ok(self.store.create(&path, segment.clone()).await? || self.store.holds(&path, &segment).await?)
    }

    /// Whether a segment exists.
    pub async fn has(&self, generation: u64, number: u64) -> Result<bool, Failure> {
        self.store.has(&self.path(&[generation, number])).await
    }

    /// Fails if the server lets an object be created twice.
    pub async fn probe(&self) -> Result<(), Failure> {
        let path = self.path(&[]).join("probe");
        let content = Bytes::from_static(b"anser backup checks that this object cannot be created twice.\n");
        if self.store.create(&path, content.clone()).await? && self.store.create(&path, content).await? {
            return Err(Failure::usage(
                "the server ignores If-None-Match, so a second writer could overwrite segments; use another \
                 server, or pass --single-writer if no two writers can ever run at once",
            ));
        }
        Ok(())
    }

    /// Deletes a segment, if it exists.
    pub async fn delete(&self, generation: u64, number: u64) -> Result<(), Failure> {
        self.store.delete(&self.path(&[generation, number])).await
    }

    /// The path of this part, of a generation in it, or of a segment in that.
    fn path(&self, numbers: &[u64]) -> Path {
        let BackupPart { number, count } = self.part;
        let part = (self.part != BackupPart::ALL).then(|| format!("part-{number}-of-{count}"));
        part.into_iter().chain(numbers.iter().map(|number| format!("{number:0NAME_DIGITS$}"))).collect()
    }

    /// The path and the size of a segment.
    fn locate(&self, generation: &Generation, number: u64) -> Result<(Path, u64), SegmentError> {
        let path = self.path(&[generation.number, number]);
        match generation.segments.get(&number).copied() {
            None => Err(SegmentError::new(&path, Defect::Missing)),
            Some(0) => Err(SegmentError::new(&path, Defect::Truncated)),
            Some(size) if size > SEGMENT_BYTES_MAX => Err(SegmentError::new(&path, Defect::NoSegment)),
            Some(size) => Ok((path, size)),
        }
    }

    fn check_name(&self, preamble: &Preamble, path: &Path) -> Result<(), Defect> {
        let fits = preamble.part == self.part && self.path(&[preamble.generation, preamble.number]) == *path;
        if fits { Ok(()) } else { Err(Defect::Misplaced) }
    }

    /// The first bytes of an object.
    async fn read(&self, path: &Path, bytes: u64) -> Result<Bytes, SegmentError> {
        self.store.read(path, bytes).await?.ok_or_else(|| SegmentError::new(path, Defect::Missing))
    }
}

/// The failure for a location without segments.
pub fn no_segments() -> Failure {
    Failure::usage(
        "the repository has no segments; check its URL, or write to it with `anser backup --repository`",
    )
}

/// The part to which a top-level directory belongs.
fn parse_part(name: &str) -> Option<BackupPart> {
    match name.strip_prefix("part-") {
        Some(part) => part.replace("-of-", "/").parse::<BackupPart>().ok(),
        None => parse_number(name).map(|_| BackupPart::ALL),
    }
}

fn parse_number(name: &str) -> Option<u64> {
    if name.len() != NAME_DIGITS || !name.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    name.parse::<u64>().ok().filter(|number| (1..=NUMBER_MAX).contains(number))
}
