//! The limits on a key's siblings: their number and their total size.
//!
//! Invariant: a write that supersedes all siblings is accepted however far merges have grown the state.

use super::{KeyState, SIBLING_BYTES_MAX, SIBLINGS_MAX, Stamp, Supersedes, Version, VersionBody, body_bytes};
use crate::id::RequestId;

impl KeyState {
    /// Whether a write respects the limits. Above the size limit, it must not increase the total.
    pub(super) fn has_capacity_for(&self, body: &VersionBody, seen: &Supersedes, stamp: Stamp) -> bool {
        // Cells share the frame with the siblings, unless the write sweeps them.
        let cells =
            if matches!(seen, Supersedes::Older | Supersedes::Ordered) { 0 } else { self.cells_bytes() };
        let present = total_bytes(self.live.iter()) + cells;
        let added = body_bytes(body) + cells;
        if self.live.len() < SIBLINGS_MAX && present + body_bytes(body) <= SIBLING_BYTES_MAX {
            return true;
        }
        let remaining = self.live.iter().filter(|(rid, version)| match seen {
            Supersedes::Nothing => true,
            Supersedes::Present | Supersedes::Older | Supersedes::Ordered => {
                stamp < Stamp { issued: version.issued, rid: *rid }
            }
            // A pruned context covers the older versions only through its watermark.
            Supersedes::Token { clocks, .. } => {
                clocks.watermark <= version.issued && !seen.covers(rid.hash64(), version)
            }
        });
        remaining.clone().count() < SIBLINGS_MAX
            && total_bytes(remaining) + added <= SIBLING_BYTES_MAX.max(present)
    }
}

fn total_bytes<'a>(versions: impl Iterator<Item = &'a (RequestId, Version)>) -> usize {
    versions.map(|(_, version)| body_bytes(&version.body)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{MintError, Minted, Write};
    use crate::{DotAuthor, Hlc, InstanceId, Key, KeyspaceId, NodeId, Token};

    /// Seven values of this size are exactly at the limit.
    const SEVENTH: usize = SIBLING_BYTES_MAX / 7;

    fn value(bytes: usize) -> VersionBody {
        VersionBody::Value(vec![0; bytes].into())
    }

    fn mint(
        state: &mut KeyState,
        node: u8,
        seq: u64,
        body: VersionBody,
        seen: Supersedes,
    ) -> Result<Minted, MintError> {
        let rid = RequestId { writer: node.into(), seq };
        let write = Write { rid, issued: Hlc::from_ms(seq), expires: None, body, seen, retry: false };
        state.mint(DotAuthor { node: NodeId([node; 16]), life: InstanceId(1) }, seq, &write)
    }

    /// The merged state of `nodes` replicas that each accepted `count` siblings in isolation.
    fn siblings(nodes: u8, count: u64, bytes: usize) -> KeyState {
        let mut merged = KeyState::default();
        let body = value(bytes);
        for node in 1..=nodes {
            let mut state = KeyState::default();
            for seq in 1..=count {
                mint(&mut state, node, seq, body.clone(), Supersedes::Nothing).unwrap();
            }
            merged.merge(&state);
        }
        merged
    }

    /// The context of a read, after its round trip through a client.
    fn context(state: &KeyState) -> Supersedes {
        let key = Key::new(&b"k"[..]).unwrap();
        let text = Token::of(state).seal(&[1; 32], KeyspaceId(1), &key);
        Token::open(&text, &[[1; 32]], KeyspaceId(1), &key).unwrap().into_supersedes()
    }

    #[test]
    fn one_byte_past_the_size_limit_is_refused_and_changes_nothing() {
        let full = siblings(1, 7, SEVENTH);
        let mut state = full.clone();
        assert_eq!(mint(&mut state, 1, 8, value(1), Supersedes::Nothing), Err(MintError::TooManySiblings));
        assert_eq!(mint(&mut state, 1, 7, value(SEVENTH), Supersedes::Nothing), Ok(Minted::Known), "a retry");
        assert!(state == full);
    }

    #[test]
    fn a_state_past_the_size_limit_accepts_only_writes_that_do_not_grow_it() {
        let first = context(&siblings(1, 1, SEVENTH));
        for (body, seen, is_accepted) in [
            (value(1), Supersedes::Nothing, false),
            (VersionBody::Tombstone, Supersedes::Nothing, true),
            (value(SEVENTH), first.clone(), true),
            (value(SEVENTH + 1), first, false),
        ] {
            assert_eq!(mint(&mut siblings(2, 7, SEVENTH), 1, 8, body, seen).is_ok(), is_accepted);
        }
    }

    #[test]
    fn a_state_merged_past_either_limit_keeps_every_sibling_until_one_write_resolves_it() {
        for (merged, count) in [(siblings(3, 7, SEVENTH), 21), (siblings(3, 64, 1), 192)] {
            assert_eq!(merged.live().len(), count);
            for seen in [context(&merged), Supersedes::Older, Supersedes::Present] {
                let mut resolved = merged.clone();
                mint(&mut resolved, 1, 100, value(SEVENTH), seen).unwrap();
                let mut replica = merged.clone();
                replica.merge(&resolved);
                assert_eq!((resolved.live().len(), replica.live().len()), (1, 1));
            }
        }
    }

    #[test]
    fn a_state_merged_past_the_version_limit_can_be_decoded() {
        let merged = siblings(3, 64, 1);
        assert_eq!(KeyState::decode(&merged.encode()).as_ref(), Ok(&merged));
        assert_eq!(KeyState::decode_without_values(&merged.encode()), Ok(merged.without_values()));
    }
}
