//! The cursor of a change feed, and its stored form.
//!
//! ```text
//! version 1 | `StoredCursor` in postcard | XXH3 of the preceding bytes, 8 bytes
//! ```
//!
//! Its text is base64url without padding. It has no MAC, since a forged cursor misleads only its consumer.

use super::part::FeedPart;
use super::round::{FeedRound, PendingCheckpoint};
use crate::checkpoint::Checkpoint;
use crate::checkpoint::ShardId;
use crate::feed::read::FeedPosition;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use anser_model::key::KEY_BYTES_MAX;
use anser_model::ring::DcName;
use anser_model::{ClusterId, KeyspaceId, NodeId};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use core::fmt;
use core::str::FromStr;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use xxhash_rust::xxh3::xxh3_64;

const VERSION: u8 = 1;
/// Enough for 25,000 shards.
const CURSOR_BYTES_MAX: usize = 1 << 20;
/// The end of a page follows a key, and is one byte longer.
const BOUNDARY_BYTES_MAX: usize = KEY_BYTES_MAX + 1;

/// The place at which a change feed continues. It belongs to one keyspace of one cluster, and to the part
/// that was read. Store it as text, as bytes or with serde; later releases accept each form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedCursor {
    cluster: ClusterId,
    keyspace: KeyspaceId,
    pub(super) part: FeedPart,
    /// The data centre whose replicas were read; `None` for all.
    pub(super) site: Option<DcName>,
    pub(super) checkpoints: BTreeMap<ShardId, Checkpoint>,
    pub(super) round: Option<FeedRound>,
}

/// Why the cursor of a feed was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadCursor {
    /// It is not a cursor, or was altered or truncated.
    #[error("the cursor is malformed or incomplete; pass it exactly as the feed returned it")]
    Malformed,
    /// A later release has issued it.
    #[error("the cursor has version {0}, which this release does not support; upgrade the client or node")]
    UnknownVersion(u8),
    /// It belongs to another cluster or keyspace, perhaps to a dropped one of the same name.
    #[error(
        "the cursor belongs to another cluster or keyspace, or to one that was dropped; discard the \
         consumer's copy, and start without a cursor"
    )]
    OtherKeyspace,
    /// Its part does not include the requested one.
    #[error("the cursor belongs to another part; request the same part, or start without a cursor")]
    OtherPart,
}

/// Values by node and number of shards, and then by shard, so that a node's ID is not repeated.
type ByNode<T> = BTreeMap<(NodeId, u16), BTreeMap<u16, T>>;

#[derive(Serialize, Deserialize)]
struct StoredCursor {
    cluster: ClusterId,
    keyspace: KeyspaceId,
    part: FeedPart,
    site: Option<DcName>,
    checkpoints: ByNode<Checkpoint>,
    /// The fields of a [`FeedRound`].
    round: Option<(FeedPosition, ByNode<PendingCheckpoint>, u64)>,
}

impl FeedCursor {
    /// The cursor of a consumer that has read nothing.
    pub(super) fn new(cluster: ClusterId, keyspace: KeyspaceId) -> FeedCursor {
        let checkpoints = BTreeMap::new();
        FeedCursor { cluster, keyspace, part: FeedPart::WHOLE, site: None, checkpoints, round: None }
    }

    /// Whether the feed continues an unfinished round.
    pub fn is_within_round(&self) -> bool {
        self.round.is_some()
    }

    /// A cursor that reveals no key. Only a cursor within a group has one; the result repeats that group.
    #[must_use]
    pub fn without_key(&self) -> FeedCursor {
        let mut cursor = self.clone();
        if let Some(round) = &mut cursor.round {
            round.next.key.clear();
        }
        cursor
    }

    /// The checkpoints of the finished rounds, sorted.
    #[doc(hidden)]
    pub fn checkpoints(&self) -> Vec<(ShardId, Checkpoint)> {
        self.checkpoints.iter().map(|(shard, checkpoint)| (*shard, *checkpoint)).collect()
    }

