//! What is read: a file, a pipe or stdin, as UTF-8 text. Packed files are unpacked, and encodings told by a byte order mark
//! (or by UTF-16's zeros) are decoded. The content decides, never the name.
//!
//! What is no text is refused by its kind, with a way to make text of it.

mod text;
mod zstd;

use super::lines::{fill, unreadable};
use crate::failure::Failure;
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use flate2::bufread::MultiGzDecoder;
use indicatif::ProgressBar;
use std::fs::File;
use std::io::{BufRead, BufReader, Cursor, Read, Seek};
use std::path::Path;
use text::AsUtf8;
use zstd::Frames;

/// Bytes that tell what a file is.
const HEAD_BYTES: u64 = 8;
/// How often a file may be packed.
const LAYERS_MAX: usize = 2;
/// Largest input that is copied to disk because it is read twice, and comes through a pipe.
const SPOOL_BYTES_MAX: u64 = 64 * 1024 * 1024 * 1024;

/// Text that is read once.
pub(super) type Source = Box<dyn BufRead + Send>;

/// What is read.
pub(super) enum Input {
    /// It can be read again.
    File(File),
    /// It can't.
    Stream(Box<dyn Read + Send>),
}

impl Input {
    /// Opens a file; `-` is stdin.
    pub fn open(path: &Path) -> Result<Input, Failure> {
        if path == Path::new("-") {
            return Ok(Input::Stream(Box::new(std::io::stdin())));
        }
        let file = File::open(path).map_err(Failure::usage)?;
        let kind = file.metadata().map_err(Failure::usage)?;
        if kind.is_dir() {
            return Err(Failure::usage("it is a folder; name a file in it"));
        }
        Ok(if kind.is_file() { Input::File(file) } else { Input::Stream(Box::new(file)) })
    }

    /// Its length, where that is known.
    pub fn length(&self) -> Option<u64> {
        match self {
            Input::File(file) => file.metadata().ok().map(|file| file.len()),
            Input::Stream(_) => None,
        }
    }

    /// The same, so that it can be read twice: a stream is copied to a file that nobody else sees.
    pub fn twice(self) -> Result<(Input, Input), Failure> {
        let file = match self {
            Input::File(file) => file,
            Input::Stream(stream) => {
                let no_copy = |why: std::io::Error| {
                    Failure::usage(format!(
                        "--verify reads its input twice and cannot buffer it in {}: {why}; set TMPDIR or pass a file",
                        std::env::temp_dir().display()
                    ))
                };
                let mut file = tempfile::tempfile().map_err(no_copy)?;
                let copied = std::io::copy(&mut stream.take(SPOOL_BYTES_MAX), &mut file).map_err(no_copy)?;
                if copied == SPOOL_BYTES_MAX {
                    return Err(Failure::usage("the input is larger than 64 GiB; give it as a file"));
                }
                file
            }
        };
        let again = file.try_clone().map_err(unreadable)?;
        Ok((Input::File(file), Input::File(again)))
    }

    /// Its text, from the beginning. The bar shows how much of the input was read.
    pub fn text(self, encoding: Option<&'static Encoding>, bar: &ProgressBar) -> Result<Source, Failure> {
        bar.set_position(0);
        let raw: Box<dyn Read + Send> = match self {
            Input::File(mut file) => {
                file.rewind().map_err(unreadable)?;
                Box::new(file)
            }
            Input::Stream(stream) => stream,
        };
        decode(unpack(Box::new(BufReader::new(bar.wrap_read(raw))))?, encoding)
    }
}

/// Looks at the first bytes of a source.
fn look(mut source: Source) -> Result<(Vec<u8>, Source), Failure> {
    let mut head = Vec::new();
    source.by_ref().take(HEAD_BYTES).read_to_end(&mut head).map_err(unreadable)?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(source))))
}

fn unpack(mut source: Source) -> Result<Source, Failure> {
    for _ in 0..LAYERS_MAX {
        let (head, whole) = look(source)?;
        source = match head.as_slice() {
            [0x1f, 0x8b, ..] => Box::new(BufReader::new(MultiGzDecoder::new(whole))),
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                Box::new(BufReader::new(Frames::of(whole)))
            }
            _ => match foreign(&head) {
                Some(what) => return Err(Failure::usage(what)),
                None => return Ok(whole),
            },
        };
    }
    Ok(source)
}

/// What a file is that holds no text, and what to do with it.
fn foreign(head: &[u8]) -> Option<&'static str> {
    match head {
        [b'P', b'K', 3 | 5, 4 | 6, ..] => {
            Some("it is a spreadsheet or another zip archive; save the sheet as CSV, or unpack the archive")
        }
        [0xd0, 0xcf, 0x11, 0xe0, ..] => Some("it is an old spreadsheet or document; save it as CSV"),
        [b'B', b'Z', b'h', ..] => Some("it is packed by bzip2; unpack it: bzcat FILE | anser load -"),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => {
            Some("it is packed by xz; unpack it: xzcat FILE | anser load -")
        }
        [4, 0x22, 0x4d, 0x18, ..] => Some("it is packed by lz4; unpack it: lz4cat FILE | anser load -"),
        [b'7', b'z', 0xbc, 0xaf, ..] => Some("it is a 7z archive; unpack it"),
        [b'P', b'A', b'R', b'1', ..] => Some("it is a Parquet file; save it as CSV or JSON lines"),
        [b'S', b'Q', b'L', b'i', b't', b'e', ..] => {
            Some("it is an SQLite database; save a table as CSV: sqlite3 -header -csv FILE 'select …'")
        }
        [b'%', b'P', b'D', b'F', ..] => Some("it is a PDF; save its table as CSV"),
        _ => None,
    }
}

/// A text as UTF-8, without its byte order mark.
fn decode(source: Source, said: Option<&'static Encoding>) -> Result<Source, Failure> {
    let (head, mut source) = look(source)?;
    let (encoding, mark_bytes) = match (Encoding::for_bom(&head), said, head.as_slice()) {
        (Some(marked), _, _) => marked,
        (None, Some(said), _) => (said, 0),
        // ASCII in UTF-16, without a mark.
        (None, None, [1..=255, 0, 1..=255, 0, ..]) => (UTF_16LE, 0),
        (None, None, [0, 1..=255, 0, 1..=255, ..]) => (UTF_16BE, 0),
        (None, None, _) => (UTF_8, 0),
    };
    source.consume(mark_bytes);
    if encoding != UTF_8 {
        source = Box::new(AsUtf8::of(source, encoding));
    }
    // A zero further on may be in a text; no file of rows begins with one.
    if fill(&mut *source)
        .map_err(unreadable)?
        .iter()
        .take_while(|byte| **byte != b'\n')
        .any(|byte| *byte == 0)
    {
        return Err(Failure::usage("it is no text; load reads JSON, JSON lines, CSV and TSV"));
    }
    Ok(source)
}
