//! The time from which a key holds only tombstones and expired values, and so becomes a candidate for
//! tombstone GC.

use super::cells;
use super::codec::{
    DOT_BYTES_MIN, FLAG_EXPIRES, FLAG_STUB, FLAG_TOMBSTONE, KIND, KIND_WITH_STUBS,
    KIND_WITH_STUBS_AND_WATERMARK, KIND_WITH_WATERMARK, VERSION_BYTES_MIN,
};
use super::register::{self, Register};
use super::{KeyState, VersionBody};
use crate::context::ENTRY_BYTES_MIN;
use crate::encoding::ByteReader;

/// The size of an encoded dot author: node ID and instance ID.
const AUTHOR_BYTES: usize = 16 + 8;

impl KeyState {
    /// The Unix time in milliseconds from which every version is deleted or expired, and no version's
    /// timestamp is in the future. `None` if the key has a value without expiry, or no version at all.
    ///
    /// A stub counts as a value, a register as one version, and a promise without a proposal as a tombstone.
    /// A key with cells is dead once its view is absent, but [may need a purge](KeyState::needs_purge) before
    /// it is erased.
    pub fn dead_from_ms(&self) -> Option<u64> {
        if let Some(register) = &self.register {
            return register.dead_from_ms();
        }
        if let Some(cells) = &self.cells {
            return self.cells_dead_from_ms(cells);
        }
        let dead_from = |version: &super::Version| match (&version.body, version.expires) {
            (VersionBody::Tombstone, _) => Some(version.issued.ms()),
            (VersionBody::Value(_), Some(end)) => Some(end.max(version.issued.ms())),
            (VersionBody::Value(_), None) => None,
        };
        let mut latest = None;
        for (_, version) in &self.live {
            latest = latest.max(Some(dead_from(version)?));
        }
        latest
    }

    /// The same state with empty values, which is enough to identify its versions. Cells are kept whole.
    #[must_use]
    pub fn without_values(mut self) -> KeyState {
        if let Some(register) = &mut self.register {
            register.clear_value();
        }
        for (_, version) in &mut self.live {
            if let VersionBody::Value(value) = &mut version.body {
                value.clear();
            }
        }
        self
    }

    /// [`KeyState::dead_from_ms`] of an encoded state, without decoding it fully. Also `None` if the part
    /// that it reads is malformed.
    pub fn encoded_dead_from_ms(state: &[u8]) -> Option<u64> {
        let mut reader = ByteReader::new(state);
        match reader.byte()? {
            KIND | KIND_WITH_WATERMARK | KIND_WITH_STUBS | KIND_WITH_STUBS_AND_WATERMARK => {}
            register::KIND => return Register::read_dead_from_ms(&mut reader),
            cells::KIND => return KeyState::decode_without_values(state).ok()?.dead_from_ms(),
            _ => return None,
        }
        for _ in 0..reader.count(ENTRY_BYTES_MIN)? {
            reader.take(AUTHOR_BYTES)?;
            reader.canonical_varint()?;
        }
        let mut latest = None;
        for _ in 0..reader.count(VERSION_BYTES_MIN)? {
            reader.take(16)?;
            reader.canonical_varint()?;
            for _ in 0..reader.count(DOT_BYTES_MIN)? {
                reader.canonical_varint()?;
                reader.canonical_varint()?;
            }
            let issued_ms = crate::hlc::Hlc(reader.u64()?).ms();
            let flags = reader.byte()?;
            let end = if flags & FLAG_EXPIRES == 0 { None } else { Some(reader.canonical_varint()?) };
            let is_deleted = flags & FLAG_TOMBSTONE != 0;
            let dead_from = if is_deleted { issued_ms } else { end?.max(issued_ms) };
            latest = latest.max(Some(dead_from));
            if !is_deleted && flags & FLAG_STUB == 0 {
                let length = reader.count(1)?;
                reader.take(length)?;
            }
        }
        latest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Supersedes, Write};
    use crate::{DotAuthor, Hlc, InstanceId, NodeId, RequestId};
    use bytes::Bytes;

    #[test]
    fn key_is_dead_once_all_versions_are_deleted_or_expired() {
        let value = |end| (VersionBody::Value(Bytes::from_static(b"v")), end);
        let cases = [
            (vec![], None),
            (vec![(VersionBody::Tombstone, None)], Some(100)),
            (vec![(VersionBody::Tombstone, Some(900))], Some(100)),
            (vec![value(None)], None),
            (vec![value(Some(500))], Some(500)),
            (vec![value(Some(50))], Some(100)),
            (vec![value(Some(500)), (VersionBody::Tombstone, None)], Some(500)),
            (vec![(VersionBody::Tombstone, None), value(None)], None),
        ];
        for (versions, dead_from) in cases {
            let mut state = KeyState::default();
            for (seq, (body, expires)) in (1..).zip(versions) {
                let rid = RequestId { writer: 1, seq };
                let issued = Hlc::from_ms(100);
                let write = Write { rid, issued, expires, body, seen: Supersedes::Nothing, retry: false };
                state.mint(DotAuthor { node: NodeId([1; 16]), life: InstanceId(1) }, seq, &write).unwrap();
            }
            assert_eq!(state.dead_from_ms(), dead_from, "{state:?}");
            let encoded = state.encode();
            assert_eq!(KeyState::encoded_dead_from_ms(&encoded), dead_from, "{state:?}");
            for cut in 0..encoded.len() {
                let _is_total = KeyState::encoded_dead_from_ms(&encoded[..cut]);
            }
        }
    }
}
