//! The state of one key on one replica: its live versions, its causal context, and the IDs of superseded
//! requests.
//!
//! A *version* is the value or tombstone of one write. Its *dot* names the replica that created it, and that
//! replica's counter. A version is *live* until a write *supersedes* it, and several live versions are
//! *siblings*. The *context* covers the dots of the live versions and of the superseded ones.
//!
//! A put changes states in two steps:
//!
//! 1. One replica *mints* the version: it removes the versions that the client has seen, and adds the new one
//!    with a new dot ([`KeyState::mint`]).
//! 2. The other replicas receive the whole state, and merge it into their own ([`KeyState::merge`]). Read
//!    repair, hinted handoff and anti-entropy use the same merge.
//!
//! A *blind* write has no context. It usually supersedes by timestamp instead, through the *watermark*.
//!
//! Source: Preguiça et al., "Dotted Version Vectors" (2010). Versions are keyed by request ID, so that a
//! retry does not create a sibling. In a linearizable keyspace, the state is a [`register`] instead.
//! Counters and collections add *cells* to the versions: see [`KeyState::update`] and [`KeyState::view`].
//! The context forgets the authors that it no longer needs: see [`KeyState::prune_context`].
//! An expired version loses its bytes and becomes a *stub*: see [`KeyState::shrink`].
//!
//! Invariants: I-1 (a dot belongs to one request), I-2 (the context covers only live or superseded writes),
//! I-4 (no false siblings), I-5 (merging is commutative, associative and idempotent) and I-28 (sequential
//! blind writes by one client leave one version).

mod cells;
mod codec;
mod limits;
mod merge;
mod mint;
mod outline;
mod pruning;
pub mod register;
mod stubs;
mod superseded;
mod tombstones;
mod watermark;

use crate::context::Context;
use crate::hlc::Hlc;
use crate::id::{Dot, RequestId};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;
use cells::Cells;
use register::Register;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use superseded::SupersededSet;

/// Maximum number of live versions of a key. A write that would exceed it is refused.
pub const SIBLINGS_MAX: usize = 64;
/// Largest total of live values that a write may grow a key to. With its metadata, such a state fits one
/// frame of every protocol version.
///
/// A merge is never refused, since both sides may have been acknowledged. It can exceed this limit and
/// [`SIBLINGS_MAX`] by a factor of the number of nodes that minted without seeing each other's writes.
pub const SIBLING_BYTES_MAX: usize = 63 << 20;
pub use cells::{BatchStamp, CellBody, CellInfo, ExecutingReplica, ShownValue, Updated};
pub use outline::Outline;
pub use superseded::SUPERSEDED_MAX;
pub use watermark::Stamp;
/// The format version of a digest's input, hashed with it.
const DIGEST_VERSION: u8 = 1;
/// Set in the format version of a hash's input if the state has cells.
const HASH_HAS_CELLS: u8 = 0x80;
/// The size of a dot and its tag in a hash's input.
const DOT_HASH_BYTES: usize = 16 + 8 + 8 + 1;

/// The input of a digest or a fingerprint.
pub(crate) type HashInput = SmallVec<[u8; 128]>;

/// The content of a version.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum VersionBody {
    /// A value of arbitrary bytes.
    Value(Bytes),
    /// A delete. It is replicated like any other version, but reads do not return it.
    Tombstone,
}

/// The size of a body's value; 0 for a tombstone.
#[inline]
pub fn body_bytes(body: &VersionBody) -> usize {
    match body {
        VersionBody::Value(value) => value.len(),
        VersionBody::Tombstone => 0,
    }
}

/// The dots of a version. Nearly all versions have one, which then needs no allocation.
pub type Dots = SmallVec<[Dot; 1]>;

/// One immutable version of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    /// The dots of the write, sorted. There is more than one only if several replicas minted the same
    /// request.
    pub dots: Dots,
    /// The client's timestamp at the first attempt.
    pub issued: Hlc,
    /// The expiry time, as Unix time in milliseconds.
    pub expires: Option<u64>,
    /// The value or tombstone. A stub's value is empty.
    pub body: VersionBody,
    /// Whether [shrinking](KeyState::shrink) has removed the value's bytes. Not a variant of [`VersionBody`],
    /// since clients send that.
    pub is_stub: bool,
}

