//! A slot's value as frames. Both copies of the slot consist of the same frames.

use super::PIECE_BYTES;
use crate::store::frame::{Frame, Salt, ValuePart};
use alloc::vec::Vec;
use bytes::Bytes;

/// One write of a slot, encoded.
#[derive(Debug)]
pub struct FramedSlot {
    pub(crate) name: u8,
    pub(crate) generation: u64,
    pub(super) frames: Vec<Vec<u8>>,
}

impl FramedSlot {
    pub(crate) fn new(salt: Salt, name: u8, generation: u64, value: &[u8]) -> FramedSlot {
        let hash = xxhash_rust::xxh3::xxh3_64(value);
        let mut frames = Vec::new();
        // An empty value also needs a frame.
        for offset in (0..value.len().max(1)).step_by(PIECE_BYTES) {
            let part = ValuePart::of(value, offset, PIECE_BYTES);
            let mut frame = Vec::new();
            Frame::Slot { name, generation, hash, part }.put(&mut frame, salt);
            frames.push(frame);
        }
        FramedSlot { name, generation, frames }
    }

    /// The content of the second copy's file.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        self.frames.concat()
    }
}

/// The value in consecutive frames.
pub(super) fn value_of(mut frames: &[u8]) -> Option<Bytes> {
    let mut value = Vec::with_capacity(frames.len());
    while !frames.is_empty() {
        let Frame::Slot { part, .. } = Frame::take(&mut frames)? else { return None };
        value.extend_from_slice(part.bytes);
    }
    Some(value.into())
}
