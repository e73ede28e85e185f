//! Reads the outline of an encoded state with a single version, which is the state of most keys.
//!
//! A replica needs no more to answer a digest read, or to store a state that replaces its own. An outline
//! borrows from the encoding, and so allocates nothing. Any other state is decoded.
//!
//! Invariant: only an encoding that [`KeyState::decode`](super::KeyState::decode) accepts has an outline, and
//! both give the same answers.

use super::codec::{FLAG_EXPIRES, FLAG_TOMBSTONE, KIND, KIND_WITH_WATERMARK};
use super::{DIGEST_VERSION, DOT_HASH_BYTES, Stamp, dot_hash_input};
use crate::context::{ENTRY_BYTES_MIN, is_counter_before, read_entry};
use crate::encoding::ByteReader;
use crate::hlc::Hlc;
use crate::id::{Dot, DotAuthor, RequestId};

/// An encoded state with one version and one dot, and without stubs, cells and superseded requests.
pub struct Outline<'a> {
    context: ContextEntries<'a>,
    dot: Dot,
    stamp: Stamp,
    expires: Option<u64>,
    is_tombstone: bool,
    /// Whether the version is the watermark. If not, the state has none.
    is_watermark: bool,
}

/// The entries of an encoded context, each as the last dot that it covers.
#[derive(Clone)]
struct ContextEntries<'a> {
    reader: ByteReader<'a>,
    remaining: usize,
}

impl<'a> Outline<'a> {
    /// `None` for any other state, and for a malformed one.
    pub fn read(state: &'a [u8]) -> Option<Outline<'a>> {
        // The codec describes the fields.
        let mut reader = ByteReader::new(state);
        let is_watermark = match reader.byte()? {
            KIND => false,
            KIND_WITH_WATERMARK => true,
            _ => return None,
        };
        let context = ContextEntries::read(&mut reader)?;
        reader.byte().filter(|versions| *versions == 1)?;
        let rid = RequestId { writer: u128::from_le_bytes(reader.array()?), seq: reader.canonical_varint()? };
        reader.byte().filter(|dots| *dots == 1)?;
        let last = context.clone().nth(usize::try_from(reader.canonical_varint()?).ok()?)?;
        let counter = reader.canonical_varint().filter(|counter| (1..=last.counter).contains(counter))?;
        let issued = Hlc(reader.u64()?);
        let flags = reader.byte().filter(|flags| flags & !(FLAG_TOMBSTONE | FLAG_EXPIRES) == 0)?;
        let expires = if flags & FLAG_EXPIRES == 0 { None } else { Some(reader.canonical_varint()?) };
        let is_tombstone = flags & FLAG_TOMBSTONE != 0;
        if !is_tombstone {
            let value_bytes = reader.count(1)?;
            reader.take(value_bytes)?;
        }
        // The empty superseded set follows, and then the watermark as a reference to the version.
        if !matches!((is_watermark, reader.rest()), (false, [0]) | (true, [0, 1])) {
            return None;
        }
        let dot = Dot { actor: last.actor, counter };
        Some(Outline { context, dot, stamp: Stamp { issued, rid }, expires, is_tombstone, is_watermark })
    }

    /// See [`KeyState::newest`](super::KeyState::newest).
    pub fn newest(&self) -> Hlc {
        self.stamp.issued
    }

    /// See [`KeyState::digest`](super::KeyState::digest).
    pub fn digest(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.hash_input(DIGEST_VERSION))
    }

    /// See [`KeyState::has_value`](super::KeyState::has_value).
    pub fn has_value(&self) -> bool {
        !self.is_tombstone
    }

    /// See [`KeyState::dead_from_ms`](super::KeyState::dead_from_ms).
    pub fn dead_from_ms(&self) -> Option<u64> {
        let issued_ms = self.stamp.issued.ms();
        if self.is_tombstone { Some(issued_ms) } else { self.expires.map(|end| end.max(issued_ms)) }
    }

    /// The number of entries in the context.
    pub fn authors(&self) -> usize {
        self.context.remaining
    }

    /// The author's counter in the context, or 0 if it has none.
    pub fn counter_of(&self, author: &DotAuthor) -> u64 {
        self.context.clone().find(|last| last.actor == *author).map_or(0, |last| last.counter)
    }

    /// Whether merging this state into an older one certainly changes that into this state, apart from
    /// context entries that [pruning](super::KeyState::prune_context) removes. It is so after most blind
    /// writes.
    pub fn replaces(&self, older: &Outline<'_>) -> bool {
        // Both contexts are sorted, so one pass pairs their entries.
        let mut context = self.context.clone();
        let is_superseded = |last: Dot| {
            // The older context must not have seen the new version, or the merge would drop that version.
            let has_seen_version = last.actor == self.dot.actor && last.counter >= self.dot.counter;
            let is_kept_or_redundant = is_counter_before(last.counter, self.stamp.issued)
                || context.find(|own| own.actor == last.actor).is_some_and(|own| own.counter >= last.counter);
            is_kept_or_redundant && !has_seen_version
        };
        self.is_watermark
            && older.stamp < self.stamp
            && older.stamp.rid != self.stamp.rid
            && older.context.clone().all(is_superseded)
    }

