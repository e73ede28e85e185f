//! Opens a file, pipe or stdin as UTF-8 text, decompressing and decoding it as needed.
//!
//! Compression and encoding are detected from the content (magic bytes, a byte order mark, or the zero bytes
//! of UTF-16), never from the file name. Known binary formats are refused with advice on converting them.

mod text;
mod zstd;

use super::lines::{fill, unreadable};
use crate::bulk::saved::MAGIC;
use crate::failure::Failure;
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use flate2::bufread::MultiGzDecoder;
use indicatif::ProgressBar;
use std::fs::File;
use std::io::{BufRead, BufReader, Cursor, Read, Seek};
use std::path::Path;
use text::AsUtf8;
use zstd::ZstdFrames;

/// Number of leading bytes that identify a format.
const HEAD_BYTES: u64 = 8;
/// Maximum depth of nested compression.
const LAYERS_MAX: usize = 2;
/// Maximum size of piped input that is spooled to disk in order to be read twice.
const SPOOL_BYTES_MAX: u64 = 64 * 1024 * 1024 * 1024;

/// A byte stream that can be read once.
pub(super) type ByteStream = Box<dyn BufRead + Send>;

/// The input of `load`.
pub(super) enum LoadInput {
    /// A regular file, which can be rewound.
    File(File),
    /// Stdin or a pipe, which can be read only once.
    Stream(Box<dyn Read + Send>),
}

impl LoadInput {
    /// Opens a file; `-` is stdin.
    pub fn open(path: &Path) -> Result<LoadInput, Failure> {
        if path == Path::new("-") {
            return Ok(LoadInput::Stream(Box::new(std::io::stdin())));
        }
        let file = File::open(path).map_err(Failure::usage)?;
        let kind = file.metadata().map_err(Failure::usage)?;
        if kind.is_dir() {
            return Err(Failure::usage("this is a directory, not a file"));
        }
        Ok(if kind.is_file() { LoadInput::File(file) } else { LoadInput::Stream(Box::new(file)) })
    }

    /// The size in bytes, if known.
    pub fn length(&self) -> Option<u64> {
        match self {
            LoadInput::File(file) => file.metadata().ok().map(|file| file.len()),
            LoadInput::Stream(_) => None,
        }
    }

    /// Returns two handles, to be read one after the other. A stream is first copied to an anonymous
    /// temporary file.
    pub fn twice(self) -> Result<(LoadInput, LoadInput), Failure> {
        let file = match self {
            LoadInput::File(file) => file,
            LoadInput::Stream(stream) => {
                let no_copy = |reason: std::io::Error| {
                    Failure::usage(format!(
                        "--verify reads its input twice and cannot buffer it in {}: {reason}; set TMPDIR or \
                         pass a file",
                        std::env::temp_dir().display()
                    ))
                };
                let mut file = tempfile::tempfile().map_err(no_copy)?;
                let copied = std::io::copy(&mut stream.take(SPOOL_BYTES_MAX), &mut file).map_err(no_copy)?;
                if copied == SPOOL_BYTES_MAX {
                    return Err(Failure::usage("the piped input exceeds 64 GiB; pass a file instead"));
                }
                file
            }
        };
        let again = file.try_clone().map_err(unreadable)?;
        Ok((LoadInput::File(file), LoadInput::File(again)))
    }

    /// Returns the input as UTF-8 text, from its start. `bar` tracks the raw bytes read.
    pub fn text(self, encoding: Option<&'static Encoding>, bar: &ProgressBar) -> Result<ByteStream, Failure> {
        bar.set_position(0);
        let raw: Box<dyn Read + Send> = match self {
            LoadInput::File(mut file) => {
                file.rewind().map_err(unreadable)?;
                Box::new(file)
            }
            LoadInput::Stream(stream) => stream,
        };
        decode(decompress(Box::new(BufReader::new(bar.wrap_read(raw))))?, encoding)
    }
}

/// Returns the first bytes of a source, and a source that still includes them.
fn peek(mut source: ByteStream) -> Result<(Vec<u8>, ByteStream), Failure> {
    let mut head = Vec::new();
    source.by_ref().take(HEAD_BYTES).read_to_end(&mut head).map_err(unreadable)?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(source))))
}

fn decompress(mut source: ByteStream) -> Result<ByteStream, Failure> {
    for _ in 0..LAYERS_MAX {
        let (head, input) = peek(source)?;
        source = match head.as_slice() {
            [0x1f, 0x8b, ..] => Box::new(BufReader::new(MultiGzDecoder::new(input))),
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                Box::new(BufReader::new(ZstdFrames::of(input)))
            }
            _ => match unsupported_format(&head) {
                Some(advice) => return Err(Failure::usage(advice)),
                None => return Ok(input),
            },
        };
    }
    Ok(source)
}

/// Recognizes an unsupported binary format, and returns advice on converting it.
fn unsupported_format(head: &[u8]) -> Option<&'static str> {
    match head {
        _ if head == MAGIC => Some("this is a backup; use `anser restore`"),
        [b'P', b'K', 3 | 5, 4 | 6, ..] => Some(
            "this is a spreadsheet or another zip archive; save the sheet as CSV, or extract the archive",
        ),
        [0xd0, 0xcf, 0x11, 0xe0, ..] => Some("this is a legacy Office file; save it as CSV"),
        [b'B', b'Z', b'h', ..] => {
            Some("bzip2 is not supported; decompress it first: bzcat FILE | anser load -")
        }
        [0xfd, b'7', b'z', b'X', b'Z', ..] => {
            Some("xz is not supported; decompress it first: xzcat FILE | anser load -")
        }
        [4, 0x22, 0x4d, 0x18, ..] => {
            Some("lz4 is not supported; decompress it first: lz4cat FILE | anser load -")
        }
        [b'7', b'z', 0xbc, 0xaf, ..] => Some("this is a 7z archive; extract it first"),
        [b'P', b'A', b'R', b'1', ..] => Some("this is a Parquet file; convert it to CSV or JSON Lines"),
        [b'S', b'Q', b'L', b'i', b't', b'e', ..] => {
            Some("this is an SQLite database; export a table as CSV: sqlite3 -header -csv FILE 'select …'")
        }
        [b'%', b'P', b'D', b'F', ..] => Some("this is a PDF; export its table as CSV"),
        _ => None,
    }
}

/// Converts a source to UTF-8 and strips its byte order mark, which takes precedence over `--encoding`.
fn decode(source: ByteStream, declared: Option<&'static Encoding>) -> Result<ByteStream, Failure> {
    let (head, mut source) = peek(source)?;
    let (encoding, mark_bytes) = match (Encoding::for_bom(&head), declared, head.as_slice()) {
        (Some(marked), _, _) => marked,
        (None, Some(declared), _) => (declared, 0),
        // ASCII text in UTF-16 without a byte order mark.
        (None, None, [1..=255, 0, 1..=255, 0, ..]) => (UTF_16LE, 0),
        (None, None, [0, 1..=255, 0, 1..=255, ..]) => (UTF_16BE, 0),
        (None, None, _) => (UTF_8, 0),
    };
    source.consume(mark_bytes);
    if encoding != UTF_8 {
        source = Box::new(AsUtf8::of(source, encoding));
    }
    // A NUL byte may occur in later rows, but one in the first line indicates a binary file.
    if fill(&mut *source)
        .map_err(unreadable)?
        .iter()
        .take_while(|byte| **byte != b'\n')
        .any(|byte| *byte == 0)
    {
        return Err(Failure::usage("this is not a text file; load reads JSON, JSON Lines, CSV and TSV"));
    }
    Ok(source)
}
