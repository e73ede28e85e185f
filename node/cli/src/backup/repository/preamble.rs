//! The unencrypted start of a segment, from which a writer resumes and a restore selects its point.
//!
//! ```text
//! segment = MAGIC 8 | version 1 | length 4 | preamble | hash 32 | body
//! ```
//!
//! The hash is the BLAKE3 of all preceding bytes. The preamble has the hashes of the body and of the previous
//! segment, so one hash covers the generation up to here. It holds no key, value or keyspace name.
//! postcard is positional, so a change to these types needs a new version. Every version keeps this frame, so
//! that the hash tells a newer segment from a corrupt one.

use crate::bulk::saved::BackupPart;
use anser_model::KeyspaceId;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const MAGIC: [u8; 8] = *b"\x89ANSERSG";
const VERSION: u8 = 1;
/// The size of the signature, the version and the length.
const PREFIX_BYTES: usize = MAGIC.len() + 1 + 4;

type Hash = [u8; blake3::OUT_LEN];

/// Why a segment cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Defect {
    #[error("is missing")]
    Missing,
    #[error("is truncated")]
    Truncated,
    #[error("is corrupt")]
    Corrupt,
    #[error("is foreign: it was not written by `anser backup --repository`")]
    NoSegment,
    #[error("is foreign: it was written under another name")]
    Misplaced,
    #[error("does not follow the previous segment, so one of the two is foreign")]
    Unlinked,
    #[error("has format version {0}, and this release reads version {VERSION}")]
    Version(u8),
}

/// The description of a segment, and the state of its generation after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preamble {
    /// The cluster's ID, in hexadecimal.
    pub cluster_id: String,
    pub part: BackupPart,
    pub generation: u64,
    /// The segment's number in its generation, from 1.
    pub number: u64,
    /// The hash of the previous segment; zeros in the first.
    pub previous: Hash,
    /// When the segment was completed, as Unix time in milliseconds. It never falls within a generation.
    pub time_ms: u64,
    pub kind: SegmentKind,
    /// Whether the first items belong to the batch that the previous segment left unfinished.
    pub continues_batch: bool,
    /// The number of batches that end in this segment.
    pub batches: u64,
    pub progress: Progress,
    pub is_encrypted: bool,
    /// The size and the hash of the body as it is stored.
    pub body_bytes: u64,
    pub body_hash: Hash,
    /// The segment's hash, which follows the preamble.
    #[serde(skip)]
    pub hash: Hash,
}

/// The origin of a segment's items, and the kind of the point that they lead to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SegmentKind {
    /// The feeds. The items apply to all later points.
    Round,
    /// A snapshot. The items apply only to the exact point that names the segment, if there is one.
    Exact,
}

/// How far a generation has been written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The keyspaces, in the order of the body's header.
    pub keyspaces: Vec<KeyspaceProgress>,
    /// The start of the unfinished round, if there is one.
    pub open_round: Option<PointStart>,
    pub first_round: Option<Point>,
    pub newest_round: Option<Point>,
    pub first_exact: Option<Point>,
    pub newest_exact: Option<Point>,
    /// Since when the generation has a point of each kind that it can have, and so replaces the older ones.
    pub complete_ms: Option<u64>,
    /// The cost of reading the segments of the first round, and the later ones, in bytes.
    pub first_weight: u64,
    pub later_weight: u64,
    /// The newest segment whose writer could read the access rules.
    pub access: Option<SavedAccess>,
}

/// A segment that has the cluster's access rules, and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedAccess {
    pub segment: u64,
    pub time_ms: u64,
}

/// How far a keyspace's feed has been read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyspaceProgress {
    pub id: KeyspaceId,
    /// The cursor after the last complete batch, rounded down so that it holds no key.
    pub cursor: Option<String>,
    /// Whether the unfinished round has passed the keyspace.
    pub is_read: bool,
    /// The start of the first round that has ended without it, until it catches up. Segment 0 means that
    /// an earlier generation has its newest round; the time is then at most the end of that round.
    pub behind_since: Option<PointStart>,
    /// Its newest points. They are older than the generation's while it is behind.
    pub round: Option<Point>,
    pub exact: Option<Point>,
}

