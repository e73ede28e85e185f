//! Fuzzes the decoders of SSTable metadata, behind its checksum, and of blocks and the heads in them.
#![no_main]

use anser_machine::TableId;
use anser_storage::table::{Head, Stored, Table, block};
use bytes::Bytes;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let with_checksum = [input, &crc32c::crc32c(input).to_le_bytes()].concat();
    if let Ok(table) = Table::open(TableId(1), with_checksum.into()) {
        assert!(table.blocks().is_sorted_by(|a, b| a < b));
    }
    for (key, entry) in block::entries(&Bytes::copy_from_slice(input)).unwrap_or_default() {
        let Some(head) = Head::decode(&entry) else { continue };
        assert_eq!(Head::decode(&head.encode().into()).as_ref(), Some(&head));
        let stored = Stored::Head(head);
        assert_eq!(stored.fingerprint(&key).is_ok(), stored.update(|_| ()).is_ok());
    }
});
