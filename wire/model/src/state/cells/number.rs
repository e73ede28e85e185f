//! The fixed-point numbers in which shares count: units of 10^-17 for text, and of 2^-64 for scores.
//!
//! Unlike floating-point sums, these do not depend on the order of the increments. The range is narrower than
//! 128 bits allow, so that 90 writers can add the largest number concurrently without overflow.

use crate::types::operation::{Kind, Score, decimal};
use bytes::Bytes;

/// The largest magnitude of a number in text: 2^64.
const TEXT_UNITS_MAX: u128 = decimal::ONE.cast_unsigned() << 64;
/// The score 1: 2^64 units.
const SCORE_ONE: f64 = (1_u128 << 64) as f64;
/// The largest magnitude of a score: 2^53.
const SCORE_MAX: f64 = (1_u64 << 53) as f64;

/// The number in an element's content; `None` if it is no number or is out of range.
pub(super) fn parse(kind: Kind, content: &[u8]) -> Option<i128> {
    match kind {
        Kind::Map | Kind::String => {
            decimal::parse(content).filter(|units| units.unsigned_abs() <= TEXT_UNITS_MAX)
        }
        Kind::SortedSet => {
            let score = Score::from_bytes(content)?.get();
            (-SCORE_MAX..=SCORE_MAX).contains(&score).then_some((score * SCORE_ONE) as i128)
        }
        Kind::Set | Kind::List | Kind::Stream => None,
    }
}

/// The content of an element with this number.
pub(super) fn format(kind: Kind, units: i128) -> Bytes {
    match kind {
        Kind::SortedSet => Score::new(units as f64 / SCORE_ONE).map(Score::to_bytes).unwrap_or_default(),
        Kind::Map | Kind::String | Kind::Set | Kind::List | Kind::Stream => decimal::format(units),
    }
}

/// [`parse`], but only if formatting the number gives the same content.
pub(super) fn parse_exact(kind: Kind, content: &[u8]) -> Option<i128> {
    parse(kind, content).filter(|units| format(kind, *units) == content)
}
