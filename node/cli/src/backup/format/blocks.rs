//! The lower layer of a backup file: a signature, then LZ4 blocks with chained checksums.
//!
//! ```text
//! file  = MAGIC 8 | version 1 | block *
//! block = stored length 4 | length 4 | checksum 4 | LZ4 block | checksum 4
//! ```
//!
//! Each checksum is the CRC-32C of all preceding bytes except checksums, so blocks that are missing, swapped
//! or from another backup are detected too. The lengths have their own checksum, which distinguishes a
//! corrupt length from a truncated file. Lengths and checksums are little-endian.

use crate::bulk::saved::MAGIC;
use crate::failure::Failure;
use anser_model::key::VALUE_BYTES_MAX;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::path::PathBuf;

/// The format version.
const VERSION: u8 = 1;
/// A block ends with the first record that takes it to this size.
pub(super) const BLOCK_BYTES: usize = 256 * 1024;
/// Maximum size of a block: nearly [`BLOCK_BYTES`], and a record with the largest key and value.
const BLOCK_BYTES_MAX: usize = VALUE_BYTES_MAX + 1024 * 1024;

/// Why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BadBackup {
    #[error("the file is empty; the backup that wrote it did not finish")]
    Empty,
    #[error("this is not a backup; {0}")]
    Foreign(&'static str),
    #[error("the backup has format version {0}, and this release reads version {VERSION}; use a newer anser")]
    Version(u8),
    #[error("the backup is truncated after {0} bytes; copy it again, or use another backup")]
    Truncated(u64),
    #[error("the backup is corrupt at byte {at}: {reason}; copy it again, or use another backup")]
    Corrupt { at: u64, reason: &'static str },
    #[error("the block at byte {0} has a record that this release cannot read; use a newer anser")]
    UnknownRecord(u64),
    #[error("cannot read the backup: {0}")]
    Unreadable(io::Error),
    #[error("its base {0} is missing; put that file in the same directory, or name it with --base")]
    MissingBase(String),
    #[error(
        "{} is not the base that it was written with, or is damaged; name the original with --base, or use \
         another backup",
        .0.display()
    )]
    DifferentBase(PathBuf),
    #[error("base {}: {error}", .path.display())]
    InBase { path: PathBuf, error: Box<BadBackup> },
}

impl BadBackup {
    /// Whether a file of the chain was not found.
    pub fn is_missing_base(&self) -> bool {
        match self {
            BadBackup::InBase { error, .. } => error.is_missing_base(),
            error => matches!(error, BadBackup::MissingBase(_)),
        }
    }

    /// Whether no other user or release could restore the file either.
    pub fn is_damage(&self) -> bool {
        match self {
            BadBackup::Empty
            | BadBackup::Foreign(_)
            | BadBackup::Truncated(_)
            | BadBackup::Corrupt { .. }
            | BadBackup::MissingBase(_)
            | BadBackup::DifferentBase(_) => true,
            BadBackup::Version(_) | BadBackup::UnknownRecord(_) | BadBackup::Unreadable(_) => false,
            BadBackup::InBase { error, .. } => error.is_damage(),
        }
    }
}

impl From<BadBackup> for Failure {
    fn from(error: BadBackup) -> Failure {
        Failure::usage(error)
    }
}

/// Frames blocks, and keeps the running checksum.
#[derive(Debug, Default)]
pub(super) struct BlockEncoder {
    checksum: u32,
    has_signature: bool,
}

impl BlockEncoder {
    /// The next bytes of the file: `content` as one block, after the signature if it is the first.
    pub fn encode(&mut self, content: &[u8]) -> Vec<u8> {
        assert!(content.len() <= BLOCK_BYTES_MAX, "a block of {} bytes could not be read", content.len());
        let stored = lz4_flex::block::compress(content);
        let mut out = Vec::with_capacity(stored.len() + 32);
        if !std::mem::replace(&mut self.has_signature, true) {
            self.put(&mut out, &MAGIC);
            self.put(&mut out, &[VERSION]);
        }
        for length in [stored.len(), content.len()] {
            self.put(&mut out, &(length as u32).to_le_bytes());
        }
        out.extend(self.checksum.to_le_bytes());
        self.put(&mut out, &stored);
        out.extend(self.checksum.to_le_bytes());
        out
    }

    fn put(&mut self, out: &mut Vec<u8>, bytes: &[u8]) {
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        out.extend_from_slice(bytes);
    }
}

/// The sizes of a block's content, with and without compression.
struct Lengths {
    stored: usize,
    length: usize,
}

/// Reads and checks blocks.
pub(super) struct BlockReader<R> {
    source: R,
    /// The checksum and the number of the bytes read.
    pub checksum: u32,
    pub offset: u64,
    /// The offset of the latest block.
    pub block_offset: u64,
}

