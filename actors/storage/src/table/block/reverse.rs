//! A cursor over a block's entries in descending order.
//!
//! Prefix-compressed keys can only be decoded forwards. The cursor therefore decodes the entries after one
//! restart point onto a stack, and pops them.

use super::{BadBlock, BlockCursor, StateRef, restart_before, split};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// A descending cursor. None of its methods panics on a malformed block.
#[derive(Debug)]
pub struct ReverseCursor {
    block: Bytes,
    /// The offset of the restart point from which the stack was decoded.
    restart: usize,
    /// The concatenated keys of the stack.
    keys: Vec<u8>,
    /// For each entry, the start of its key in `keys` and the location of its state.
    stack: Vec<(usize, Range<usize>)>,
}

impl ReverseCursor {
    /// A cursor at the last entry whose key is less than `key`.
    pub fn below(block: Bytes, key: &[u8]) -> Result<ReverseCursor, BadBlock> {
        let (entries, restarts) = split(&block)?;
        let end = entries.len();
        let restart = restart_before(entries, restarts, key)?;
        let mut cursor = ReverseCursor {
            block,
            restart,
            keys: Vec::new(),
            stack: Vec::with_capacity(super::RESTART_INTERVAL),
        };
        cursor.push_entries(end, Some(key))?;
        cursor.refill()?;
        Ok(cursor)
    }

    /// The current key and state; `None` at the end.
    pub fn entry(&self) -> Option<(&[u8], StateRef<'_>)> {
        let (key_start, state) = self.stack.last()?;
        let state = self.block.get(state.clone())?;
        Some((self.keys.get(*key_start..)?, StateRef { within: &self.block, state }))
    }

    /// Moves to the entry with the next smaller key.
    pub fn advance(&mut self) -> Result<(), BadBlock> {
        if let Some((key_start, _)) = self.stack.pop() {
            self.keys.truncate(key_start);
        }
        self.refill()
    }

    /// Continues at the previous restart point if the stack is empty.
    fn refill(&mut self) -> Result<(), BadBlock> {
        if !self.stack.is_empty() {
            return Ok(());
        }
        let (_, restarts) = split(&self.block)?;
        let mut offsets = restarts.iter().map(|offset| u32::from_le_bytes(*offset) as usize);
        let Some(previous) = offsets.rfind(|offset| *offset < self.restart) else { return Ok(()) };
        let end = core::mem::replace(&mut self.restart, previous);
        self.push_entries(end, None)
    }

    /// Decodes the entries from the restart point up to the offset `end`, or up to the key `below`.
    fn push_entries(&mut self, end: usize, below: Option<&[u8]>) -> Result<(), BadBlock> {
        let mut forwards = BlockCursor::at(self.block.clone(), self.restart, end)?;
        while let Some((key, _)) = forwards.entry().filter(|(key, _)| below.is_none_or(|below| *key < below))
        {
            if self.stack.len() == super::RESTART_INTERVAL {
                return Err(BadBlock);
            }
            self.stack.push((self.keys.len(), forwards.state.clone()));
            self.keys.extend_from_slice(key);
            forwards.advance()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::block::BlockWriter;

    fn descend(block: Bytes, below: u8) -> Result<Vec<(Vec<u8>, Bytes)>, BadBlock> {
        let mut cursor = ReverseCursor::below(block, &[b'k', below])?;
        let mut found = Vec::new();
        while let Some((key, state)) = cursor.entry() {
            found.push((key.to_vec(), state.share()));
            cursor.advance()?;
        }
        Ok(found)
    }

    fn odd_keys() -> Vec<u8> {
        let mut writer = BlockWriter::default();
        (1..100).step_by(2).for_each(|number| writer.push(&[b'k', number], &[number]));
        writer.finish()
    }

    #[test]
    fn cursor_descends_from_every_key_across_restart_points() {
        for below in 0..102 {
            let numbers = (1..below.min(100)).step_by(2).rev();
            let expected: Vec<_> =
                numbers.map(|number| (vec![b'k', number], Bytes::from(vec![number]))).collect();
            assert_eq!(descend(odd_keys().into(), below), Ok(expected));
        }
    }

    #[test]
    fn damaged_block_ends_or_fails() {
        let block = odd_keys();
        for at in 0..block.len() {
            for bit in 0..8 {
                let mut damaged = block.clone();
                damaged[at] ^= 1 << bit;
                assert!(descend(damaged.into(), 200).map_or(0, |found| found.len()) < block.len());
            }
        }
    }
}
