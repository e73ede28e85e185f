//! A parser for the parts of sled 0.34.7's file format that are needed to locate a page. Invalid input yields
//! `None`.
//!
//! A message consists of a CRC-32 (4 bytes), a kind (1 byte), three sled varints (content length, segment
//! number, page ID) and the content. The content is a leaf, an index node, or a single key and value inserted
//! into a leaf.

use anser_model::ByteReader;
use std::ops::Range;

pub(super) const HEADER_BYTES_MAX: usize = 32;

/// The effect of a message on its page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Replaces the page.
    Replace,
    /// Applies a delta to the page.
    Delta,
    /// Frees the page, or moves it to a blob.
    Gone,
    /// Affects no page.
    Other,
    /// Ends the segment.
    Last,
}

/// The header of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub kind: Kind,
    /// The log segment that contains the message.
    pub segment: u64,
    pub page: u64,
    /// The size of the header.
    pub header_bytes: usize,
    /// The size of the header and content.
    pub length: usize,
}

/// Reads a sled varint, which is not LEB128: one byte up to 240, two up to 2,287, three up to 67,823;
/// otherwise the first byte gives the length.
pub(super) fn varint(reader: &mut ByteReader<'_>) -> Option<u64> {
    let first = reader.byte()?;
    Some(match first {
        0..=240 => first.into(),
        241..=248 => 240 + 256 * (u64::from(first) - 241) + u64::from(reader.byte()?),
        249 => 2288 + 256 * u64::from(reader.byte()?) + u64::from(reader.byte()?),
        250.. => {
            let bytes = reader.take(usize::from(first) - 247)?;
            bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
        }
    })
}

pub(super) fn length(reader: &mut ByteReader<'_>) -> Option<usize> {
    usize::try_from(varint(reader)?).ok()
}

/// Reads a byte string that is prefixed with its length as a sled varint.
fn string<'a>(reader: &mut ByteReader<'a>) -> Option<&'a [u8]> {
    let length = length(reader)?;
    reader.take(length)
}

impl Header {
    /// Parses the header at the start of `message`.
    pub fn read(message: &[u8]) -> Option<Header> {
        let mut reader = ByteReader::new(message);
        reader.take(4)?;
        let kind = match reader.byte()? {
            // 6 is the page of tree names, and 8 a node. Values stored in blobs are not tracked.
            6 | 8 => Kind::Replace,
            10 => Kind::Delta,
            4 | 7 | 9 | 11 => Kind::Gone,
            1 | 3 | 5 => Kind::Other,
            2 => Kind::Last,
            _ => return None,
        };
        let content = length(&mut reader)?;
        let segment = varint(&mut reader)?;
        let page = varint(&mut reader)?;
        let header_bytes = message.len().checked_sub(reader.rest().len())?;
        Some(Header { kind, segment, page, header_bytes, length: header_bytes.checked_add(content)? })
    }
}

/// The kind and content of a message.
fn content(message: &[u8]) -> Option<(Kind, ByteReader<'_>)> {
    let header = Header::read(message)?;
    Some((header.kind, ByteReader::new(message.get(header.header_bytes..header.length)?)))
}

/// Finds a tree's root page in the message that lists all trees.
pub(super) fn root(message: &[u8], tree: &[u8]) -> Option<u64> {
    let (_, mut trees) = content(message)?;
    loop {
        let name = string(&mut trees)?;
        let page = varint(&mut trees)?;
        if name == tree {
            return Some(page);
        }
    }
}

/// The keys of a B-tree node, and the unparsed values after them.
struct Node<'a> {
    /// The common prefix, which is omitted from the keys.
    prefix: &'a [u8],
    is_leaf: bool,
    keys: Vec<&'a [u8]>,
    rest: ByteReader<'a>,
}

