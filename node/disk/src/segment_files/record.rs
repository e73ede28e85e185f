//! The binary format of a segment file: a label, then records. A record is a header and its content,
//! zero-padded to a multiple of 4 bytes. Numbers are little-endian.
//!
//! - Label: version (1 byte), 3 zero bytes, nonce (8), CRC-32C of the segment number (8) and the preceding
//!   fields.
//! - Header: content length (3 bytes; 0 seals the segment), version (1), record number (4), count of records
//!   that were durable when it was written (4), CRC-32C of the content (4), the label's nonce (8), CRC-32C as
//!   in the label.
//!
//! The random nonce is needed because a reused file holds old data, and user values may look like headers.

/// The size of a label, and so the offset of the first record.
pub(super) const LABEL_BYTES: usize = 16;
pub(super) const HEADER_BYTES: usize = 28;
/// Records start at multiples of this.
pub(super) const ALIGNED_BYTES: usize = 4;
const VERSION: u8 = 1;

/// Identifies the segment to which a file's records belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Label {
    pub segment: u64,
    /// A nonce, chosen when the segment is created.
    pub random: [u8; 8],
}

impl Label {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION, 0, 0, 0];
        out.extend_from_slice(&self.random);
        self.seal(&mut out);
        out
    }

    /// Returns `None` unless `bytes` is an intact label of `segment`.
    pub fn decode(segment: u64, bytes: &[u8; LABEL_BYTES]) -> Option<Label> {
        let [VERSION, 0, 0, 0, random @ .., _, _, _, _] = *bytes else { return None };
        let label = Label { segment, random };
        label.is_sealed(bytes).then_some(label)
    }

    fn checksum(&self, fields: &[u8]) -> [u8; 4] {
        crc32c::crc32c_append(crc32c::crc32c(&self.segment.to_le_bytes()), fields).to_le_bytes()
    }

    fn seal(&self, fields: &mut Vec<u8>) {
        let checksum = self.checksum(fields);
        fields.extend_from_slice(&checksum);
    }

    fn is_sealed(&self, bytes: &[u8]) -> bool {
        bytes.split_last_chunk().is_some_and(|(fields, checksum)| self.checksum(fields) == *checksum)
    }
}

/// The header of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordHeader {
    /// The content length; 0 in the record that seals a segment.
    pub length: usize,
    pub number: u32,
    /// The number of durable records in the segment when this one was written.
    pub durable: u32,
    checksum: u32,
}

impl RecordHeader {
    /// Whether the record seals its segment.
    pub fn is_end(&self) -> bool {
        self.length == 0
    }

    /// Whether `content` matches the checksum.
    pub fn matches_checksum(&self, content: &[u8]) -> bool {
        crc32c::crc32c(content) == self.checksum
    }

    /// The size of the record, with header and padding.
    pub fn record_bytes(&self) -> u64 {
        (HEADER_BYTES + self.length).next_multiple_of(ALIGNED_BYTES) as u64
    }

    /// Returns `None` unless `bytes` is an intact header that belongs to `label`.
    pub fn decode(label: &Label, bytes: &[u8; HEADER_BYTES]) -> Option<RecordHeader> {
        let (words, _) = bytes.as_chunks();
        let &[length, number, durable, checksum, .., _own] = words else { return None };
        let [a, b, c, VERSION] = length else { return None };
        (bytes.get(16..24) == Some(&label.random) && label.is_sealed(bytes)).then_some(RecordHeader {
            length: u32::from_le_bytes([a, b, c, 0]) as usize,
            number: u32::from_le_bytes(number),
            durable: u32::from_le_bytes(durable),
            checksum: u32::from_le_bytes(checksum),
        })
    }
}

/// Encodes a record. `content` must be shorter than 16 MiB.
pub(super) fn encode(label: &Label, number: u32, durable: u32, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER_BYTES + content.len() + ALIGNED_BYTES);
    let [a, b, c, ..] = content.len().to_le_bytes();
    out.extend_from_slice(&[a, b, c, VERSION]);
    for word in [number, durable, crc32c::crc32c(content)] {
        out.extend_from_slice(&word.to_le_bytes());
    }
    out.extend_from_slice(&label.random);
    label.seal(&mut out);
    out.extend_from_slice(content);
    out.resize(out.len().next_multiple_of(ALIGNED_BYTES), 0);
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn encoding_matches_golden_bytes() {
        let label = Label { segment: 7, random: *b"a random" };
        assert_eq!(label.encode(), [1, 0, 0, 0, 97, 32, 114, 97, 110, 100, 111, 109, 167, 108, 246, 161]);
        let golden = [
            5, 0, 0, 1, 3, 0, 0, 0, 2, 0, 0, 0, 101, 13, 217, 76, 97, 32, 114, 97, 110, 100, 111, 109, 107,
            100, 191, 64, 112, 105, 101, 99, 101, 0, 0, 0,
        ];
        assert_eq!(encode(&label, 3, 2, b"piece"), golden);
    }

    proptest! {
        #[test]
        fn record_decodes_only_in_its_own_segment(
            segment: u64, random: [u8; 8], number: u32, durable: u32,
            content in prop::collection::vec(any::<u8>(), 0..200), flipped in 0..HEADER_BYTES
        ) {
            let label = Label { segment, random };
            let mut record = encode(&label, number, durable, &content);
            let head = |record: &[u8]| *record.first_chunk().unwrap();
            let header = RecordHeader::decode(&label, &head(&record)).unwrap();
            prop_assert_eq!((header.number, header.durable, header.is_end()), (number, durable, content.is_empty()));
            prop_assert_eq!(header.record_bytes(), record.len() as u64);
            prop_assert!(header.matches_checksum(&record[HEADER_BYTES..][..header.length]));
            let others = [
                Label { segment: segment.wrapping_add(1), random },
                Label { segment, random: random.map(|byte| !byte) },
            ];
            for other in others {
                prop_assert_eq!(RecordHeader::decode(&other, &head(&record)), None);
            }
            record[flipped] ^= 16;
            prop_assert_eq!(RecordHeader::decode(&label, &head(&record)), None);
        }

        #[test]
        fn label_decodes_only_in_its_own_segment(segment: u64, random: [u8; 8], flipped in 0..LABEL_BYTES) {
            let label = Label { segment, random };
            let mut encoded: [u8; LABEL_BYTES] = label.encode().try_into().unwrap();
            prop_assert_eq!(Label::decode(segment, &encoded), Some(label));
            prop_assert_eq!(Label::decode(segment.wrapping_add(1), &encoded), None);
            encoded[flipped] ^= 16;
            prop_assert_eq!(Label::decode(segment, &encoded), None);
        }

        #[test]
        fn decoding_arbitrary_bytes_does_not_panic(segment: u64, random: [u8; 8], label: [u8; LABEL_BYTES], header: [u8; HEADER_BYTES]) {
            let _ = (Label::decode(segment, &label), RecordHeader::decode(&Label { segment, random }, &header));
        }
    }
}
