//! Holds a large collection between its read and its write, and puts it into Anser's order.
//!
//! Nothing is written before the whole collection has been read, so one that changes meanwhile leaves its
//! earlier copy intact. Anser stores named elements in the order of their hashes. Pieces in that order only
//! add pages, whereas each piece in the source's order would rewrite all pages.
//!
//! This is a distribution sort: the hash selects a bucket, buckets grow by chunks in one temporary file, and
//! each is sorted in memory. The elements of a list or a stream keep their order.

use anser_model::ByteReader;
use anser_model::encoding::put_length_prefixed;
use anser_model::types::operation::Kind;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::mem;
use tempfile::SpooledTempFile;
use xxhash_rust::xxh3::xxh3_64;

/// A bucket's elements are moved to the file at this size.
const CHUNK_BYTES: usize = 16 * 1024;
/// A file of up to this size stays in memory.
const MEMORY_FILE_BYTES_MAX: usize = 1024 * 1024;

/// The name and content of an element.
pub(super) type SpooledElement = (Bytes, Bytes);

/// The elements of one collection.
pub(super) struct Spool {
    keeps_order: bool,
    /// By the first byte of the hash. Of the largest collection, a bucket has about 4 MiB.
    buckets: BTreeMap<u8, Bucket>,
    file: SpooledTempFile,
    file_bytes: u64,
}

#[derive(Default)]
struct Bucket {
    chunks: VecDeque<Chunk>,
    /// The encoded elements that follow the chunks.
    tail: Vec<u8>,
}

/// Encoded elements in the file.
struct Chunk {
    offset: u64,
    bytes: usize,
}

impl Spool {
    pub fn new(kind: Kind) -> Spool {
        let file = SpooledTempFile::new(MEMORY_FILE_BYTES_MAX);
        let keeps_order = matches!(kind, Kind::List | Kind::Stream);
        Spool { keeps_order, buckets: BTreeMap::new(), file, file_bytes: 0 }
    }

    /// Adds an element. Must not follow [`Self::next_run`].
    pub fn push(&mut self, (name, content): &SpooledElement) -> io::Result<()> {
        let [first_byte, ..] = xxh3_64(name).to_be_bytes();
        let bucket = self.buckets.entry(if self.keeps_order { 0 } else { first_byte }).or_default();
        put_length_prefixed(&mut bucket.tail, name);
        put_length_prefixed(&mut bucket.tail, content);
        if bucket.tail.len() >= CHUNK_BYTES {
            let encoded = mem::take(&mut bucket.tail);
            self.file.write_all(&encoded)?;
            bucket.chunks.push_back(Chunk { offset: self.file_bytes, bytes: encoded.len() });
            self.file_bytes += encoded.len() as u64;
        }
        Ok(())
    }

    /// Removes and returns the next elements in order; `None` at the end. A name that the source's scan
    /// repeated is returned once.
    pub fn next_run(&mut self) -> io::Result<Option<Vec<SpooledElement>>> {
        let Some(mut first) = self.buckets.first_entry() else { return Ok(None) };
        let mut encoded = Vec::new();
        if self.keeps_order
            && let Some(chunk) = first.get_mut().chunks.pop_front()
        {
            chunk.append_to(&mut encoded, &mut self.file)?;
            return Ok(Some(decode(&encoded.into())));
        }
        let Bucket { chunks, tail } = first.remove();
        chunks.iter().try_for_each(|chunk| chunk.append_to(&mut encoded, &mut self.file))?;
        encoded.extend(tail);
        let mut elements = decode(&encoded.into());
        if !self.keeps_order {
            elements.sort_by_cached_key(|(name, _)| (xxh3_64(name), name.clone()));
            elements.dedup_by(|(one, _), (other, _)| one == other);
        }
        Ok(Some(elements))
    }
}

impl Chunk {
    fn append_to(&self, encoded: &mut Vec<u8>, file: &mut SpooledTempFile) -> io::Result<()> {
        let mut bytes = vec![0; self.bytes];
        file.seek(SeekFrom::Start(self.offset))?;
        file.read_exact(&mut bytes)?;
        encoded.append(&mut bytes);
        Ok(())
    }
}

fn decode(encoded: &Bytes) -> Vec<SpooledElement> {
    let mut reader = ByteReader::new(encoded);
    let mut next = || reader.length_prefixed().map(|part| encoded.slice_ref(part));
    std::iter::from_fn(|| next().zip(next())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::types::operation::{
        Collection, Command, Entry, Environment, PieceCommand, Reply, Revision, Value, apply,
    };

    /// Enough for several chunks per bucket, and a file on disk.
    fn elements() -> impl Iterator<Item = SpooledElement> {
        (0..10_000).map(|number| (Bytes::from(format!("{number}")), Bytes::from(format!("{number:01000}"))))
    }

    fn spooled(kind: Kind, elements: impl Iterator<Item = SpooledElement>) -> Vec<SpooledElement> {
        let mut spool = Spool::new(kind);
        elements.for_each(|element| spool.push(&element).unwrap());
        assert!(spool.file.is_rolled());
        std::iter::from_fn(|| spool.next_run().unwrap()).flatten().collect()
    }

    #[test]
    fn list_keeps_its_order_and_its_equal_items() {
        let items = || elements().chain(elements().take(9)).map(|(_, item)| (Bytes::new(), item));
        assert!(spooled(Kind::List, items()).into_iter().eq(items()));
    }

    #[test]
    fn named_elements_are_returned_once_and_in_the_order_of_their_pages() {
        let sorted = spooled(Kind::Map, elements().chain(elements().step_by(3)));
        let whole = Collection::map(elements());
        assert!(sorted.len() == whole.len() && Collection::map(sorted.clone()) == whole);

        let entry = Entry { value: Value::Collection(whole), revision: Revision(1), expires_at_ms: None };
        let environment = Environment {
            next_revision: Revision(2),
            now_ms: 0,
            default_ttl_ms: None,
            writer: 0,
            value_bytes_max: 0,
            can_page: true,
        };
        let (reply, _) = apply(&Command::Piece(PieceCommand::Read(None)), Some(&entry), &environment);
        let Reply::Piece(first) = reply else { panic!("no piece") };
        assert!(first.next.is_some());
        assert!(Collection::map(sorted.into_iter().take(first.elements.len())) == first.elements);
    }
}