fn node(mut reader: ByteReader<'_>) -> Option<Node<'_>> {
    // Skip the next node and the child being merged.
    varint(&mut reader)?;
    varint(&mut reader)?;
    reader.byte()?;
    let prefix = usize::from(reader.byte()?);
    let least = string(&mut reader)?;
    let _ = string(&mut reader)?;
    let kind = reader.byte()?;
    let count = length(&mut reader)?;
    // Each key takes at least one byte.
    let mut keys = Vec::with_capacity(count.min(reader.rest().len()));
    for _ in 0..count {
        keys.push(string(&mut reader)?);
    }
    Some(Node { prefix: least.get(..prefix)?, is_leaf: kind == 0, keys, rest: reader })
}

/// The children of an index node, each with its lowest key. Returns `None` for a leaf.
pub(super) fn children(message: &[u8]) -> Option<Vec<(Vec<u8>, u64)>> {
    let (Kind::Replace, reader) = content(message)? else { return None };
    let Node { prefix, is_leaf: false, keys, mut rest } = node(reader)? else { return None };
    keys.into_iter().map(|key| Some(([prefix, key].concat(), varint(&mut rest)?))).collect()
}

/// The byte range of `key`'s value within a leaf's message.
pub(super) fn value(message: &[u8], key: &[u8]) -> Option<Range<usize>> {
    let (kind, mut reader) = content(message)?;
    let end = Header::read(message)?.length;
    if kind == Kind::Delta {
        // An insert, whose key omits the leaf's common prefix.
        let is_of_key = reader.byte()? == 0 && key.ends_with(string(&mut reader)?);
        is_of_key.then_some(())?;
    } else {
        let Node { prefix, is_leaf: true, keys, rest } = node(reader)? else { return None };
        let within = key.strip_prefix(prefix)?;
        reader = rest;
        for _ in keys.iter().take_while(|key| **key != within) {
            string(&mut reader)?;
        }
    }
    let length = string(&mut reader)?.len();
    let end = end.checked_sub(reader.rest().len())?;
    Some(end.checked_sub(length)?..end)
}

#[cfg(test)]
mod tests {
    use super::super::pages::Pages;
    use super::*;
    use proptest::prelude::*;

    /// Builds a message for page 5 in segment 3.
    fn message(kind: u8, content: &[u8]) -> Vec<u8> {
        let length = u8::try_from(content.len()).unwrap();
        [&[1, 2, 3, 4, kind, length, 3, 5], content].concat()
    }

    #[test]
    fn parses_sleds_message_format() {
        let leaf = message(8, b"\0\0\0\x02\x04abcd\0\0\x02\x02cd\x02ce\x03one\x04more, and what is behind");
        let header = Header { kind: Kind::Replace, segment: 3, page: 5, header_bytes: 8, length: leaf.len() };
        assert_eq!(Header::read(&leaf), Some(header));
        assert_eq!(value(&leaf, b"abce").map(|range| &leaf[range]), Some(&b"more"[..]));
        assert_eq!(value(&leaf, b"abcf"), None);
        assert_eq!(children(&leaf), None, "a leaf has no children");
        let put = message(10, b"\0\x02ce\x04more");
        assert_eq!(value(&put, b"abce").map(|range| &put[range]), Some(&b"more"[..]));
        assert_eq!(value(&put, b"abcd"), None, "another key was inserted");
        let index = message(8, b"\0\0\0\x01\x01a\0\x01\x02\0\x01b\x07\xf1\x02");
        assert_eq!(children(&index), Some(vec![(b"a".to_vec(), 7), (b"ab".to_vec(), 242)]));
        let names = message(6, b"\x05sst/6\x07\x05sst/7\xf9\x01\x02");
        assert_eq!([root(&names, b"sst/7"), root(&names, b"sst/8")], [Some(2288 + 258), None]);
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_bytes_does_not_panic(
            kind in 0..13_u8,
            content in prop::collection::vec(prop_oneof![4 => 0..6_u8, 1 => any::<u8>()], 0..200),
            cut in 0..200_usize,
        ) {
            let whole = message(kind, &content);
            for bytes in [&whole[..], &content, &whole[..cut.min(whole.len())]] {
                let range = [&[0; 4][..], &[]].map(|key| value(bytes, key));
                prop_assert!(range.into_iter().flatten().all(|range| bytes.get(range).is_some()));
                root(bytes, b"sst/7");
                children(bytes);
                Pages::of_snapshot(bytes, 100).get(0);
            }
        }
    }
}
