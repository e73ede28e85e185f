//! The history of the calls that gateways combine into batches.
//!
//! The calls work on *ledgers*: lists to which each appends only its own number. The final lists therefore
//! show the order of all writes, and a length identifies the state that a call has read. Source: Kingsbury
//! and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations" (2020).

use super::expiring::KeyUse;
use super::streams::StreamUse;
use anser_model::Key;
use anser_model::types::operation::Revision;

/// The number of ledgers.
pub(crate) const LEDGERS: usize = 4;

/// The numbers of the calls in each ledger.
pub(crate) type Ledgers = Vec<Vec<usize>>;

/// The key of a ledger.
pub(crate) fn ledger_key(ledger: usize) -> Key {
    Key::new(format!("ledger-{ledger}")).expect("a short key")
}

/// One call's use of one ledger.
#[derive(Clone, Debug)]
pub(crate) struct Visit {
    pub ledger: usize,
    /// The length that the call has read.
    pub length: usize,
    /// The items that it has read, with their indices. `None` is a missing or malformed item.
    pub samples: Vec<(usize, Option<usize>)>,
    pub has_appended: bool,
}

/// The state of a ledger that a call has watched before it was queued.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WatchedLedger {
    pub ledger: usize,
    pub revision: Option<Revision>,
    pub length: usize,
}

/// The end of a call, as its client sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallFate {
    /// It has not ended, or its outcome is unknown.
    Unknown,
    /// Its reply has left at this time.
    Confirmed(u64),
    Failed,
}

#[derive(Clone, Debug)]
pub(crate) struct CallHistory {
    pub invoked: u64,
    pub fate: CallFate,
    /// Those of its last evaluation.
    pub visits: Vec<Visit>,
    /// That evaluation's uses of the keys that expire.
    pub uses: Vec<KeyUse>,
    /// Its uses of streams.
    pub streams: Vec<StreamUse>,
    /// The number of batons that it has found, if it has looked for them.
    pub batons: Option<usize>,
    /// The ledger of its first visit, if it has watched that.
    pub watched: Option<WatchedLedger>,
    /// Whether its last evaluation has found that ledger changed.
    pub has_failed_watch: bool,
}

impl CallHistory {
    /// A call that has just begun.
    pub fn new(invoked: u64) -> CallHistory {
        CallHistory {
            invoked,
            fate: CallFate::Unknown,
            visits: Vec::new(),
            uses: Vec::new(),
            streams: Vec::new(),
            batons: None,
            watched: None,
            has_failed_watch: false,
        }
    }

    /// Whether the call with this number must have a place in the serial order.
    pub fn has_taken_effect(&self, number: usize, ledgers: &Ledgers) -> bool {
        matches!(self.fate, CallFate::Confirmed(_)) || ledgers.iter().any(|ledger| ledger.contains(&number))
    }
}
