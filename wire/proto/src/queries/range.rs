//! Pages with key bounds: range queries within one group, and scans of grouped keyspaces.
//!
//! These messages extend those of [`scan`](crate::queries::scan). All keys of a group have one position, so a
//! page must be able to end between two of them, at a [`Boundary`].

mod boundary;

use crate::queries::scan::{
    KeyFingerprint, KeyListing, ListKeys, ListedKey, ScanReply, ScanRequest, ScannedKey,
};
use alloc::vec::Vec;
use anser_model::group::GroupRange;
use anser_model::{Key, KeyspaceName, Level, NodeId};
pub use boundary::{Boundary, PageOrder};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Most keys that a replica reads for one page.
pub const LISTED_KEYS_MAX: u32 = 1024;

/// A client's request for one page of a range. [`RangeQuery`](crate::drivers::range::RangeQuery) produces
/// these.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRequest {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The keys that earlier pages have not covered.
    pub keys: GroupRange,
    /// The options that all pages of the query share.
    pub options: RangeOptions,
    /// Most keys to return.
    pub limit: u32,
    /// Most keys that each replica lists, including deleted and expired ones.
    pub listed_max: u32,
    /// Whether the page is admitted like a get. Otherwise it yields to gets, like the page of a scan.
    pub is_foreground: bool,
}

/// The options of a range query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeOptions {
    /// Whether keys are returned in descending order.
    pub is_reverse: bool,
    /// Whether values are wanted.
    pub has_values: bool,
    /// See [`ScanRequest::is_typed`].
    pub is_typed: bool,
    /// See [`ScanRequest::level`].
    pub level: Option<Level>,
}

/// A client's request for one page of a scan of a grouped keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupScanRequest {
    /// The positions to read, and the options.
    pub scan: ScanRequest,
    /// The inclusive lower bound of the keys at the first position.
    pub from: Bytes,
}

/// A page that met its consistency level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeReply {
    /// The keys that have a value, in the requested order. May be empty although more keys follow.
    pub entries: Vec<ScannedKey>,
    /// The end of this page, and the start of the next; `None` if no requested key is left.
    pub next: Option<Boundary>,
    /// See [`ScanReply::unread`].
    pub unread: Vec<NodeId>,
}

/// A coordinator's request for one replica's part of a page with key bounds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRange {
    /// The positions to list, and the states to send.
    pub list: ListKeys,
    /// The keys to list at those positions.
    pub bounds: KeyBounds,
}

/// The key bounds, direction and size of a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyBounds {
    /// The inclusive lower bound of the keys at the first position.
    pub from: Bytes,
    /// The exclusive upper bound of the keys at the last position, if any.
    pub to: Option<Bytes>,
    /// Whether to list in descending order. That needs a single position and an upper bound.
    pub is_reverse: bool,
    /// See [`RangeRequest::listed_max`].
    pub listed_max: u32,
    /// See [`RangeRequest::is_foreground`].
    pub is_foreground: bool,
}

/// One replica's part of a page with key bounds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeListing {
    /// Every selected key up to `next`, in the requested order, including deleted and expired ones.
    pub entries: Vec<RangeEntry>,
    /// The end of the listing; `None` if no requested key is left.
    pub next: Option<Boundary>,
    /// See [`KeyListing::owner`].
    pub owner: u64,
}

/// A listing of a range query that starts with dead keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListingWithResume {
    /// The listing, which includes those of the dead keys that fit.
    pub listing: RangeListing,
    /// The resume point: up to here, the replica has only keys that need no merge to be known as dead. It may
    /// lie beyond the end of the listing. `None` if it is the end of the range.
    pub resume: Option<Boundary>,
}

/// One key of a [`RangeListing`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeEntry {
    /// The key's position and fingerprint.
    pub fingerprint: KeyFingerprint,
    /// The key.
    pub key: Key,
    /// The encoded state, if it was wanted.
    pub state: Option<Bytes>,
}

impl KeyBounds {
    /// The order of a page with these bounds, or without any.
    pub fn order(bounds: Option<&KeyBounds>) -> PageOrder {
        match bounds {
            None => PageOrder::Positions,
            Some(KeyBounds { is_reverse: false, .. }) => PageOrder::Ascending,
            Some(KeyBounds { is_reverse: true, .. }) => PageOrder::Descending,
        }
    }
}

impl RangeReply {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        let next_bytes = self.next.as_ref().map_or(0, |next| next.key.len());
        next_bytes + self.entries.iter().map(ScannedKey::payload_bytes).sum::<usize>()
    }
}

impl ListRange {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        self.list.payload_bytes() + self.bounds.from.len() + self.bounds.to.as_ref().map_or(0, Bytes::len)
    }
}

impl RangeListing {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        let entry_bytes = |RangeEntry { key, state, .. }: &RangeEntry| {
            size_of::<KeyFingerprint>() + key.as_bytes().len() + state.as_ref().map_or(0, Bytes::len)
        };
        let next_bytes = self.next.as_ref().map_or(0, |next| next.key.len());
        next_bytes + self.entries.iter().map(entry_bytes).sum::<usize>()
    }
}

impl ListingWithResume {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        self.listing.payload_bytes() + self.resume.as_ref().map_or(0, |resume| resume.key.len())
    }
}

impl From<ScanReply> for RangeReply {
    fn from(ScanReply { entries, next, unread }: ScanReply) -> RangeReply {
        RangeReply { entries, next: next.map(Boundary::start_of), unread }
    }
}

/// For a page in the order [`PageOrder::Positions`].
impl From<RangeReply> for ScanReply {
    fn from(RangeReply { entries, next, unread }: RangeReply) -> ScanReply {
        ScanReply { entries, next: next.map(|next| next.position), unread }
    }
}

/// For a page in the order [`PageOrder::Positions`].
impl From<RangeListing> for KeyListing {
    fn from(RangeListing { entries, next, owner }: RangeListing) -> KeyListing {
        let listed = |RangeEntry { fingerprint, key, state }| ListedKey {
            fingerprint,
            state: state.map(|state| (key, state)),
        };
        KeyListing {
            entries: entries.into_iter().map(listed).collect(),
            next: next.map(|next| next.position),
            owner,
        }
    }
}
