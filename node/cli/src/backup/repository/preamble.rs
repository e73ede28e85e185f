//! The unencrypted start of a segment, from which a writer resumes and a restore selects its point.
//!
//! ```text
//! segment = MAGIC 8 | version 1 | length 4 | preamble | annex | hash 32 | body
//! ```
//!
//! The hash is the BLAKE3 of all preceding bytes. The preamble has the hashes of the body and of the previous
//! segment, so one hash covers the generation up to here. It reveals no key, value or keyspace name of an
//! encrypted repository. postcard is positional, so new content goes into the [`annex`], or needs a new
//! version. Every version keeps this frame, so that the hash tells a newer segment from a corrupt one.

use super::age::{self, AgeIdentity};
use super::ancestry::Ancestry;
use super::annex;
use super::defect::Defect;
use super::progress::{Lineage, OmittedKeyspaces, Progress, SegmentKind};
use crate::bulk::saved::BackupPart;
use crate::failure::Failure;
use anser_model::{KeyspaceId, KeyspaceName};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const MAGIC: [u8; 8] = *b"\x89ANSERSG";
const VERSION: u8 = 1;
/// The size of the signature, the version and the length.
const PREFIX_BYTES: usize = MAGIC.len() + 1 + 4;

type Hash = [u8; blake3::OUT_LEN];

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

impl OmittedKeyspaces {
    /// The record for a segment that is encrypted for these recipients.
    pub async fn seal(
        keyspaces: &[(KeyspaceId, KeyspaceName)],
        recipients: &[String],
    ) -> Result<OmittedKeyspaces, Failure> {
        if keyspaces.is_empty() {
            return Ok(OmittedKeyspaces::default());
        }
        let (ids, names): (Vec<KeyspaceId>, Vec<KeyspaceName>) = keyspaces.iter().cloned().unzip();
        let plain = postcard::to_allocvec(&names).map_err(Failure::bug)?;
        let sealed_names =
            if recipients.is_empty() { plain } else { age::encrypt(&plain, recipients).await? };
        Ok(OmittedKeyspaces { ids, sealed_names })
    }
}

impl Preamble {
    /// The names of the omitted keyspaces, in the order of their IDs.
    pub async fn omitted_names(&self, identities: &[AgeIdentity]) -> Result<Vec<KeyspaceName>, Failure> {
        let OmittedKeyspaces { ids, sealed_names } = &self.progress.omitted;
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let plain = if self.is_encrypted {
            age::decrypt(sealed_names, identities).await?
        } else {
            sealed_names.clone()
        };
        postcard::from_bytes(&plain)
            .map_err(|_| Failure::usage("the names of the omitted keyspaces are corrupt"))
    }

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
        let mut origin = Preamble::origin(self.cluster_id.clone(), self.part, self.generation + 1);
        origin.progress.lineage = Some(self.as_predecessor());
        origin.progress.parts_found = self.progress.parts_found;
        origin.progress.ancestry = self.progress.ancestry.clone();
        origin
    }

    /// The origin of the generation that follows a rollback of the cluster. An origin keeps its number.
    pub fn origin_after_rollback(&self) -> Preamble {
        let mut origin = if self.number > 0 { self.next_origin() } else { self.clone() };
        origin.progress.ancestry = Ancestry::starting_at(origin.generation);
        origin
    }

    /// The record of a generation that ends with this segment, for its successor.
    pub fn as_predecessor(&self) -> Lineage {
        Lineage {
            generation: self.generation,
            last_segment: self.number,
            last_ms: self.time_ms,
            keep_for_ms: None,
            access: self.progress.access_date(),
        }
    }

    /// A copy that is numbered and linked as the next segment.
    pub fn successor(&self) -> Preamble {
        Preamble { number: self.number + 1, previous: self.hash, ..self.clone() }
    }

    /// Sets the size and the hashes, and returns the whole segment.
    pub fn seal(&mut self, body: &[u8]) -> Bytes {
        self.body_bytes = body.len() as u64;
        self.body_hash = blake3::hash(body).into();
        let encoded =
            postcard::to_allocvec(&*self).and_then(|encoded| annex::append(&self.progress, encoded));
        let mut segment = match encoded {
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
        let (mut preamble, rest) =
            postcard::take_from_bytes::<Preamble>(encoded).map_err(|_| Defect::Corrupt)?;
        annex::apply(rest, &mut preamble.progress)?;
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
