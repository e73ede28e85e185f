//! The fate of each run of a transaction, as its client and the decided proposals show it.

use crate::linearizability::{CheckedCommand, Event};
use std::collections::BTreeSet;

/// The history of one run.
#[derive(Debug, Default)]
pub(crate) struct RunHistory {
    /// Its reads and writes, once its client has decided to commit.
    pub events: Vec<Event>,
    /// The key, the command and the time of the write that its commit carries. It joins the events once a
    /// proposal shows its reply.
    pub last_write: Option<(u64, CheckedCommand, u64)>,
    /// Whether a decided proposal has committed it.
    pub is_committed: bool,
    /// Whether its client takes it as committed; `None` if it does not know.
    pub is_taken_as_committed: Option<bool>,
    /// The slots whose last decided proposal has its intent.
    pub locked: BTreeSet<usize>,
    /// The slots at which a `Release` has installed its intent, and those at which one has discarded it.
    pub installed: Vec<usize>,
    pub discarded: Vec<usize>,
}