    /// See `KeyState::hash_input`.
    pub(crate) fn hash_input(&self, hash_version: u8) -> [u8; 1 + DOT_HASH_BYTES] {
        let mut input = [hash_version; 1 + DOT_HASH_BYTES];
        let [_, dot @ ..] = &mut input;
        *dot = dot_hash_input(&self.dot, u8::from(self.is_tombstone));
        input
    }
}

impl<'a> ContextEntries<'a> {
    /// Checks a context, and moves `reader` past it.
    fn read(reader: &mut ByteReader<'a>) -> Option<ContextEntries<'a>> {
        let remaining = reader.count(ENTRY_BYTES_MIN)?;
        let entries = ContextEntries { reader: reader.clone(), remaining };
        let mut previous = None;
        for _ in 0..remaining {
            let (author, counter) = read_entry(reader)?;
            if counter == 0 || previous >= Some(author) {
                return None;
            }
            previous = Some(author);
        }
        Some(entries)
    }
}

impl Iterator for ContextEntries<'_> {
    type Item = Dot;

    #[inline]
    fn next(&mut self) -> Option<Dot> {
        self.remaining = self.remaining.checked_sub(1)?;
        read_entry(&mut self.reader).map(|(actor, counter)| Dot { actor, counter })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{InstanceId, NodeId};
    use crate::merkle::Fingerprint;
    use crate::state::{KeyState, Supersedes, VersionBody, Write};
    use alloc::vec::Vec;
    use bytes::Bytes;

    /// The states of three replicas during all histories of four steps. A replica mints or merges in each.
    fn reachable_states() -> Vec<KeyState> {
        const STEPS: u32 = 4;
        const CHOICES: u64 = 12;
        let mut states = Vec::new();
        for history in 0..CHOICES.pow(STEPS) {
            let mut replicas = [(); 3].map(|()| KeyState::default());
            for step in 0..STEPS {
                let choice = history / CHOICES.pow(step) % CHOICES;
                let at = (choice % 3) as usize;
                advance(&mut replicas, at, choice / 3, step.into());
                states.push(replicas[at].encode());
            }
        }
        states.sort();
        states.dedup();
        states.iter().map(|state| KeyState::decode(state).unwrap()).collect()
    }

    fn advance(replicas: &mut [KeyState; 3], at: usize, action: u64, step: u64) {
        let value = VersionBody::Value(Bytes::from_static(b"v"));
        let (body, seen) = match action {
            0 => {
                let neighbour = replicas[(at + 1) % 3].clone();
                replicas[at].merge(&neighbour);
                return;
            }
            1 => (value, Supersedes::Older),
            2 => (VersionBody::Tombstone, Supersedes::Older),
            _ => (value, Supersedes::Nothing),
        };
        // The last request repeats the first with a later timestamp, and the third has an early one.
        let rid = RequestId { writer: 7, seq: step % 3 };
        let issued = Hlc::from_ms([2, 3, 1, 4][step as usize]);
        let write = Write { rid, issued, expires: (step == 1).then_some(900), body, seen, retry: false };
        let author = DotAuthor { node: NodeId([at as u8; 16]), life: InstanceId(1) };
        replicas[at].mint(author, step + 1, &write).unwrap();
    }

    fn assert_agreement(outline: &Outline<'_>, state: &KeyState) {
        assert_eq!(outline.newest(), state.newest());
        assert_eq!(outline.digest(), state.digest());
        assert_eq!(Fingerprint::of_outline(b"key", outline), Fingerprint::of(b"key", state));
        assert_eq!(outline.has_value(), state.has_value());
        assert_eq!(outline.dead_from_ms(), state.dead_from_ms());
        assert_eq!(outline.authors(), state.context().len());
        for node in 0..4 {
            let author = DotAuthor { node: NodeId([node; 16]), life: InstanceId(1) };
            assert_eq!(outline.counter_of(&author), state.context().get(&author));
        }
    }

    #[test]
    fn outline_agrees_with_the_decoder_also_after_any_changed_byte() {
        let mut outlines = 0;
        for encoded in
            reachable_states().iter().map(KeyState::encode).filter(|it| Outline::read(it).is_some())
        {
            let changes = (0..encoded.len()).flat_map(|at| [0, 1, 2, 4, 0x80].map(|bits| (at, bits)));
            for (at, bits) in changes {
                let mut changed = encoded.to_vec();
                changed[at] ^= bits;
                if let Some(outline) = Outline::read(&changed) {
                    assert_agreement(&outline, &KeyState::decode(&changed).unwrap());
                }
                assert!(Outline::read(&encoded[..at]).is_none());
            }
            outlines += 1;
        }
        assert!(outlines > 20, "{outlines}");
    }

    #[test]
    fn state_replaces_another_only_if_it_is_their_merge() {
        let encodings: Vec<Bytes> = reachable_states().iter().map(KeyState::encode).collect();
        let outlined = |bytes| Some((Outline::read(bytes)?, KeyState::decode(bytes).unwrap()));
        let states: Vec<_> = encodings.iter().map(Bytes::as_ref).filter_map(outlined).collect();
        let mut replacements = 0;
        for (older_outline, older) in &states {
            for (_, newer) in states.iter().filter(|(outline, _)| outline.replaces(older_outline)) {
                let mut merged = older.clone();
                assert!(merged.merge(newer).changed, "{older:?} and {newer:?}");
                assert_eq!(merged, *newer, "{older:?}");
                replacements += 1;
            }
        }
        assert!(replacements > 100, "{replacements}");
    }
}
