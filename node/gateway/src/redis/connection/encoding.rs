//! A large reply, which is encoded over several turns of its connection.
//!
//! Invariant (I-172): its encoded size is charged before the first step. The steps never wait for the client,
//! so the reads that wait for them cannot depend on a client either.

use crate::redis::outcome::count_frames;
use crate::store::{ListedElements, Store};
use anser_resp::{Encoder, Frame, Protocol};
use bytes::BytesMut;

/// A reply with up to this much memory is encoded in one step.
pub(super) const SMALL_BYTES_MAX: usize = 16 << 10;
/// The encoding of one turn takes about as long as copying this many bytes.
pub(super) const TURN_COST_MAX: usize = 4 << 20;
/// The typical size of an element's encoding, besides its content.
const ELEMENT_BYTES: usize = 8;

pub(super) struct Encoding {
    encoder: Encoder,
    /// The expected size of the remaining output.
    unencoded_bytes: usize,
    _elements: ListedElements,
}

impl Encoding {
    /// `memory_bytes` is that of the frame.
    pub(super) fn new(store: &Store, frame: Frame, memory_bytes: usize, protocol: Protocol) -> Encoding {
        let elements = count_frames(&frame);
        let element_bytes = elements * size_of::<Frame>();
        Encoding {
            encoder: Encoder::new(frame, protocol),
            unencoded_bytes: memory_bytes.saturating_sub(element_bytes) + elements * ELEMENT_BYTES,
            _elements: store.hold_elements(element_bytes),
        }
    }

    pub(super) fn unencoded_bytes(&self) -> usize {
        self.unencoded_bytes
    }

    /// Encodes as much as `allowance` permits, and deducts the work from it. Returns whether it has finished.
    pub(super) fn advance(&mut self, allowance: &mut usize, out: &mut BytesMut) -> bool {
        let before = out.len();
        *allowance = allowance.saturating_sub(self.encoder.advance(*allowance, out));
        self.unencoded_bytes = self.unencoded_bytes.saturating_sub(out.len() - before);
        self.encoder.has_finished()
    }
}
