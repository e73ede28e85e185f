//! The cursor of a page: the place at which the next one starts. No node keeps state for it.
//!
//! Encoding, in URL-safe base64: a version byte, the offset (8 bytes, big endian), the key, and a CRC-32C.
//! The checksum also covers the query, so the cursor of another keyspace, group or direction is refused.

use super::problem::Problem;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;

const VERSION: u8 = 1;

/// The boundary between two pages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PageCursor {
    /// The partition and position of a scan; 0 for a range.
    pub offset: u64,
    /// The smallest key above the boundary.
    pub key: Bytes,
}

impl PageCursor {
    /// `query` identifies the order of the keys.
    pub fn encode(&self, query: &[u8]) -> String {
        let mut bytes = [&[VERSION][..], &self.offset.to_be_bytes(), &self.key].concat();
        bytes.extend_from_slice(&checksum(query, &bytes));
        URL_SAFE_NO_PAD.encode(bytes)
    }

    pub fn decode(text: &[u8], query: &[u8]) -> Result<PageCursor, Problem> {
        let parse = |bytes: Vec<u8>| {
            let (content, _) =
                bytes.split_last_chunk().filter(|(content, sum)| **sum == checksum(query, content))?;
            let (offset, key) = content.strip_prefix(&[VERSION])?.split_first_chunk()?;
            Some(PageCursor { offset: u64::from_be_bytes(*offset), key: Bytes::copy_from_slice(key) })
        };
        URL_SAFE_NO_PAD.decode(text).ok().and_then(parse).ok_or_else(PageCursor::invalid)
    }

    pub fn invalid() -> Problem {
        Problem::invalid(
            "cursor: expected the cursor of the previous page, with the same keyspace, group and direction",
        )
    }
}

fn checksum(query: &[u8], content: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(query), content).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn encoding_is_golden_and_belongs_to_one_query() {
        let cursor = PageCursor { offset: 7, key: "key".into() };
        let text = cursor.encode(b"one");
        assert_eq!(text, "AQAAAAAAAAAHa2V5QqmDlg");
        assert_eq!(PageCursor::decode(text.as_bytes(), b"one").unwrap(), cursor);
        assert!(PageCursor::decode(text.as_bytes(), b"other").is_err());
    }

    proptest! {
        #[test]
        fn any_content_is_refused_or_round_trips(mut bytes in prop::collection::vec(0u8..3, 0..16)) {
            bytes.extend(checksum(b"", &bytes));
            let text = URL_SAFE_NO_PAD.encode(bytes);
            prop_assert!(PageCursor::decode(text.as_bytes(), b"").ok().is_none_or(|cursor| cursor.encode(b"") == text));
        }
    }
}
