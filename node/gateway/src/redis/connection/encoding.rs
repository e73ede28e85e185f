//! A large reply, which is encoded over several turns of its connection.
//!
//! Invariant (I-172): its encoded size is charged before the first step. The steps never wait for the client,
//! so the reads that wait for them cannot depend on a client either.

use super::replies::Due;
use crate::store::{ListedElements, Store};
use anser_resp::{Frame, FrameEncoder};
use bytes::BytesMut;

/// A reply with up to this much memory is encoded in one step.
pub(super) const SMALL_BYTES_MAX: usize = 16 << 10;
/// The encoding of one turn takes about as long as copying this many bytes.
pub(super) const TURN_COST_MAX: usize = 4 << 20;
/// The typical size of an element's encoding, besides its content.
const ELEMENT_BYTES: usize = 8;

pub(super) struct Encoding {
    encoder: FrameEncoder,
    /// The expected size of the remaining output.
    unencoded_bytes: usize,
    /// The elements of the replies that wait only for this one.
    queued_elements: usize,
    _elements: ListedElements,
}

impl Encoding {
    pub(super) fn new(store: &Store, reply: Due, queued_elements: usize) -> Encoding {
        Encoding {
            encoder: FrameEncoder::new(reply.frame, reply.protocol),
            unencoded_bytes: reply.bytes - surplus_bytes(reply.elements),
            queued_elements,
            _elements: store.hold_elements((reply.elements + queued_elements) * size_of::<Frame>()),
        }
    }

    pub(super) fn unencoded_bytes(&self) -> usize {
        self.unencoded_bytes
    }

    /// The memory of the queued replies that is not charged, since it delays large reads instead.
    pub(super) fn queued_surplus_bytes(&self) -> usize {
        surplus_bytes(self.queued_elements)
    }

    /// Encodes as much as `allowance` permits, and deducts the work from it. Returns whether it has finished.
    pub(super) fn advance(&mut self, allowance: &mut usize, out: &mut BytesMut) -> bool {
        let before = out.len();
        *allowance = allowance.saturating_sub(self.encoder.advance(*allowance, out));
        self.unencoded_bytes = self.unencoded_bytes.saturating_sub(out.len() - before);
        self.encoder.has_finished()
    }
}

/// The memory that elements take beyond the size of their encoding.
fn surplus_bytes(elements: usize) -> usize {
    elements * (size_of::<Frame>() - ELEMENT_BYTES)
}
