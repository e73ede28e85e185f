//! Fuzzes the decoders of SSTable metadata, behind its checksum, and of blocks with their LSNs and heads.
//! Blocks are read in both directions.
#![no_main]

use anser_machine::TableId;
use anser_storage::table::{Head, Stored, TableMeta, block, split_lsn};
use bytes::Bytes;

/// Reads a block in descending order. Even a malformed one must end.
fn descend(input: &[u8], below: &[u8]) -> Result<(), block::BadBlock> {
    let mut cursor = block::ReverseCursor::below(Bytes::copy_from_slice(input), below)?;
    for _ in 0..input.len() {
        if cursor.entry().is_none() {
            break;
        }
        cursor.advance()?;
    }
    assert!(cursor.entry().is_none(), "a block has more entries than bytes");
    Ok(())
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let with_checksum = [input, &crc32c::crc32c(input).to_le_bytes()].concat();
    if let Ok(table) = TableMeta::open(TableId(1), with_checksum.into()) {
        assert!(table.blocks().is_sorted_by(|a, b| a < b));
        let expired = table.expired(1 << 40);
        assert!(expired.bytes <= table.expired(u64::MAX).bytes);
        let _ = table.due_from(input, u64::MAX);
    }
    let _ = descend(input, &[u8::MAX; 16]);
    let _ = descend(input, &input[input.len() / 2..]);
    for (key, entry) in block::entries(&Bytes::copy_from_slice(input)).unwrap_or_default() {
        let Ok((entry, _)) = split_lsn(entry) else { continue };
        let Some(head) = Head::decode(&entry) else { continue };
        assert_eq!(Head::decode(&head.encode().into()).as_ref(), Some(&head));
        let stored = Stored::Head(head);
        assert_eq!(stored.fingerprint(&key).is_ok(), stored.update(|_| ()).is_ok());
    }
});