    /// Whether the feed of this keyspace has issued the cursor.
    #[doc(hidden)]
    pub fn belongs_to(&self, cluster: ClusterId, keyspace: KeyspaceId) -> bool {
        self.cluster == cluster && self.keyspace == keyspace
    }

    /// The data centre whose replicas were read; `None` for all.
    #[doc(hidden)]
    pub fn site(&self) -> Option<&DcName> {
        self.site.as_ref()
    }

    /// The part for which the checkpoints hold.
    #[doc(hidden)]
    pub fn part(&self) -> FeedPart {
        self.part
    }

    /// Encodes the cursor.
    pub fn to_bytes(&self) -> Vec<u8> {
        let stored = StoredCursor {
            cluster: self.cluster,
            keyspace: self.keyspace,
            part: self.part,
            site: self.site.clone(),
            checkpoints: by_node(&self.checkpoints),
            round: self
                .round
                .as_ref()
                .map(|round| (round.next.clone(), by_node(&round.pending), round.started_ms)),
        };
        // Encoding into a vector cannot fail.
        let mut bytes = postcard::to_extend(&stored, vec![VERSION]).unwrap_or_default();
        let checksum = xxh3_64(&bytes);
        bytes.extend(checksum.to_le_bytes());
        bytes
    }

    /// Decodes the result of [`FeedCursor::to_bytes`].
    ///
    /// # Errors
    /// If the bytes were altered, or are from a later release.
    pub fn from_bytes(bytes: &[u8]) -> Result<FeedCursor, BadCursor> {
        let (checked, checksum) = bytes.split_last_chunk::<8>().ok_or(BadCursor::Malformed)?;
        if bytes.len() > CURSOR_BYTES_MAX || xxh3_64(checked) != u64::from_le_bytes(*checksum) {
            return Err(BadCursor::Malformed);
        }
        let (version, content) = checked.split_first().ok_or(BadCursor::Malformed)?;
        if *version != VERSION {
            return Err(BadCursor::UnknownVersion(*version));
        }
        let Ok((stored, [])) = postcard::take_from_bytes::<StoredCursor>(content) else {
            return Err(BadCursor::Malformed);
        };
        let StoredCursor { cluster, keyspace, part, site, checkpoints, round } = stored;
        if !part.is_valid() || round.as_ref().is_some_and(|(next, ..)| next.key.len() > BOUNDARY_BYTES_MAX) {
            return Err(BadCursor::Malformed);
        }
        let round = round.map(|(next, pending, started_ms)| FeedRound {
            next,
            pending: by_shard(pending),
            started_ms,
        });
        Ok(FeedCursor { cluster, keyspace, part, site, checkpoints: by_shard(checkpoints), round })
    }
}

fn by_node<T: Copy>(shards: &BTreeMap<ShardId, T>) -> ByNode<T> {
    let mut nodes: ByNode<T> = BTreeMap::new();
    for (shard, value) in shards {
        nodes.entry((shard.node, shard.count)).or_default().insert(shard.index, *value);
    }
    nodes
}

fn by_shard<T>(nodes: ByNode<T>) -> BTreeMap<ShardId, T> {
    let mut shards = BTreeMap::new();
    for ((node, count), values) in nodes {
        shards.extend(values.into_iter().map(|(index, value)| (ShardId { node, index, count }, value)));
    }
    shards
}

impl fmt::Display for FeedCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&URL_SAFE_NO_PAD.encode(self.to_bytes()))
    }
}

impl FromStr for FeedCursor {
    type Err = BadCursor;

    fn from_str(text: &str) -> Result<FeedCursor, BadCursor> {
        FeedCursor::from_bytes(&URL_SAFE_NO_PAD.decode(text).map_err(|_| BadCursor::Malformed)?)
    }
}

impl Serialize for FeedCursor {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for FeedCursor {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<FeedCursor, D::Error> {
        String::deserialize(deserializer)?.parse::<FeedCursor>().map_err(serde::de::Error::custom)
    }
}