/// The start of a point that is being written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointStart {
    pub segment: u64,
    pub time_ms: u64,
}

/// A state that can be restored. Its times are Unix times in milliseconds, by the writer's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The segments that were written for it. It also needs all earlier segments of rounds.
    pub first_segment: u64,
    pub last_segment: u64,
    /// It has every write that a majority held at this time, or a newer state of that key.
    pub started_ms: u64,
    /// It has no write that began after this time.
    pub ended_ms: u64,
}

impl SegmentKind {
    /// The name in reports and metrics.
    pub fn name(self) -> &'static str {
        match self {
            SegmentKind::Round => "round",
            SegmentKind::Exact => "exact",
        }
    }
}

impl KeyspaceProgress {
    /// A keyspace of which nothing has been read.
    pub fn new(id: KeyspaceId) -> KeyspaceProgress {
        KeyspaceProgress { id, cursor: None, is_read: false, behind_since: None, round: None, exact: None }
    }

    /// The time of its newest round, which may be in an earlier generation.
    pub fn saved_ms(&self) -> Option<u64> {
        let inherited = self.behind_since.filter(|start| start.segment == 0);
        self.round.map(|point| point.ended_ms).or(inherited.map(|start| start.time_ms))
    }
}

impl Progress {
    /// The keyspaces that have a point.
    pub fn saved_ids(&self) -> Vec<KeyspaceId> {
        self.keyspaces.iter().filter(|known| known.round.is_some()).map(|known| known.id).collect()
    }

    /// The end of the newest point of the keyspace that is furthest behind. One without a round counts from
    /// the start of its copy.
    pub fn covered_ms(&self, kind: SegmentKind) -> Option<u64> {
        let times_ms = self.keyspaces.iter().filter_map(|known| match (kind, known.round) {
            (SegmentKind::Round, Some(point)) => Some(point.ended_ms),
            (SegmentKind::Round, None) => known.behind_since.map(|start| start.time_ms),
            (SegmentKind::Exact, _) => known.exact.map(|point| point.ended_ms),
        });
        Some(times_ms.fold(self.newest(kind)?.ended_ms, u64::min))
    }

    /// The keyspaces of which `predecessor` got a later round while this generation was being copied.
    pub fn overtaken_by(&self, predecessor: &Progress) -> Vec<KeyspaceId> {
        let mut overtaken = Vec::new();
        for known in &self.keyspaces {
            let old = predecessor.keyspaces.iter().find(|old| old.id == known.id);
            // A round that the predecessor has dated after the copy comes from a wrong clock.
            if let Some(own) = self.early_round(known)
                && let Some(other) = old.and_then(|old| self.early_round(old))
                && other.started_ms > own.started_ms
            {
                overtaken.push(known.id);
            }
        }
        overtaken
    }

    /// A keyspace's round, unless it ended after this generation became complete.
    pub fn early_round(&self, known: &KeyspaceProgress) -> Option<Point> {
        let end_ms = self.complete_ms.unwrap_or(self.newest_round?.ended_ms);
        known.round.filter(|point| point.ended_ms <= end_ms)
    }

    /// The newest point of a kind.
    pub fn newest(&self, kind: SegmentKind) -> Option<Point> {
        match kind {
            SegmentKind::Round => self.newest_round,
            SegmentKind::Exact => self.newest_exact,
        }
    }
}

impl Preamble {
    /// The state of a generation before its first segment. It is never stored.
    pub fn origin(cluster_id: String, part: BackupPart, generation: u64) -> Preamble {
        Preamble {
            cluster_id,
            part,
            generation,
            number: 0,
            previous: Hash::default(),
            time_ms: 0,
            kind: SegmentKind::Round,
            continues_batch: false,
            batches: 0,
            progress: Progress::default(),
            is_encrypted: false,
            body_bytes: 0,
            body_hash: Hash::default(),
            hash: Hash::default(),
        }
    }

