//! The two tuples of a sorted set's member, which are each other's twins.
//!
//! ```text
//! by hash:  0 | hash of the member 6 | member                       content: the score's bits 8
//! by score: 1 | score in an order-preserving form 8 | member        no content
//! ```
//!
//! A range of scores is consecutive only in the second order. Its tombstone hides the scattered twins too,
//! since each of them has the score and the member that name its twin.

use bytes::Bytes;

pub(crate) const BY_HASH: u8 = 0;
pub(crate) const BY_SCORE: u8 = 1;
/// The name that separates the two orders.
pub(crate) const SCORES_START: &[u8] = &[BY_SCORE];
pub(crate) const HASH_PREFIX_BYTES: usize = 1 + 6;
pub(crate) const SCORE_PREFIX_BYTES: usize = 1 + 8;
const SIGN: u64 = 1 << 63;

/// A number that has the order of the scores, from the bits of one that is not -0.
pub(crate) fn order_of_bits(bits: u64) -> u64 {
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

/// The inverse of [`order_of_bits`].
pub(crate) fn bits_of_order(order: u64) -> u64 {
    if order & SIGN == 0 { !order } else { order & !SIGN }
}

/// The name of the tuple that ranks a member.
pub(crate) fn score_tuple(order: u64, member: &[u8]) -> Bytes {
    [SCORES_START, &order.to_be_bytes(), member].concat().into()
}

/// The member of a tuple by hash; `None` for any other tuple.
pub(super) fn hashed_member(name: &[u8]) -> Option<&[u8]> {
    name.get(HASH_PREFIX_BYTES..).filter(|_| name.first() == Some(&BY_HASH))
}

/// The name of the twin of a tuple by hash; `None` for any other tuple.
pub(super) fn twin_by_score(name: &[u8], content: &[u8]) -> Option<Bytes> {
    let bits = u64::from_be_bytes(content.try_into().ok()?);
    Some(score_tuple(order_of_bits(bits), hashed_member(name)?))
}
