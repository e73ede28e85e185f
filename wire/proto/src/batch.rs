//! Compressed batches: several frames in one, for links between data centres.
//!
//! A batch is `length: u32` as in any [frame](crate::frame), [`BATCH_VERSION`], the size of the uncompressed
//! frames as a little-endian `u32`, then those frames as one LZ4 block. Batches do not nest. Only nodes
//! exchange them.
//!
//! Invariant: unpacking allocates no more than the caller's limit, and no more than LZ4 can encode in the
//! bytes received.

use crate::frame::{FrameError, LENGTH_BYTES};
use alloc::vec;
use bytes::Bytes;

/// The version byte of a batch, in place of a frame's.
pub const BATCH_VERSION: u8 = 0x81;
/// Most frames in one batch.
pub const FRAMES_MAX: usize = 1024;
/// The length prefix, the version and the uncompressed size.
const HEADER_BYTES: usize = LENGTH_BYTES + 1 + size_of::<u32>();
/// LZ4 cannot compress by more than this factor.
const RATIO_MAX: usize = 255;

/// Whether a frame's content is a batch.
pub fn is_batch(content: &[u8]) -> bool {
    content.first() == Some(&BATCH_VERSION)
}

/// Compresses consecutive frames, each with its length prefix, into one frame. Incompressible frames grow by
/// about 0.4 %.
pub fn pack(frames: &[u8]) -> Result<Bytes, FrameError> {
    let too_long = |_| FrameError::TooLong(frames.len());
    let unpacked = u32::try_from(frames.len()).map_err(too_long)?;
    let mut batch = vec![0; HEADER_BYTES + lz4_flex::block::get_maximum_output_size(frames.len())];
    let (header, block) = batch.split_at_mut(HEADER_BYTES);
    let packed = lz4_flex::block::compress_into(frames, block).map_err(|_| FrameError::Malformed)?;
    let length = u32::try_from(HEADER_BYTES - LENGTH_BYTES + packed).map_err(too_long)?;
    header.copy_from_slice(&[&length.to_le_bytes()[..], &[BATCH_VERSION], &unpacked.to_le_bytes()].concat());
    batch.truncate(HEADER_BYTES + packed);
    Ok(batch.into())
}

/// Calls `each` with the content of every frame in a batch. `content` is the batch after its length prefix,
/// and `bytes_max` limits its uncompressed size.
pub fn unpack(
    content: &[u8],
    bytes_max: usize,
    mut each: impl FnMut(&[u8]) -> Result<(), FrameError>,
) -> Result<(), FrameError> {
    let (version, rest) = content.split_first().ok_or(FrameError::Empty)?;
    if *version != BATCH_VERSION {
        return Err(FrameError::Version(*version));
    }
    let (unpacked, block) = split_length(rest)?;
    if unpacked > bytes_max.min(block.len().saturating_mul(RATIO_MAX)) {
        return Err(FrameError::TooLong(unpacked));
    }
    let mut frames = vec![0; unpacked];
    if lz4_flex::block::decompress_into(block, &mut frames).ok() != Some(unpacked) {
        return Err(FrameError::Malformed);
    }
    let mut rest = frames.as_slice();
    for _ in 0..FRAMES_MAX {
        let (length, after) = split_length(rest)?;
        let (frame, after) = after.split_at_checked(length).ok_or(FrameError::Malformed)?;
        each(frame)?;
        if after.is_empty() {
            return Ok(());
        }
        rest = after;
    }
    Err(FrameError::Malformed)
}

fn split_length(bytes: &[u8]) -> Result<(usize, &[u8]), FrameError> {
    let (length, rest) = bytes.split_first_chunk().ok_or(FrameError::Malformed)?;
    Ok((usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX), rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn framed(contents: &[Vec<u8>]) -> Vec<u8> {
        let frame = |content: &Vec<u8>| [&(content.len() as u32).to_le_bytes()[..], content].concat();
        contents.iter().flat_map(frame).collect()
    }

    fn unpacked(batch: &[u8], bytes_max: usize) -> Result<Vec<Vec<u8>>, FrameError> {
        let mut contents = Vec::new();
        let collect = |content: &[u8]| {
            contents.push(content.to_vec());
            Ok(())
        };
        unpack(&batch[LENGTH_BYTES..], bytes_max, collect).map(|()| contents)
    }

    #[test]
    fn golden_batch_unpacks() {
        // Eleven bytes of frames: five literals, a match of five bytes at distance 5, and one more literal.
        let batch = [15, 0, 0, 0, 0x81, 11, 0, 0, 0, 0x51, 7, 0, 0, 0, b'a', 5, 0, 0x10, b'z'];
        assert_eq!(unpacked(&batch, 11), Ok(vec![b"a\x07\0\0\0az".to_vec()]));
        assert_eq!(
            pack(&framed(&[b"a".to_vec()])).unwrap()[..],
            [11, 0, 0, 0, 0x81, 5, 0, 0, 0, 0x50, 1, 0, 0, 0, b'a']
        );
    }

    #[test]
    fn size_and_frame_count_are_bounded() {
        let zeros = pack(&framed(&[vec![0; 1 << 20]])).unwrap();
        assert!(zeros.len() < 5000 && unpacked(&zeros, 2 << 20).is_ok());
        assert_eq!(unpacked(&zeros, 1 << 20), Err(FrameError::TooLong((1 << 20) + 4)));
        let claimed = [6, 0, 0, 0, BATCH_VERSION, 0, 0, 0, 1, 0];
        assert_eq!(unpacked(&claimed, usize::MAX), Err(FrameError::TooLong(1 << 24)));
        let of = |count| unpacked(&pack(&framed(&vec![vec![1]; count])).unwrap(), 1 << 20);
        assert_eq!(of(FRAMES_MAX).unwrap().len(), FRAMES_MAX);
        assert_eq!((of(FRAMES_MAX + 1), of(0)), (Err(FrameError::Malformed), Err(FrameError::Malformed)));
    }

    proptest! {
        #[test]
        fn frames_survive_packing(contents in prop::collection::vec(prop::collection::vec(0u8..3, 1..300), 1..20)) {
            let batch = pack(&framed(&contents)).unwrap();
            prop_assert_eq!(split_length(&batch).unwrap().0, batch.len() - LENGTH_BYTES);
            prop_assert_eq!(unpacked(&batch, 1 << 20), Ok(contents));
        }

        #[test]
        fn truncated_batches_are_rejected(cut in 1usize..30) {
            let batch = pack(&framed(&[(0..40).collect()])).unwrap();
            prop_assert!(unpacked(&batch[..batch.len() - cut], 1 << 20).is_err());
        }
    }
}
