//! Fuzzes the decoder of a change feed's cursor, before and behind its checksum.
#![no_main]

use anser_proto::drivers::feed::FeedCursor;
use xxhash_rust::xxh3::xxh3_64;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let with_checksum = [input, &xxh3_64(input).to_le_bytes()].concat();
    let as_text = String::from_utf8_lossy(input).parse::<FeedCursor>();
    let decoded = [as_text, FeedCursor::from_bytes(input), FeedCursor::from_bytes(&with_checksum)];
    for cursor in decoded.into_iter().flatten() {
        assert_eq!(cursor.to_string().parse::<FeedCursor>(), Ok(cursor));
    }
});
