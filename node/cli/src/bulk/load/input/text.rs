//! Streaming conversion from any encoding to UTF-8.
//!
//! A malformed sequence becomes a byte that is invalid in UTF-8, so that only its row is rejected and
//! reported.

use encoding_rs::{Decoder, DecoderResult, Encoding};
use std::io::{BufRead, Read, Result};

/// A byte that never occurs in UTF-8.
const INVALID_UTF8: u8 = 0xff;
/// Size of the output buffer.
const CHUNK_BYTES: usize = 16 * 1024;

/// A reader that converts its source to UTF-8.
pub(super) struct AsUtf8<R> {
    source: R,
    decoder: Decoder,
    ended: bool,
    text: Vec<u8>,
    taken: usize,
}

impl<R: BufRead> AsUtf8<R> {
    pub fn of(source: R, encoding: &'static Encoding) -> AsUtf8<R> {
        let decoder = encoding.new_decoder_without_bom_handling();
        AsUtf8 { source, decoder, ended: false, text: Vec::new(), taken: 0 }
    }

    fn decode(&mut self) -> Result<()> {
        self.taken = 0;
        self.text.resize(CHUNK_BYTES, 0);
        let mut written = 0;
        while written == 0 && !self.ended {
            let chunk = self.source.fill_buf()?;
            let last = chunk.is_empty();
            let (result, read, new) =
                self.decoder.decode_to_utf8_without_replacement(chunk, &mut self.text, last);
            self.source.consume(read);
            written = new;
            match result {
                DecoderResult::InputEmpty => self.ended = last,
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(..) => {
                    self.text.insert(written, INVALID_UTF8);
                    written += 1;
                }
            }
        }
        self.text.truncate(written);
        Ok(())
    }
}

impl<R: BufRead> BufRead for AsUtf8<R> {
    fn fill_buf(&mut self) -> Result<&[u8]> {
        if self.taken >= self.text.len() {
            self.decode()?;
        }
        Ok(self.text.get(self.taken..).unwrap_or_default())
    }

    fn consume(&mut self, bytes: usize) {
        self.taken += bytes;
    }
}

impl<R: BufRead> Read for AsUtf8<R> {
    fn read(&mut self, out: &mut [u8]) -> Result<usize> {
        let read = self.fill_buf()?.read(out)?;
        self.consume(read);
        Ok(read)
    }
}
