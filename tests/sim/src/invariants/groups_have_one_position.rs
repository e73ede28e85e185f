//! I-50: a key's position never changes, and the keys of a group have one position.

use crate::oracle::Oracle;
use anser_model::Key;
use anser_model::ring::{Record, position_of};
use anser_storage::StoreKey;

/// Checks the positions that a ring record gives the keys of the grouped keyspaces.
pub(crate) fn check(oracle: &Oracle, record: &Record) -> Result<(), String> {
    for known in &oracle.slots[oracle.grouped_slots()] {
        let key = &known.key;
        if *StoreKey::of(record, known.keyspace, key).as_bytes() != known.store_key {
            return Err(format!("ring version {} changes the position of {key}", record.ring_version.0));
        }
        let expected = position_of(record.seed, record.partitions, known.keyspace, &group_of(key));
        let actual = record.position_of(known.keyspace, key);
        if actual != expected {
            return Err(format!("{key} is at {actual:?}, but its group at {expected:?}"));
        }
    }
    Ok(())
}

/// A key's leading group, or the whole key if it has none.
pub(crate) fn group_of(key: &Key) -> Key {
    let bytes = key.as_bytes();
    match bytes.iter().position(|byte| *byte == b'}') {
        Some(end) if bytes[0] == b'{' => Key::new(bytes.slice(..=end)).expect("a part of a key"),
        Some(_) | None => key.clone(),
    }
}
