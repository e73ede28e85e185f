//! The receiver's side of a request whose reply its register keeps.
//!
//! Invariant (I-320): a request gets a new timestamp under its ID only if every attempt has asked for its
//! reply to be kept, and its confirmation carries the greatest of those timestamps.

use alloc::vec::Vec;
use anser_model::state::register::{ASKING_MS_MAX, Keeping, ReplyConfirmation, Request};
use anser_model::{Hlc, RequestId, backoff};
use core::mem;
use core::time::Duration;

/// A new timestamp follows the nodes' clocks, which may be this far ahead of the receiver's.
const CLOCK_MARGIN_MS: u64 = 1_000;
/// From the second one on, a new timestamp is ahead of the node's time by a lead in this range. The horizon
/// of a busy key may trail the present by less than an attempt needs to reach its proposal.
const LEAD_MS_FIRST: u64 = 50;
const LEAD_MS_MAX: u64 = 800;

#[derive(Debug)]
pub(super) struct ReplyKeeping {
    /// For how long after its first attempt the receiver may ask.
    asking_ms: u64,
    /// The confirmations of earlier replies, which every attempt carries.
    carried: Vec<ReplyConfirmation>,
    /// `None` before the first attempt.
    attempts: Option<Attempts>,
    /// Whether the last attempt has no result yet.
    pub is_in_flight: bool,
    pub is_decided: bool,
    restamps: u32,
    /// The time that a node has asked for, until the next step passes it on.
    pub restamp_ms: Option<u64>,
}

/// The attempts under the current request ID.
#[derive(Clone, Copy, Debug)]
struct Attempts {
    rid: RequestId,
    period: Keeping,
    latest: Hlc,
}

impl ReplyKeeping {
    pub fn new(asking: Duration, carried: Vec<ReplyConfirmation>) -> ReplyKeeping {
        ReplyKeeping {
            asking_ms: u64::try_from(asking.as_millis())
                .unwrap_or(u64::MAX)
                .min(ASKING_MS_MAX - CLOCK_MARGIN_MS),
            carried,
            attempts: None,
            is_in_flight: false,
            is_decided: false,
            restamps: 0,
            restamp_ms: None,
        }
    }

    pub fn asking(&self) -> Duration {
        Duration::from_millis(self.asking_ms)
    }

    pub fn is_restamped(&self) -> bool {
        self.restamps > 0
    }

    /// The least time of the next attempt's new timestamp, if it needs one.
    pub fn take_restamp_ms(&mut self) -> Option<u64> {
        let node_ms = self.restamp_ms.take()?;
        let repetitions = self.restamps.checked_sub(1);
        self.restamps = self.restamps.saturating_add(1);
        let lead_ms = repetitions.map_or(0, |repetitions| backoff(LEAD_MS_FIRST, LEAD_MS_MAX, repetitions));
        Some(node_ms.saturating_add(lead_ms))
    }

    pub fn extend(&mut self, request: &mut Request) {
        let Request { rid, issued, .. } = *request;
        // A new ID means that no earlier attempt was applied.
        self.attempts.take_if(|attempts| attempts.rid != rid);
        let after = |duration_ms| Hlc::from_ms(issued.ms().saturating_add(duration_ms));
        let period = Keeping { first: issued, until: after(self.asking_ms + CLOCK_MARGIN_MS) };
        let attempts = self.attempts.get_or_insert(Attempts { rid, period, latest: issued });
        attempts.latest = attempts.latest.max(issued);
        // After a clock that was ahead, the nodes would refuse a period that ends too late. It moves back
        // only as far as they demand, so that it still covers the earlier attempts.
        attempts.period.until = attempts.period.until.min(after(ASKING_MS_MAX));
        attempts.period.first = attempts.period.first.min(attempts.period.until);
        self.is_in_flight = true;
        let extension = request.extension.get_or_insert_default();
        extension.keeping = Some(attempts.period);
        extension.confirmations.clone_from(&self.carried);
    }

    /// The confirmations that the receiver owes if the request ends now.
    pub fn take_confirmations(&mut self, maybe_applied: bool) -> Vec<ReplyConfirmation> {
        let mut owed = mem::take(&mut self.carried);
        if self.is_decided {
            owed.clear();
        }
        let may_be_kept = self.is_decided || self.is_in_flight || maybe_applied;
        if let Some(Attempts { rid, latest, .. }) = self.attempts.take().filter(|_| may_be_kept) {
            owed.push(ReplyConfirmation { hash: rid.sequential_hash(), latest });
        }
        owed
    }
}
