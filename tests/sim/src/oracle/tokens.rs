//! Decodes context tokens, and determines which writes they cover.

use super::Oracle;
use anser_model::state::{SUPERSEDED_MAX, Supersedes};
use anser_model::{Context, Token};

impl Oracle {
    /// Decodes a token into its dots, including the forgotten ones, and its request ID hashes.
    pub fn open(&self, slot: usize, token: &str) -> Result<(Context, Vec<u64>), String> {
        match self.decode_token(slot, token)? {
            Supersedes::Token { mut context, rids, clocks } => {
                self.restore_context(slot, &mut context, clocks.watermark);
                Ok((context, rids))
            }
            Supersedes::Present | Supersedes::Nothing | Supersedes::Older | Supersedes::Ordered => {
                Err("a context token without a context".into())
            }
        }
    }

    fn decode_token(&self, slot: usize, token: &str) -> Result<Supersedes, String> {
        let slot = &self.slots[slot];
        let token = Token::open(token, &self.initial.mac_keys, slot.keyspace, &slot.key);
        Ok(token.map_err(|error| format!("invalid context token: {error}"))?.into_supersedes())
    }

    /// The writes that a token covers: those whose request IDs it lists and, until the key's history can
    /// overflow, those whose dots it all contains.
    ///
    /// One dot is not enough: a write minted twice may have been superseded by timestamp under one dot, which
    /// records no request ID, and be new to the token under the other.
    pub fn seen(&self, slot: usize, context: &Context, rids: &[u64]) -> Vec<usize> {
        let mut seen: Vec<usize> = rids.iter().filter_map(|hash| self.by_hash.get(hash)).copied().collect();
        let writes = &self.slots[slot].writes;
        if writes.len() < SUPERSEDED_MAX {
            let has_dots = |write: &usize| {
                let dots = &self.writes[*write].dots;
                !dots.is_empty() && dots.iter().all(|dot| context.contains(dot))
            };
            seen.extend(writes.iter().copied().filter(has_dots));
            seen.sort_unstable();
            seen.dedup();
        }
        seen
    }

    /// Whether the token of `newer` covers every mint of `older`.
    ///
    /// The receipt of a write beside a blind write omits the watermark, since its client has not seen the
    /// blind write. It still has the dots that the watermark removed, but does not cover a later mint of
    /// their writes. Only the blind write supersedes that mint.
    pub fn token_covers(&self, newer: usize, older: usize) -> bool {
        let written = &self.writes[older];
        let may_miss_mint = written.dots.len() > 1
            && written.seen_by_dots_alone.contains(&newer)
            && self.blind_superseders(older).next().is_some();
        written.seen_by.binary_search(&newer).is_ok() && !may_miss_mint
    }

    /// Marks the writes in `seen` that the token of `write` covers by their dots only.
    pub fn note_seen_by_dots_alone(&mut self, write: usize, seen: &[usize], token: &str) {
        let decoded = self.decode_token(self.writes[write].slot, token);
        let Ok(Supersedes::Token { rids, clocks, .. }) = decoded else { return };
        for older in seen {
            let written = &mut self.writes[*older];
            if !rids.contains(&written.hash) && clocks.watermark <= written.issued {
                written.seen_by_dots_alone.push(write);
            }
        }
    }

    /// Marks the writes in `seen` that a token covers by request ID only.
    pub fn note_named_by_id(&mut self, seen: &[usize], context: &Context) {
        for write in seen {
            let written = &mut self.writes[*write];
            written.named_by_id |= !written.dots.iter().any(|dot| context.contains(dot));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Cluster;
    use crate::{Options, profile};
    use anser_model::state::{VersionBody, Write};
    use anser_model::{DotAuthor, Hlc, InstanceId, KeyState, RequestId};

    const SLOT: usize = 0;

    fn write(seq: u64, seen: Supersedes) -> Write {
        let rid = RequestId { writer: 1, seq };
        let body = VersionBody::Value("value".into());
        Write { rid, issued: Hlc::from_ms(seq), expires: None, body, seen, retry: false }
    }

    /// Mints a write on a node, and returns the node's state.
    fn mint(oracle: &mut Oracle, node: usize, write: &Write) -> KeyState {
        if oracle.write_of(&write.rid).is_none() {
            oracle.begin(write.rid, SLOT, write.issued, false, Vec::new());
        }
        let author = DotAuthor { node: oracle.ids[node], life: InstanceId(1) };
        let mut state = KeyState::clone(oracle.stores[node].memory(SLOT));
        state.mint(author, write.rid.seq, write).unwrap();
        let lsn = anser_machine::Lsn(write.rid.seq);
        oracle.append(node, 0, lsn, SLOT, &state.encode(), &|dot| dot.actor == author);
        state
    }

    #[test]
    fn late_mint_is_covered_by_a_read_but_not_by_a_receipt_beside_the_blind_write() {
        for is_read in [true, false] {
            let mut oracle = Cluster::new(1, profile("calm").unwrap(), Options::default()).oracle;
            let retried = write(1, Supersedes::Nothing);
            let sibling = write(3, Supersedes::Nothing);
            mint(&mut oracle, 0, &retried);
            mint(&mut oracle, 0, &write(2, Supersedes::Older));
            let state = mint(&mut oracle, 0, &sibling);

            let token = if is_read { Token::of(&state) } else { Token::of_write(&state, &sibling.rid) };
            let slot = &oracle.slots[SLOT];
            let text = token.seal(&oracle.initial.mac_keys[0], slot.keyspace, &slot.key);
            let next = write(4, token.into_supersedes());
            let (context, rids) = oracle.open(SLOT, &text).unwrap();
            let seen = oracle.seen(SLOT, &context, &rids);
            let newer = oracle.begin(next.rid, SLOT, next.issued, false, seen.clone());
            oracle.note_seen_by_dots_alone(newer, &seen, &text);
            let older = oracle.write_of(&retried.rid).unwrap();
            assert!(oracle.token_covers(newer, older));

            mint(&mut oracle, 1, &retried);
            let mut stale = mint(&mut oracle, 1, &next);
            let is_superseded = |state: &KeyState| state.live().iter().all(|(rid, _)| *rid != retried.rid);
            assert_eq!(is_superseded(&stale), is_read);
            assert_eq!(oracle.token_covers(newer, older), is_read);

            stale.merge(&state);
            assert!(is_superseded(&stale));
        }
    }
}
