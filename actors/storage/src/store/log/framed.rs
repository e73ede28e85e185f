//! Pieces of version 2: the version (1 byte), a frame for each record or part of one, and a trailer frame.

use super::{Content, DecodedPiece, PIECE_BYTES, SegmentWriter};
use crate::store::frame::{Frame, LogEnds, PieceTrailer, Salt, ValuePart};
use crate::store::tree_store::{StoreError, TreeStore, VALUE_BYTES_MAX};
use alloc::borrow::Cow;
use alloc::vec::Vec;
use anser_model::encoding::{put_length, put_varint};

pub(super) const VERSION: u8 = 2;

impl SegmentWriter {
    /// Like [`SegmentWriter::append`], in pieces of version 2. The log must be durable up to `durable`.
    pub(crate) fn append_framed(
        &mut self,
        trees: &impl TreeStore,
        content: &Content,
        salt: Salt,
        durable: &LogEnds,
    ) -> Result<u64, StoreError> {
        let segment = self.segment;
        let first = self.next;
        let bytes_before = self.bytes;
        let mut end_piece = |piece: &mut Vec<u8>, is_last: bool| {
            let trailer =
                PieceTrailer { segment, number: self.next, first, is_last, durable: durable.clone() };
            Frame::Trailer(trailer).put(piece, salt);
            self.put_piece(trees, piece)
        };
        let mut piece = Vec::with_capacity(VALUE_BYTES_MAX.min(2 * content.len()));
        piece.push(VERSION);
        for entry in content.entries() {
            let mut offset = 0;
            // An empty record also needs a frame.
            loop {
                if piece.len() >= PIECE_BYTES {
                    end_piece(&mut piece, false)?;
                    piece.clear();
                    piece.push(VERSION);
                }
                let part = ValuePart::of(entry.bytes, offset, PIECE_BYTES - piece.len());
                Frame::Record { segment, shard: entry.shard, lsn: entry.lsn, part }.put(&mut piece, salt);
                offset += part.bytes.len();
                if offset == part.total {
                    break;
                }
            }
        }
        end_piece(&mut piece, true)?;
        Ok(self.bytes - bytes_before)
    }
}

/// Verifies the frames of the piece at a position, and returns their content in the encoding of version 1.
pub(super) fn decode(segment: u64, sequence: u64, mut frames: &[u8]) -> Option<DecodedPiece<'static>> {
    let mut content = Vec::with_capacity(frames.len());
    loop {
        match Frame::take(&mut frames)? {
            Frame::Record { shard, lsn, part, .. } => {
                if part.offset == 0 {
                    put_varint(&mut content, u64::from(shard));
                    put_varint(&mut content, lsn.0);
                    put_length(&mut content, part.total);
                }
                content.extend_from_slice(part.bytes);
            }
            Frame::Trailer(trailer) if trailer.segment == segment && trailer.number == sequence => {
                let content = Cow::Owned(content);
                return Some(DecodedPiece { first: trailer.first, is_last: trailer.is_last, content });
            }
            _ => return None,
        }
    }
}