    /// The origin of the next generation.
    pub fn next_origin(&self) -> Preamble {
        Preamble::origin(self.cluster_id.clone(), self.part, self.generation + 1)
    }

    /// A copy that is numbered and linked as the next segment.
    pub fn successor(&self) -> Preamble {
        Preamble { number: self.number + 1, previous: self.hash, ..self.clone() }
    }

    /// Sets the size and the hashes, and returns the whole segment.
    pub fn seal(&mut self, body: &[u8]) -> Bytes {
        self.body_bytes = body.len() as u64;
        self.body_hash = blake3::hash(body).into();
        let mut segment = match postcard::to_allocvec(&*self) {
            Ok(encoded) => frame(&encoded),
            Err(error) => unreachable!("postcard encodes every preamble into a vector: {error}"),
        };
        self.hash = segment.last_chunk().copied().unwrap_or_default();
        segment.extend_from_slice(body);
        segment.into()
    }

    /// The offset of the body in a segment that starts with `head`.
    pub(super) fn body_offset(head: &[u8]) -> Result<usize, Defect> {
        match head.strip_prefix(&MAGIC) {
            Some([_version, rest @ ..]) => {
                let length = u32::from_le_bytes(*rest.first_chunk().ok_or(Defect::Truncated)?);
                Ok((length as usize).saturating_add(PREFIX_BYTES + blake3::OUT_LEN))
            }
            _ if MAGIC.starts_with(head) => Err(Defect::Truncated),
            _ => Err(Defect::NoSegment),
        }
    }

    /// Decodes the start of a segment whose size is `segment_bytes`.
    pub(super) fn decode(head: &[u8], segment_bytes: u64) -> Result<Preamble, Defect> {
        let offset = Preamble::body_offset(head)?;
        let framed = head.get(..offset).ok_or(Defect::Truncated)?;
        let (hashed, hash): (&[u8], &Hash) = framed.split_last_chunk().ok_or(Defect::Truncated)?;
        if blake3::hash(hashed).as_bytes() != hash {
            return Err(Defect::Corrupt);
        }
        if let Some(&version) = hashed.get(MAGIC.len())
            && version != VERSION
        {
            return Err(Defect::Version(version));
        }
        let encoded = hashed.get(PREFIX_BYTES..).unwrap_or_default();
        let preamble: Preamble = postcard::from_bytes(encoded).map_err(|_| Defect::Corrupt)?;
        let body_bytes = segment_bytes.saturating_sub(offset as u64);
        if body_bytes < preamble.body_bytes {
            return Err(Defect::Truncated);
        }
        if body_bytes > preamble.body_bytes {
            return Err(Defect::Corrupt);
        }
        Ok(Preamble { hash: *hash, ..preamble })
    }

    /// Checks a whole segment, and returns its preamble and its body.
    pub(super) fn unseal(segment: &Bytes) -> Result<(Preamble, Bytes), Defect> {
        let preamble = Preamble::decode(segment, segment.len() as u64)?;
        let body = segment.slice(Preamble::body_offset(segment)?..);
        if *blake3::hash(&body).as_bytes() != preamble.body_hash {
            return Err(Defect::Corrupt);
        }
        Ok((preamble, body))
    }
}

/// Puts an encoded preamble between its prefix and its hash.
pub(super) fn frame(encoded: &[u8]) -> Vec<u8> {
    let mut framed = MAGIC.to_vec();
    framed.push(VERSION);
    framed.extend((encoded.len() as u32).to_le_bytes());
    framed.extend_from_slice(encoded);
    let hash = blake3::hash(&framed);
    framed.extend_from_slice(hash.as_bytes());
    framed
}
