//! The scores of sorted sets.

use alloc::format;
use bytes::Bytes;
use core::cmp::Ordering;
use core::fmt;
use serde::{Deserialize, Serialize};

/// Whole scores up to this magnitude are printed as integers, with all their digits.
const INTEGER_MAX: f64 = (1_u64 << 62) as f64;

/// The score of a sorted set's member: a 64-bit floating-point number that is never NaN. 0 equals -0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Score(f64);

impl Score {
    /// The score of a plain set's members in unions and intersections.
    pub const ONE: Score = Score(1.0);

    /// `None` for NaN.
    pub fn new(number: f64) -> Option<Score> {
        (!number.is_nan()).then_some(Score(number))
    }

    /// The number.
    pub fn get(self) -> f64 {
        self.0
    }

    /// The content of a member with this score: its IEEE 754 bits, big-endian. -0 is stored as 0, as in a
    /// small sorted set of Redis.
    pub fn to_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&(self.0 + 0.0).to_be_bytes())
    }

    /// The inverse of [`Score::to_bytes`].
    pub fn from_bytes(content: &[u8]) -> Option<Score> {
        Score::new(f64::from_be_bytes(content.try_into().ok()?))
    }
}

impl Eq for Score {}

impl Ord for Score {
    fn cmp(&self, other: &Score) -> Ordering {
        self.0.partial_cmp(&other.0).unwrap_or(Ordering::Equal)
    }
}

impl PartialOrd for Score {
    fn partial_cmp(&self, other: &Score) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<'de> Deserialize<'de> for Score {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Score, D::Error> {
        Score::new(f64::deserialize(deserializer)?).ok_or_else(|| serde::de::Error::custom("a score is NaN"))
    }
}

/// The notation of Redis 7.2: the shortest digits that identify the number, with an exponent only for very
/// large and very small numbers; `inf` and `-inf`.
impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.0;
        if number == 0.0 || number.is_infinite() {
            return write!(f, "{number}");
        }
        if number.abs() <= INTEGER_MAX && number == (number as i64) as f64 {
            return write!(f, "{}", number as i64);
        }
        let scientific = format!("{number:e}");
        let (mantissa, exponent) = scientific.split_once('e').ok_or(fmt::Error)?;
        let exponent: i32 = exponent.parse().map_err(|_| fmt::Error)?;
        let digits = mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
        let last_digit_exponent = exponent - (digits - 1);
        if (-6..=7).contains(&last_digit_exponent) || (last_digit_exponent < 0 && exponent.abs() < 4) {
            write!(f, "{number}")
        } else {
            write!(f, "{mantissa}e{exponent:+}")
        }
    }
}