impl Version {
    /// The bytes of a value, expired or not; `None` for a tombstone or a stub.
    pub fn value(&self) -> Option<&Bytes> {
        match &self.body {
            VersionBody::Value(value) if !self.is_stub => Some(value),
            VersionBody::Value(_) | VersionBody::Tombstone => None,
        }
    }

    /// Distinguishes values, tombstones and stubs in the input of a hash. It must never change.
    fn hash_tag(&self) -> u8 {
        if self.is_stub { 2 } else { u8::from(self.body == VersionBody::Tombstone) }
    }
}

/// The complete state of one key. It uses sorted vectors, since they nearly always have very few entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyState {
    context: Context,
    live: Vec<(RequestId, Version)>,
    superseded: SupersededSet,
    watermark: Option<Stamp>,
    /// No entry or deadline is older than the watermark.
    cells: Option<Box<Cells>>,
    /// Never empty. If present, all other fields are empty.
    register: Option<Box<Register>>,
}

/// The versions that a write supersedes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Supersedes {
    /// The versions that a context token covers.
    Token {
        /// The token's causal context.
        context: Context,
        /// The hashes of the request IDs that the token covers, both live and superseded.
        rids: Vec<u64>,
        /// The token's timestamps. Not serialized: only the coordinator's own replica mints with a token.
        #[serde(skip)]
        clocks: TokenClocks,
    },
    /// The older versions that the minting replica holds at that moment. Only release 0.3.0 and earlier
    /// request it, for blind writes at cluster protocol 1.
    Present,
    /// No version: the write becomes a sibling.
    Nothing,
    /// All older versions, on every replica that the write reaches. Used for superseding blind writes.
    Older,
    /// Like `Older`, for a `Set` command. The minter refuses its first attempt unless the state
    /// [can order](KeyState::can_order) it.
    Ordered,
}

/// The timestamps of the key state from which a token was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenClocks {
    /// The greatest timestamp in the state; 0 if unknown.
    pub newest: Hlc,
    /// The timestamp of the blind-write watermark; 0 if there is none.
    pub watermark: Hlc,
}

/// A write to be minted by a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    /// The request ID, which is the same in all retries.
    pub rid: RequestId,
    /// The client's timestamp at the first attempt.
    pub issued: Hlc,
    /// The expiry time, as Unix time in milliseconds.
    pub expires: Option<u64>,
    /// The value or tombstone.
    pub body: VersionBody,
    /// The versions that the write supersedes.
    pub seen: Supersedes,
    /// Whether an earlier attempt may have been minted. Not serialized: a remote mint is never a retry.
    #[serde(skip)]
    pub retry: bool,
}

/// The result of [`KeyState::mint`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Minted {
    /// A new version was created with this dot.
    New(Dot),
    /// The request was already minted or superseded. Nothing changed; the current state should be replicated.
    Known,
}

/// Why a write was not minted. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MintError {
    /// The key would have more than [`SIBLINGS_MAX`] live versions, or their values would grow past
    /// [`SIBLING_BYTES_MAX`].
    #[error("the key's siblings would exceed {SIBLINGS_MAX} versions or {} MiB", SIBLING_BYTES_MAX >> 20)]
    TooManySiblings,
}

/// The result of [`KeyState::merge`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MergeOutcome {
    /// Whether the state changed.
    pub changed: bool,
    /// The number of request IDs that had different values on the two sides, which indicates a client bug.
    /// The value with the greater hash is kept.
    pub clashes: usize,
}

/// Why a key state could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadState {
    /// The kind (format version) is unknown to this build.
    #[error("unsupported key state kind {0}")]
    UnknownKind(u8),
    /// The bytes cannot be decoded, or the state breaks an invariant.
    #[error("malformed key state")]
    Malformed,
}

impl KeyState {
    /// The causal context.
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// Whether the state has no version, no cells and no register. It may still have a context.
    pub fn is_empty(&self) -> bool {
        self.live.is_empty() && self.cells.is_none() && self.register.is_none()
    }

    /// Whether the state stores any value or element, expired or not. A stub is neither.
    pub fn has_value(&self) -> bool {
        self.live.iter().any(|(_, version)| version.value().is_some())
            || self.has_live_cells(self.swept())
            || self.register().is_some_and(|register| register.entry().is_some())
    }

    /// The live versions, including tombstones, sorted by request ID. A collection may have none.
    pub fn live(&self) -> &[(RequestId, Version)] {
        &self.live
    }

