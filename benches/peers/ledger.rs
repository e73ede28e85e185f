//! Generates incompressible values, and checks reads of them against a [`History`].
//!
//! Invariant: a read passes only if it returns, byte for byte, a value that was written to its key and was
//! not overwritten before the read began. Concurrent writes of a key may take effect in any order.

use anser_testkit::history::{History, Outcome, Read, Write};
use bytes::Bytes;
use std::cell::RefCell;

/// A value starts with its key's number and its version.
const HEADER_BYTES: usize = 12;
/// The rest is a slice of a random pool, which starts at one of this many offsets.
const OFFSETS: usize = 8 << 20;

/// The writes to the keys of one store, which are numbered from 0.
pub struct Ledger {
    value_bytes: usize,
    pool: Vec<u8>,
    history: RefCell<History>,
}

impl Ledger {
    pub fn new(value_bytes: usize) -> Ledger {
        let mut pool = vec![0; OFFSETS + value_bytes];
        getrandom::fill(&mut pool).unwrap();
        Ledger { value_bytes, pool, history: RefCell::default() }
    }

    /// The number of keys, which is also the next unused key.
    pub fn keys(&self) -> u64 {
        self.history.borrow().keys()
    }

    /// Begins a write, and returns its value.
    pub fn write(&self, key: u64) -> (Write, Bytes) {
        let write = self.history.borrow_mut().write(key);
        let value = self.parts(key, write.version, |header, body| [header, body].concat().into());
        (write, value)
    }

    /// Records that the store has acknowledged a write.
    pub fn acknowledged(&self, write: Write) {
        self.history.borrow_mut().finish(write, Outcome::Acknowledged);
    }

    /// Begins a read.
    pub fn read(&self, key: u64) -> Read {
        self.history.borrow().read(key)
    }

    /// Checks the result of a read.
    pub fn check(&self, read: Read, found: Option<&[u8]>) -> Result<(), String> {
        let version = found.map(|value| {
            self.version_of(read.key, value).ok_or_else(|| format!("key {} has a wrong value", read.key))
        });
        self.history.borrow().check(read, version.transpose()?.as_slice())
    }

    /// The version of a value, if it is intact and belongs to the key.
    fn version_of(&self, key: u64, value: &[u8]) -> Option<u32> {
        let found = value.split_at_checked(HEADER_BYTES)?;
        let version = u32::from_le_bytes(*found.0.last_chunk()?);
        self.parts(key, version, |header, body| found == (header, body)).then_some(version)
    }

    /// Calls `with` with the header and the body of a value.
    fn parts<T>(&self, key: u64, version: u32, with: impl FnOnce(&[u8], &[u8]) -> T) -> T {
        let mut header = [0; HEADER_BYTES];
        header[..8].copy_from_slice(&key.to_le_bytes());
        header[8..].copy_from_slice(&version.to_le_bytes());
        let offset = mix(mix(key) ^ u64::from(version)) as usize % OFFSETS;
        with(&header, &self.pool[offset..offset + self.value_bytes - HEADER_BYTES])
    }
}

/// Maps consecutive numbers to uniformly random ones (SplitMix64).
pub fn mix(n: u64) -> u64 {
    anser_testkit::ledger::scatter(n.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Panics unless the ledger rejects lost, stale, foreign and damaged values. A benchmark has no unit tests.
pub fn test() {
    let ledger = Ledger::new(100);
    let passes = |value: Option<&[u8]>| ledger.check(ledger.read(0), value).is_ok();
    let (first, old) = ledger.write(0);
    let (second, concurrent) = ledger.write(0);
    assert!(passes(None));
    ledger.acknowledged(second);
    ledger.acknowledged(first);
    assert!(passes(Some(&old)) && passes(Some(&concurrent)) && !passes(None));
    let (third, new) = ledger.write(0);
    ledger.acknowledged(third);
    assert!(passes(Some(&new)) && !passes(Some(&old)) && !passes(Some(&concurrent)));
    let mut damaged = new.to_vec();
    damaged[99] ^= 1;
    assert!(!passes(Some(&damaged)) && !passes(Some(&new[..99])) && !passes(Some(&ledger.write(1).1)));
}
