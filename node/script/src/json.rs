//! Converts between Lua values and JSON text, by the rules of Redis' Lua CJSON 2.1.
//!
//! Invariant: with the same [`JsonSettings`], the decoder reads everything that the encoder writes. Strings
//! are bytes, and need not be UTF-8.
//!
//! Not `serde_json`, since it rejects such strings and the numbers that CJSON accepts, and its tree of values
//! would take memory that the heap's limit does not count.

mod decoder;
mod encoder;

use crate::budget::{self, Stop};

pub(crate) use decoder::decode;
pub(crate) use encoder::encode;

/// Maximum nesting, whatever the settings allow. Each level takes stack space, and up to three of the 8,000
/// references that `mlua` can hold.
const DEPTH_MAX: usize = 1000;
/// The most significant digits that a script can ask for.
pub(crate) const DIGITS_MAX: usize = 14;

/// Stops the run beyond [`DEPTH_MAX`].
fn check_depth(lua: &mlua::Lua, depth: usize) -> mlua::Result<()> {
    if depth > DEPTH_MAX {
        return Err(budget::stop(lua, Stop::Library { limit: DEPTH_MAX, unit: "levels of JSON" }));
    }
    Ok(())
}

/// The options that a script can change. The defaults are those of Redis.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JsonSettings {
    pub(crate) encode_depth_max: usize,
    pub(crate) decode_depth_max: usize,
    /// The significant digits of an encoded number, from 1 to [`DIGITS_MAX`].
    pub(crate) digits: usize,
    pub(crate) non_finite: NonFinite,
    /// Whether the decoder accepts infinity, NaN, hexadecimal numbers, a plus sign and leading zeros.
    pub(crate) decodes_invalid_numbers: bool,
    /// An array is too sparse if its last index exceeds both `sparse_length_max` and this multiple of its
    /// number of elements. 0 allows every array.
    pub(crate) sparse_ratio: usize,
    pub(crate) sparse_length_max: usize,
    /// Whether an array that is too sparse becomes an object, instead of an error.
    pub(crate) converts_sparse_arrays: bool,
    /// Has no effect, since no buffer outlives a call.
    pub(crate) keeps_buffer: bool,
}

/// The encoding of infinity and NaN, which JSON lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NonFinite {
    Error,
    /// `inf`, `-inf` or `nan`.
    Name,
    Null,
}

impl Default for JsonSettings {
    fn default() -> JsonSettings {
        JsonSettings {
            encode_depth_max: DEPTH_MAX,
            decode_depth_max: DEPTH_MAX,
            digits: DIGITS_MAX,
            non_finite: NonFinite::Error,
            decodes_invalid_numbers: true,
            sparse_ratio: 2,
            sparse_length_max: 10,
            converts_sparse_arrays: false,
            keeps_buffer: true,
        }
    }
}