    /// The sorted hashes of the superseded request IDs, each with a timestamp no earlier than its first
    /// attempt's.
    ///
    /// These are hashes because tokens carry hashes: a replica must supersede every request in a token, even
    /// one that it has never received.
    pub fn superseded(&self) -> &[(u64, Hlc)] {
        self.superseded.entries()
    }

    /// The blind-write watermark: the newest known blind write that supersedes all older versions. Every
    /// merge drops the versions below it.
    pub fn watermark(&self) -> Option<&Stamp> {
        self.watermark.as_ref()
    }

    /// Whether minting a write would change nothing: it is live, superseded, or not above the blind-write
    /// watermark.
    pub fn has_seen(&self, rid: &RequestId, issued: Hlc) -> bool {
        self.knows(rid) || self.watermark.is_some_and(|watermark| Stamp { issued, rid: *rid } <= watermark)
    }

    /// The greatest timestamp in the state, or 0 if the state is empty.
    pub fn newest(&self) -> Hlc {
        let live = self.live.iter().map(|(_, version)| version.issued);
        let superseded = self.superseded.entries().iter().map(|(_, issued)| *issued);
        live.chain(superseded)
            .chain(self.watermark.map(|watermark| watermark.issued))
            .chain(self.cells.as_deref().map(Cells::newest))
            .chain(self.register().map(Register::newest))
            .max()
            .unwrap_or_default()
    }

    /// Whether a request is live or recorded as superseded, so that receiving it again is a retry.
    pub fn knows(&self, rid: &RequestId) -> bool {
        self.find(rid).is_ok() || (!self.superseded.is_empty() && self.superseded.contains(rid.hash64()))
    }

    /// The versions that a read of a key without cells returns: the values that have not expired at `now_ms`.
    /// For any key, use [`KeyState::shown`].
    pub fn visible(&self, now_ms: u64) -> impl Iterator<Item = &(RequestId, Version)> {
        self.live.iter().filter(move |(_, version)| {
            version.value().is_some() && version.expires.is_none_or(|expires_ms| now_ms < expires_ms)
        })
    }

    /// A hash of the sorted live dots, each tagged as a value, tombstone or stub, or of a register's promise
    /// and proposal ID. With cells, it also covers them, their context and the watermark's timestamp. States
    /// with equal digests give readers the same result. Replicas of different releases compare digests, so
    /// the definition must never change.
    pub fn digest(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.hash_input(DIGEST_VERSION))
    }

    /// The input of digests and fingerprints: `hash_version`, any cells, then the sorted live dots with their
    /// tags, or the identity of the register.
    pub(crate) fn hash_input(&self, hash_version: u8) -> HashInput {
        let mut bytes = SmallVec::new();
        bytes.push(if self.has_cells() { hash_version | HASH_HAS_CELLS } else { hash_version });
        if let Some(cells) = &self.cells {
            bytes.extend_from_slice(&self.swept().0.to_le_bytes());
            bytes.extend_from_slice(&cells.hash().to_le_bytes());
        }
        if let Some(register) = &self.register {
            bytes.extend_from_slice(register.identity().map(u64::to_le_bytes).as_flattened());
        }
        let tagged_dots = self.live.iter().flat_map(|(_, version)| {
            let tag = version.hash_tag();
            version.dots.iter().map(move |dot| (dot, tag))
        });
        let append = |(dot, tag)| bytes.extend_from_slice(&dot_hash_input(dot, tag));
        // The dots of one version are sorted already.
        if self.live.len() <= 1 {
            tagged_dots.for_each(append);
        } else {
            let mut sorted: SmallVec<[(&Dot, u8); 4]> = tagged_dots.collect();
            sorted.sort_unstable();
            sorted.into_iter().for_each(append);
        }
        bytes
    }

    /// Binary search for a request's live version.
    fn find(&self, rid: &RequestId) -> Result<usize, usize> {
        self.live.binary_search_by(|(other, _)| other.cmp(rid))
    }
}

/// A dot and the tag of its version, in the input of a hash. The layout must never change.
fn dot_hash_input(dot: &Dot, tag: u8) -> [u8; DOT_HASH_BYTES] {
    let mut bytes = [tag; DOT_HASH_BYTES];
    bytes[..16].copy_from_slice(&dot.actor.node.0);
    bytes[16..24].copy_from_slice(&dot.actor.life.0.to_le_bytes());
    bytes[24..32].copy_from_slice(&dot.counter.to_le_bytes());
    bytes
}

#[cfg(test)]
mod tests;
