//! Generates self-verifying benchmark values, and checks a sample of the keys for lost or altered writes.
//!
//! The recent writes of each sampled key are remembered. A final read must return the newest acknowledged
//! write, or a write concurrent with it. An older value means that an acknowledged write was lost, and any
//! other value that data was corrupted.

use std::collections::BTreeMap;
use std::time::Instant;

/// Maximum number of sampled keys.
const KEYS_MAX: usize = 256;
/// One in this many keys is sampled, up to `KEYS_MAX`.
const ONE_KEY_IN: u64 = 4;
/// Writes remembered per sampled key.
const WRITES_MAX: usize = 256;
/// Length of a value's header, which holds the key number and the write number.
const HEAD_BYTES: usize = 16;

/// The value of write number `write` to key number `key`: both numbers, then pseudo-random bytes seeded by
/// them.
pub fn value(key: u64, write: u64, bytes: usize) -> Vec<u8> {
    let mut value = Vec::with_capacity(bytes + 8);
    value.extend_from_slice(&key.to_le_bytes());
    value.extend_from_slice(&write.to_le_bytes());
    let mut random = fastrand::Rng::with_seed(key.rotate_left(32) ^ write);
    while value.len() < bytes {
        value.extend_from_slice(&random.u64(..).to_le_bytes());
    }
    value.truncate(bytes);
    value
}

/// Whether a value is one that the benchmark could have written to this key. Values shorter than the header
/// always pass.
pub fn is_valid(key: u64, returned: &[u8]) -> bool {
    let write = returned.get(8..HEAD_BYTES).and_then(|bytes| bytes.try_into().ok()).map(u64::from_le_bytes);
    write.is_none_or(|write| value(key, write, returned.len()) == returned)
}

/// The timing and outcome of one write.
#[derive(Clone, Copy, Debug)]
struct WriteRecord {
    started: Instant,
    /// `None` while the write is in flight, or if its outcome is unknown: it may still be applied.
    ended: Option<Instant>,
    acknowledged: bool,
}

/// The result of verifying one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleVerdict {
    /// The key has an allowed value.
    Valid,
    /// The key has neither the newest acknowledged write nor one that may have superseded it.
    Lost,
    /// The key has a value that was never written to it.
    Altered,
}

/// The writes to the sampled keys.
#[derive(Debug, Default)]
pub struct WriteSample {
    keys: BTreeMap<u64, BTreeMap<u64, WriteRecord>>,
}

impl WriteSample {
    /// Records the start of a write.
    pub fn start(&mut self, key: u64, write: u64) {
        let full = self.keys.len() >= KEYS_MAX;
        let chosen = key.is_multiple_of(ONE_KEY_IN) && !full;
        if !chosen && !self.keys.contains_key(&key) {
            return;
        }
        let writes = self.keys.entry(key).or_default();
        writes.insert(write, WriteRecord { started: Instant::now(), ended: None, acknowledged: false });
        if writes.len() > WRITES_MAX {
            writes.pop_first();
        }
    }

    /// Records the end of a write: acknowledged, definitely failed, or neither (unknown).
    pub fn end(&mut self, key: u64, write: u64, acknowledged: bool, failed: bool) {
        let Some(writes) = self.keys.get_mut(&key) else { return };
        if failed {
            writes.remove(&write);
        } else if let Some(record) = writes.get_mut(&write) {
            record.acknowledged = acknowledged;
            record.ended = acknowledged.then(Instant::now);
        }
    }

    /// The sampled keys with an acknowledged write.
    pub fn keys(&self) -> Vec<u64> {
        let written = |writes: &BTreeMap<u64, WriteRecord>| writes.values().any(|record| record.acknowledged);
        self.keys.iter().filter(|(_, writes)| written(writes)).map(|(key, _)| *key).collect()
    }

    /// Verifies the values read from a key. No write to it may be in flight.
    pub fn verify(&self, key: u64, returned: &[impl AsRef<[u8]>]) -> SampleVerdict {
        if returned.iter().any(|value| !is_valid(key, value.as_ref())) {
            return SampleVerdict::Altered;
        }
        let Some(writes) = self.keys.get(&key) else { return SampleVerdict::Valid };
        let newest = writes.values().filter(|record| record.acknowledged).map(|record| record.started).max();
        let Some(newest) = newest else { return SampleVerdict::Valid };
        let is_allowed = |record: &WriteRecord| record.ended.is_none_or(|ended| ended >= newest);
        let matches_allowed_write = |value: &[u8]| {
            let mut candidates = writes.iter().filter(|(_, record)| is_allowed(record));
            candidates.any(|(write, _)| self::value(key, *write, value.len()) == value)
        };
        if returned.iter().any(|value| matches_allowed_write(value.as_ref())) {
            SampleVerdict::Valid
        } else {
            SampleVerdict::Lost
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(sample: &mut WriteSample, write: u64) {
        sample.start(4, write);
        sample.end(4, write, true, false);
    }

    #[test]
    fn newest_write_must_be_returned() {
        let mut sample = WriteSample::default();
        write(&mut sample, 1);
        std::thread::sleep(std::time::Duration::from_millis(2));
        write(&mut sample, 2);
        assert_eq!(sample.keys(), [4]);
        assert_eq!(sample.verify(4, &[value(4, 2, 100)]), SampleVerdict::Valid);
        assert_eq!(sample.verify(4, &[value(4, 1, 100)]), SampleVerdict::Lost);
        assert_eq!(sample.verify(4, &[] as &[Vec<u8>]), SampleVerdict::Lost);
        assert_eq!(sample.verify(4, &[value(8, 2, 100)]), SampleVerdict::Altered);
    }

    #[test]
    fn concurrent_and_unknown_writes_may_be_returned() {
        let mut sample = WriteSample::default();
        sample.start(4, 1);
        sample.start(4, 2);
        sample.end(4, 2, true, false);
        sample.end(4, 1, true, false);
        sample.start(4, 3);
        sample.end(4, 3, false, false);
        for returned in 1..=3 {
            assert_eq!(sample.verify(4, &[value(4, returned, 100)]), SampleVerdict::Valid);
        }
        sample.start(4, 5);
        sample.end(4, 5, false, true);
        assert_eq!(sample.verify(4, &[value(4, 5, 100)]), SampleVerdict::Lost);
    }

    #[test]
    fn flipped_bit_is_detected() {
        let mut returned = value(4, 1, 100);
        assert!(is_valid(4, &returned));
        returned[50] ^= 1;
        assert!(!is_valid(4, &returned));
        assert_eq!(value(1, 2, 3).len(), 3);
        assert!(is_valid(1, &value(1, 2, 3)));
    }

    #[test]
    fn the_sample_is_bounded() {
        let mut sample = WriteSample::default();
        for key in 0..10_000 {
            sample.start(key, key);
        }
        assert_eq!(sample.keys.len(), KEYS_MAX);
        for write in 0..10_000 {
            sample.start(0, write);
        }
        assert_eq!(sample.keys[&0].len(), WRITES_MAX);
    }
}
