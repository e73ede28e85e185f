//! Reads the outline of an encoded state with a single version, which is the state of most keys.
//!
//! A replica needs no more to answer a digest read, or to see that another state replaces this one. An
//! outline borrows from the encoding, and so allocates nothing. Any other state is decoded.
//!
//! Invariant: only an encoding that [`KeyState::decode`] accepts has an outline, and both give the same
//! answers.

use super::codec::{FLAG_EXPIRES, FLAG_TOMBSTONE, KIND, KIND_WITH_WATERMARK};
use super::{DIGEST_VERSION, DOT_HASH_BYTES, KeyState, Stamp, dot_hash_input};
use crate::context::{ENTRY_BYTES_MIN, read_entry};
use crate::encoding::ByteReader;
use crate::hlc::Hlc;
use crate::id::{Dot, RequestId};

/// A state with one version and one dot, and without stubs, cells and superseded requests. Its watermark is
/// that version, if it has one.
struct Outline<'a> {
    context: ContextEntries<'a>,
    dot: Dot,
    stamp: Stamp,
    is_tombstone: bool,
}

/// The entries of an encoded context, each as the last dot that it covers.
#[derive(Clone)]
struct ContextEntries<'a> {
    reader: ByteReader<'a>,
    remaining: usize,
}

impl KeyState {
    /// [`KeyState::newest`] of an encoded state with a single version. `None` if the state must be decoded.
    pub fn encoded_newest(state: &[u8]) -> Option<Hlc> {
        Outline::read(state).map(|outline| outline.stamp.issued)
    }

    /// [`KeyState::digest`] of an encoded state with a single version. `None` if the state must be decoded.
    pub fn encoded_digest(state: &[u8]) -> Option<u64> {
        let outline = Outline::read(state)?;
        let mut input = [DIGEST_VERSION; 1 + DOT_HASH_BYTES];
        let [_, dot @ ..] = &mut input;
        *dot = dot_hash_input(&outline.dot, u8::from(outline.is_tombstone));
        Some(xxhash_rust::xxh3::xxh3_64(&input))
    }

    /// Whether merging this state into an encoded one certainly changes that into this state. It is so after
    /// a blind write that has seen the key's only version.
    pub fn replaces_encoded(&self, older: &[u8]) -> bool {
        let Some(watermark) = self.watermark.filter(|_| self.superseded.is_empty() && !self.has_cells())
        else {
            return false;
        };
        let Some(mut older) = Outline::read(older) else { return false };
        // The older context must not have seen a live version, or the merge would drop that version.
        let is_news = |last: &Dot| {
            let mut dots = self.live.iter().flat_map(|(_, version)| &version.dots);
            dots.all(|dot| dot.actor != last.actor || dot.counter > last.counter)
        };
        older.stamp < watermark
            && self.find(&older.stamp.rid).is_err()
            && older.context.all(|last| self.context.contains(&last) && is_news(&last))
    }
}

impl<'a> Outline<'a> {
    /// `None` for any other state, and for a malformed one. The [codec](super::codec) describes the fields.
    fn read(state: &'a [u8]) -> Option<Outline<'a>> {
        let mut reader = ByteReader::new(state);
        // The empty superseded set, and the watermark as a reference to the version.
        let ending: &[u8] = match reader.byte()? {
            KIND => &[0],
            KIND_WITH_WATERMARK => &[0, 1],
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
        if flags & FLAG_EXPIRES != 0 {
            reader.canonical_varint()?;
        }
        let is_tombstone = flags & FLAG_TOMBSTONE != 0;
        if !is_tombstone {
            let value_bytes = reader.count(1)?;
            reader.take(value_bytes)?;
        }
        let dot = Dot { actor: last.actor, counter };
        let stamp = Stamp { issued, rid };
        reader.rest().iter().eq(ending).then_some(Outline { context, dot, stamp, is_tombstone })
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

    fn next(&mut self) -> Option<Dot> {
        self.remaining = self.remaining.checked_sub(1)?;
        read_entry(&mut self.reader).map(|(actor, counter)| Dot { actor, counter })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{DotAuthor, InstanceId, NodeId};
    use crate::state::{Supersedes, VersionBody, Write};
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
                if let Some(answers) =
                    KeyState::encoded_newest(&changed).zip(KeyState::encoded_digest(&changed))
                {
                    let decoded = KeyState::decode(&changed).unwrap();
                    assert_eq!(answers, (decoded.newest(), decoded.digest()));
                }
                assert!(Outline::read(&encoded[..at]).is_none());
            }
            outlines += 1;
        }
        assert!(outlines > 20, "{outlines}");
    }

    #[test]
    fn state_replaces_another_only_if_it_is_their_merge() {
        let states = reachable_states();
        let mut replacements = 0;
        for older in &states {
            let encoded = older.encode();
            for newer in states.iter().filter(|newer| newer.replaces_encoded(&encoded)) {
                let mut merged = older.clone();
                assert!(merged.merge(newer).changed, "{older:?} and {newer:?}");
                assert_eq!(merged, *newer, "{older:?}");
                replacements += 1;
            }
        }
        assert!(replacements > 100, "{replacements}");
    }
}