impl<R: Read> BlockReader<R> {
    /// Checks the signature.
    pub fn open(source: R) -> Result<BlockReader<R>, BadBackup> {
        let mut reader = BlockReader { source, checksum: 0, offset: 0, block_offset: 0 };
        let signature = reader.read_up_to(MAGIC.len() + 1)?;
        match signature.strip_prefix(&MAGIC) {
            Some([VERSION]) => reader.checksum = crc32c::crc32c(&signature),
            Some([version]) => return Err(BadBackup::Version(*version)),
            _ if signature.is_empty() => return Err(BadBackup::Empty),
            _ if MAGIC.starts_with(&signature) => return Err(BadBackup::Truncated(reader.offset)),
            _ => return Err(BadBackup::Foreign(advice_for(&signature))),
        }
        Ok(reader)
    }

    /// The content of the next block.
    pub fn next(&mut self) -> Result<Vec<u8>, BadBackup> {
        let lengths = self.read_lengths()?;
        self.read_content(lengths)
    }

    fn read_lengths(&mut self) -> Result<Lengths, BadBackup> {
        self.block_offset = self.offset;
        let lengths = self.read_checked(8)?;
        let mut lengths = lengths.as_chunks().0.iter().map(|bytes| u32::from_le_bytes(*bytes) as usize);
        let stored = lengths.next().unwrap_or(0);
        let length = lengths.next().unwrap_or(0);
        if length > BLOCK_BYTES_MAX || stored > lz4_flex::block::get_maximum_output_size(length) {
            return Err(self.corrupt("a block is too large"));
        }
        Ok(Lengths { stored, length })
    }

    fn read_content(&mut self, Lengths { stored, length }: Lengths) -> Result<Vec<u8>, BadBackup> {
        let content = lz4_flex::block::decompress(&self.read_checked(stored)?, length);
        let content = content.ok().filter(|content| content.len() == length);
        content.ok_or_else(|| self.corrupt("a block cannot be decompressed"))
    }

    /// Checks that the file ends here.
    pub fn end(&mut self) -> Result<(), BadBackup> {
        self.block_offset = self.offset;
        if self.read_up_to(1)?.is_empty() { Ok(()) } else { Err(self.corrupt("data follows its end")) }
    }

    /// The error for a defect in the latest block.
    pub fn corrupt(&self, reason: &'static str) -> BadBackup {
        BadBackup::Corrupt { at: self.block_offset, reason }
    }

    /// Reads `length` bytes and the checksum that follows them.
    fn read_checked(&mut self, length: usize) -> Result<Vec<u8>, BadBackup> {
        let mut bytes = self.read_up_to(length + 4)?;
        if bytes.len() < length + 4 {
            return Err(BadBackup::Truncated(self.offset));
        }
        let checksum = bytes.split_off(length);
        self.checksum = crc32c::crc32c_append(self.checksum, &bytes);
        if checksum != self.checksum.to_le_bytes() {
            return Err(self.corrupt("a block fails its checksum"));
        }
        Ok(bytes)
    }

    /// Reads `length` bytes, or fewer at the end of the file.
    fn read_up_to(&mut self, length: usize) -> Result<Vec<u8>, BadBackup> {
        let mut bytes = Vec::with_capacity(length);
        match self.source.by_ref().take(length as u64).read_to_end(&mut bytes) {
            Ok(read) => self.offset += read as u64,
            Err(error) if error.kind() == ErrorKind::IsADirectory => {
                return Err(BadBackup::Foreign("it is a directory; name a file, or pass --repository"));
            }
            Err(error) => return Err(BadBackup::Unreadable(error)),
        }
        Ok(bytes)
    }
}

impl<R: Read + Seek> BlockReader<R> {
    /// The content of the last block. Of the blocks before it, only the lengths are read and checked.
    pub fn last(&mut self) -> Result<Vec<u8>, BadBackup> {
        let end = self.source.seek(SeekFrom::End(0)).map_err(BadBackup::Unreadable)?;
        self.seek(self.offset)?;
        loop {
            let lengths = self.read_lengths()?;
            let checksum_at = self.offset + lengths.stored as u64;
            if checksum_at + 4 >= end {
                return self.read_content(lengths);
            }
            self.seek(checksum_at)?;
            let checksum = self.read_up_to(4)?.try_into().map_err(|_| BadBackup::Truncated(self.offset))?;
            self.checksum = u32::from_le_bytes(checksum);
        }
    }

    fn seek(&mut self, offset: u64) -> Result<(), BadBackup> {
        self.offset = self.source.seek(SeekFrom::Start(offset)).map_err(BadBackup::Unreadable)?;
        Ok(())
    }
}

/// Advice for a file that starts with these bytes instead of the signature.
fn advice_for(head: &[u8]) -> &'static str {
    match head {
        [0x89, b'A', b'N', b'S', b'E', b'R', b'S', b'G', ..] => {
            "it is a segment; name its repository with --repository"
        }
        [0x1f, 0x8b, ..] => "it is compressed with gzip; pipe it through zcat, and give - as the file",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            "it is compressed with zstd; pipe it through zstdcat, and give - as the file"
        }
        [0xff, 0xfe, ..]
        | [0xfe, 0xff, ..]
        | [0xef, 0xbb, 0xbf, ..]
        | [0xef, 0xbf, 0xbd, ..]
        | [0xc2, 0x89, ..] => {
            "it is text, or a backup that was converted to text; copy backups in binary mode"
        }
        _ => "use a file from `anser backup`, or `anser load` for JSON and CSV",
    }
}
