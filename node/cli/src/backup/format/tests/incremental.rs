//! The records of incremental backups.

use super::super::fuzzing::{decode_with_base, id_of};
use super::*;

/// A file with these edits of `base`, which together must yield `keys` keys.
fn edited(base: &DecodedBackup, edits: Vec<Record>, keys: u64) -> Result<DecodedBackup, BadBackup> {
    let file = encode(base);
    let mut records = vec![Record::Base(id_of(&file)?), base.0.clone().into_record()];
    records.extend(edits);
    records.push(Record::End(BackupSummary { keys, ..BackupSummary::default() }));
    let block: Vec<u8> = records.iter().flat_map(|record| postcard::to_allocvec(record).unwrap()).collect();
    decode_with_base(&BlockEncoder::default().encode(&block), &file)
}

fn named(name: &str) -> BaseId {
    BaseId { name: name.to_owned(), started_at_ms: 1, bytes: 2, checksum: 3 }
}

#[test]
fn records_encode_to_their_golden_bytes() {
    for (record, golden) in
        [(Record::Base(named("a")), "0e0161010203"), (Record::Copy(300), "0fac02"), (Record::Skip(1), "1001")]
    {
        assert_eq!(hex(&postcard::to_allocvec(&record).unwrap()), golden);
    }
}

#[test]
fn edits_that_do_not_fit_their_base_are_refused() {
    use Record::{Copy, Keyspace, Skip};
    let (_, entries, _) = edited(&sample(), vec![Keyspace(0), Skip(1), Copy(1)], 1).unwrap();
    assert_eq!(entries, sample().1[1..2]);
    for (base, edits, expected) in [
        (sample(), vec![Copy(1)], "no keyspace"),
        (sample(), vec![Keyspace(1), Copy(1)], "another keyspace"),
        (sample(), vec![Keyspace(0), Copy(2)], "number of keys"),
        (sample(), vec![Keyspace(1), Skip(2), Copy(u64::MAX)], "more keys than its base"),
        (sample(), vec![Skip(u64::MAX)], "more keys than its base"),
        (pieces_sample(), vec![Keyspace(1), Copy(1)], "a piece"),
    ] {
        let error = edited(&base, edits, 1).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert!(refusal(&[header().into_record(), Keyspace(0), Copy(1)]).contains("more keys than its base"));
}

#[test]
fn base_cannot_name_another_directory_or_the_file_itself() {
    for name in ["", "..", "../base", "/base", "base/", "\x1b[2J"] {
        assert!(refusal(&[Record::Base(named(name)), header().into_record()]).contains("no valid header"));
    }
    let file = encode(&(
        BackupHeader { base: Some(named("self")), ..header() },
        Vec::new(),
        BackupSummary::default(),
    ));
    assert!(decode_with_base(&file, &file).unwrap_err().to_string().contains("too many files"));
}
