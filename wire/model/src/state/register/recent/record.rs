//! One recent result, in its plain form. Numbers are sizes in bytes.
//!
//! ```text
//! request ID hash 8 | issued 8 | was retry 1 | length | replies
//! ```

use crate::encoding::{ByteReader, put_length_prefixed};
use crate::hlc::Hlc;
use alloc::vec::Vec;

pub(super) const ENCODED_BYTES_MIN: usize = 8 + 8 + 1 + 1;

pub(in crate::state::register) struct Record<'a> {
    pub hash: u64,
    pub issued: Hlc,
    pub was_retry: bool,
    /// A `Vec<Reply>` in postcard; empty for a reply that its receiver has confirmed.
    pub replies: &'a [u8],
}

impl Record<'_> {
    pub(super) fn encode_into(&self, out: &mut Vec<u8>) {
        out.reserve(size_of::<Record<'_>>() + self.replies.len());
        out.extend_from_slice(&self.hash.to_le_bytes());
        out.extend_from_slice(&self.issued.0.to_le_bytes());
        out.push(u8::from(self.was_retry));
        put_length_prefixed(out, self.replies);
    }
}

/// The records in `bytes`, each with its encoding, up to the first malformed one.
pub(super) fn records(bytes: &[u8]) -> impl Iterator<Item = (Record<'_>, &[u8])> {
    let mut reader = ByteReader::new(bytes);
    core::iter::from_fn(move || {
        let start = reader.rest();
        let hash = reader.u64()?;
        let issued = Hlc(reader.u64()?);
        let was_retry = reader.byte().filter(|byte| *byte <= 1)? == 1;
        let length = reader.count(1)?;
        let replies = reader.take(length)?;
        let encoded = start.get(..start.len() - reader.rest().len())?;
        Some((Record { hash, issued, was_retry, replies }, encoded))
    })
}
