//! Scans the keyspace for the patterns of a call's `KEYS` and `SCAN`.
//!
//! Invariant (I-274): a call scans only between its batches. A scan waits for locked keys, and so would wait
//! for the call's own batch.

use crate::cause::Cause;
use crate::redis::keyspace::REPLY_BYTES_MAX;
use crate::redis::outcome::COMMAND_KEYS_MAX;
use crate::redis::session::{Session, unexpected_reply};
use crate::store::{Scope, StoreError, Walk, Walked};
use crate::time_slice::TimeSlice;
use anser_evaluator::PatternMatches;
use anser_proto::queries::scan::KeyContent;
use anser_resp::Pattern;
use bytes::Bytes;
use std::sync::Arc;

/// Most extensions of a listing. A script whose patterns depend on the time would never have them all.
const SCANS_MAX: usize = 16;

/// The listing of one call. Its memory counts towards the connection until it is dropped.
pub(super) struct CallListing<'a> {
    session: &'a Session,
    pub keys: Arc<PatternMatches>,
    scans: usize,
    was_patient: bool,
}

impl<'a> CallListing<'a> {
    pub fn new(session: &'a Session) -> CallListing<'a> {
        CallListing { session, keys: Arc::default(), scans: 0, was_patient: session.has_patient_block.get() }
    }

    /// Adds the matches of the patterns, or at least those of the first.
    pub async fn extend(&mut self, patterns: &[Pattern]) -> Result<(), StoreError> {
        if self.scans >= SCANS_MAX {
            return Err(refusal(&format!(
                "needs more than {SCANS_MAX} scans; pass its patterns as arguments"
            )));
        }
        self.scans += 1;
        // From now until the call ends, the connection must notice if its client gives up.
        self.session.has_patient_block.set(true);
        let mut extended = self.scan(patterns).await?;
        // The script has chosen the later patterns after an incomplete reply, and may not really need them.
        if extended.is_none()
            && let [first, _, ..] = patterns
        {
            extended = self.scan(std::slice::from_ref(first)).await?;
        }
        let Some(extended) = extended else {
            let mib = REPLY_BYTES_MAX >> 20;
            let why =
                format!("lists more than {COMMAND_KEYS_MAX} keys, or {mib} MiB of them; use SCAN outside it");
            return Err(refusal(&why));
        };
        self.keys = Arc::new(extended);
        Ok(())
    }

    /// The listing with the matches of these patterns too; `None` if it exceeds the limits of `KEYS`.
    async fn scan(&self, patterns: &[Pattern]) -> Result<Option<PatternMatches>, StoreError> {
        let session = self.session;
        let scope = Scope::new(session.store(), &session.caller()?, &session.keyspace()?);
        let mut walk = Walk::new(&scope, 0).with_prefix(common_prefix(patterns)).with_types(true);
        let mut listing = PatternMatches::clone(&self.keys);
        // Before any match, so that the listing's copies of the patterns have no automatons.
        listing.complete(patterns);
        while let Some(entries) = walk.step().await? {
            let mut slice = TimeSlice::start();
            for Walked { entry, .. } in entries {
                let KeyContent::Kind(kind) = entry.content else { return Err(unexpected_reply()) };
                for pattern in patterns {
                    slice.yield_if_spent().await;
                    if pattern.matches(entry.key.as_bytes()) {
                        listing.add_key(entry.key.as_bytes(), kind);
                        break;
                    }
                }
            }
            let pattern_bytes: usize = patterns.iter().map(Pattern::memory_bytes).sum();
            session.listed_bytes.set(listing.memory_bytes() + pattern_bytes);
            if listing.key_count() > COMMAND_KEYS_MAX || listing.key_bytes() > REPLY_BYTES_MAX {
                return Ok(None);
            }
        }
        Ok(Some(listing))
    }
}

impl Drop for CallListing<'_> {
    fn drop(&mut self) {
        if self.scans > 0 {
            self.session.listed_bytes.set(0);
            self.session.has_patient_block.set(self.was_patient);
        }
    }
}

/// The bytes that every match of any of the patterns starts with.
fn common_prefix(patterns: &[Pattern]) -> Bytes {
    let shared = |left: Bytes, right: Bytes| {
        let length = left.iter().zip(right.iter()).take_while(|(left, right)| left == right).count();
        left.slice(..length)
    };
    patterns.iter().map(Pattern::prefix).reduce(shared).unwrap_or_default()
}

fn refusal(why: &str) -> StoreError {
    StoreError::Refused(Cause::Limit, format!("the script {why} (the script wrote nothing)"))
}
