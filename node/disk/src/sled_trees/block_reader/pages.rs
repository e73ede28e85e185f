//! The file offset of each page of a sled database, loaded from sled's snapshot and updated by following its
//! log.

use super::message::{HEADER_BYTES_MAX, Header, Kind, length, varint};
use anser_model::ByteReader;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError, RwLock, TryLockError};

/// The size of the header that precedes a segment's messages.
const SEGMENT_HEADER_BYTES: u64 = 20;
/// Buffer size for scanning the log. The content of longer messages is skipped.
const READ_BYTES: usize = 4 << 10;
/// sled numbers pages without gaps, so an ID this far beyond all others is invalid.
const AHEAD_MAX: usize = 1 << 16;
/// A packed location stores the length in this many low bits, saturating.
const LENGTH_BITS: u32 = 16;

/// The location of a page's largest message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub at: u64,
    /// The message size, or `None` if it is too large to record.
    pub length: Option<usize>,
}

impl Location {
    const LONGEST: u64 = (1 << LENGTH_BITS) - 1;

    fn pack(at: u64, length: usize) -> u64 {
        at << LENGTH_BITS | u64::try_from(length).unwrap_or(u64::MAX).min(Location::LONGEST)
    }

    fn unpack(packed: u64) -> Option<Location> {
        let length = packed & Location::LONGEST;
        let known = (length < Location::LONGEST).then(|| usize::try_from(length).ok()).flatten();
        (packed != 0).then_some(Location { at: packed >> LENGTH_BITS, length: known })
    }
}

/// A table from page ID to file location.
#[derive(Debug)]
pub(super) struct Pages {
    /// Packed locations by page ID; 0 if unknown.
    locations: RwLock<Vec<AtomicU64>>,
    /// Pages from this ID on are not tracked.
    max: usize,
    /// The log position up to which the table is current.
    followed: Mutex<u64>,
}

impl Pages {
    /// An empty table, for a database that has written nothing.
    pub fn new(max: usize) -> Pages {
        Pages { locations: RwLock::default(), max, followed: Mutex::new(0) }
    }

    /// Loads the table from a snapshot. If that cannot be parsed, the table stays empty permanently.
    pub fn of_snapshot(snapshot: &[u8], max: usize) -> Pages {
        let none = || Pages { followed: Mutex::new(u64::MAX), ..Pages::new(max) };
        Pages::read(snapshot, max).unwrap_or_else(none)
    }

    fn read(snapshot: &[u8], max: usize) -> Option<Pages> {
        // The snapshot ends with its length and checksum.
        let mut reader = ByteReader::new(snapshot.get(..snapshot.len().checked_sub(12)?)?);
        let followed = reader.u64()?.saturating_sub(1);
        // Skip the active segment.
        varint(&mut reader)?;
        let mut locations = Vec::new();
        while !reader.rest().is_empty() && locations.len() < max {
            let parts = reader.byte()?;
            let mut largest = None;
            for _ in 0..parts.max(1) {
                // Log position, blob flag and file offset.
                reader.take(8)?;
                let is_apart = reader.byte()? != 0;
                let at = varint(&mut reader)?;
                if is_apart {
                    reader.take(8)?;
                }
                // A free page has no length.
                if parts > 0 {
                    let length = length(&mut reader)?;
                    largest = largest.max((!is_apart).then_some((length, at)));
                }
            }
            locations.push(AtomicU64::new(largest.map_or(0, |(length, at)| Location::pack(at, length))));
        }
        Some(Pages { locations: RwLock::new(locations), max, followed: Mutex::new(followed) })
    }

    /// Returns a page's location, or `None` if it is unknown or the table is being resized.
    pub fn get(&self, page: u64) -> Option<Location> {
        let locations = match self.locations.try_read() {
            Ok(locations) => locations,
            Err(TryLockError::Poisoned(locations)) => locations.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        Location::unpack(locations.get(usize::try_from(page).ok()?)?.load(Relaxed))
    }

    /// Applies the log up to position `stable`, if that is at least `more` bytes ahead, and returns whether
    /// it did. `segments` maps the log position of each segment in use, from the given position on, to its
    /// file offset.
    pub fn follow(
        &self,
        file: &File,
        segment_bytes: u64,
        stable: i64,
        more: u64,
        segments: impl FnOnce(i64) -> BTreeMap<i64, u64>,
    ) -> bool {
        let mut followed = self.followed.lock().unwrap_or_else(PoisonError::into_inner);
        let (Ok(from), Ok(stable)) = (i64::try_from(*followed), u64::try_from(stable)) else { return false };
        if followed.saturating_add(more) > stable {
            return false;
        }
        for (segment_start, segment_offset) in segments(from) {
            let Ok(segment_start) = u64::try_from(segment_start) else { continue };
            if segment_start > stable {
                // The preceding segment is not completely written yet.
                break;
            }
            let from = followed.saturating_sub(segment_start).max(SEGMENT_HEADER_BYTES);
            let to = segment_bytes.min(stable.saturating_sub(segment_start).saturating_add(1));
            let number = segment_start / segment_bytes;
            *followed = segment_start + self.follow_segment(file, segment_offset, from..to, number);
        }
        true
    }

    /// Applies the messages in one segment, and returns the offset reached.
    fn follow_segment(
        &self,
        file: &File,
        segment_offset: u64,
        within: std::ops::Range<u64>,
        number: u64,
    ) -> u64 {
        let mut buffer = [0; READ_BYTES];
        let mut at = within.start;
        while at < within.end {
            let Ok(read) = file.read_at(&mut buffer, segment_offset + at) else { return at };
            let mut rest = buffer.get(..read).unwrap_or_default();
            let before = at;
            while at < within.end && (rest.len() >= HEADER_BYTES_MAX || at == before) {
                let is_next = |header: &Header| header.segment == number && header.kind != Kind::Last;
                let Some(header) = Header::read(rest).filter(is_next) else { return at };
                let length = u64::try_from(header.length).unwrap_or(u64::MAX);
                if length > within.end - at {
                    return at;
                }
                self.record(&header, segment_offset + at);
                at += length;
                rest = rest.get(header.length..).unwrap_or_default();
            }
        }
        at
    }

    fn record(&self, header: &Header, at: u64) {
        let Ok(page) = usize::try_from(header.page) else { return };
        let location = match header.kind {
            Kind::Replace | Kind::Delta => Location::pack(at, header.length),
            Kind::Gone => 0,
            Kind::Other | Kind::Last => return,
        };
        let locations = self.locations.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = locations.get(page) {
            let larger = known.load(Relaxed) & Location::LONGEST < location & Location::LONGEST;
            if header.kind != Kind::Delta || larger {
                known.store(location, Relaxed);
            }
        } else if page < self.max.min(locations.len() + AHEAD_MAX) {
            drop(locations);
            let mut locations = self.locations.write().unwrap_or_else(PoisonError::into_inner);
            if page >= locations.capacity() {
                // Avoid doubling the capacity.
                let more = page + AHEAD_MAX - locations.len();
                locations.reserve_exact(more);
            }
            locations.resize_with(page, AtomicU64::default);
            locations.push(AtomicU64::new(location));
        }
    }
}
