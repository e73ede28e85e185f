//! The entry point through which `tests/fuzz` reaches the decoders of a segment.

use super::preamble::{Preamble, frame};
use crate::backup::format::fuzzing::{segment_body, segment_header};
use crate::backup::format::{BackupEncoder, BackupSummary, BadBackup, SegmentItem, SegmentReader};
use bytes::Bytes;

/// Reads `input` as a segment, as a preamble with a correct hash, and as the records of a body with correct
/// checksums. Returns whether any of these is valid.
///
/// # Panics
/// If valid content does not survive encoding and reading it again.
pub fn read_segment(input: &[u8]) -> bool {
    let mut is_valid = false;
    for segment in [input.to_vec(), frame(input)] {
        is_valid |= Preamble::unseal(&Bytes::copy_from_slice(&segment)).is_ok();
        if let Ok(mut preamble) = Preamble::decode(&segment, segment.len() as u64) {
            let sealed = preamble.seal(input);
            assert_eq!(Preamble::unseal(&sealed), Ok((preamble, Bytes::copy_from_slice(input))));
            is_valid = true;
        }
    }
    let Ok(items) = decode_items(&segment_body(input)) else { return is_valid };
    let (mut encoder, mut body) = BackupEncoder::start(segment_header());
    for (keyspace, item) in &items {
        encoder.keyspace(*keyspace);
        body.extend(encoder.item(item.clone()));
    }
    let summary = BackupSummary { keys: encoder.keys(), ..BackupSummary::default() };
    body.extend(encoder.finish(summary));
    assert_eq!(decode_items(&body).ok(), Some(items));
    true
}

/// All items of a body, each with the index of its keyspace.
pub fn decode_items(body: &[u8]) -> Result<Vec<(usize, SegmentItem)>, BadBackup> {
    let mut reader = SegmentReader::open(body)?;
    std::iter::from_fn(|| reader.next().transpose()).collect()
}
