//! The keys whose data a connection's pipeline must not remove, since it has failed to read that data.

use crate::cause::Cause;
use crate::store::StoreError;
use anser_model::Key;
use anser_resp::Frame;
use foldhash::HashSet;
use std::cell::RefCell;
use std::hash::BuildHasher;

/// The most keys that are remembered. From then on, every key counts as protected.
const KEYS_MAX: usize = 16_384;
const WITHHELD: &str = "not run, since an earlier read of its key in this pipeline has failed";

#[derive(Default)]
pub(crate) struct ProtectedKeys {
    hashes: RefCell<HashSet<u64>>,
}

impl ProtectedKeys {
    pub(crate) fn add(&self, key: &Key) {
        let mut hashes = self.hashes.borrow_mut();
        if hashes.len() < KEYS_MAX {
            let hash = hashes.hasher().hash_one(key);
            hashes.insert(hash);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.hashes.borrow().is_empty()
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        let hashes = self.hashes.borrow();
        !hashes.is_empty() && (hashes.len() >= KEYS_MAX || hashes.contains(&hashes.hasher().hash_one(key)))
    }

    pub(crate) fn clear(&self) {
        self.hashes.take();
    }
}

/// The error of a command that would have removed the data of a protected key.
pub(crate) fn withheld() -> StoreError {
    StoreError::refused(Cause::Limit, WITHHELD)
}

/// Whether a reply is that error, also as the reason of an aborted block.
pub(crate) fn is_withheld(reply: &Frame) -> bool {
    matches!(reply, Frame::Error(error) if error.text.ends_with(WITHHELD.as_bytes()))
}
