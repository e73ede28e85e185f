//! The open batches of messages between nodes. The transport fills and sends them.

use crate::rng::SimRng;
use anser_proto::frame::run::RunEncoder;
use std::collections::BTreeMap;

/// The batches that still take messages, by sender and receiver.
#[derive(Debug)]
pub(crate) struct Batches {
    pub rng: SimRng,
    pub open: BTreeMap<(usize, usize), OpenBatch>,
}

/// The messages that a link has collected so far.
#[derive(Debug)]
pub(crate) struct OpenBatch {
    pub encoder: RunEncoder,
    pub messages: u64,
    pub messages_max: u64,
    pub departs_at: u64,
    pub latency_us: u64,
    /// The receiver's process.
    pub boot: u32,
}

impl Batches {
    pub fn new(rng: SimRng) -> Batches {
        Batches { rng, open: BTreeMap::new() }
    }

    /// Loses the link's open batch, together with a message that would have joined it.
    pub fn lose(&mut self, from: usize, to: usize) {
        self.open.remove(&(from, to));
    }
}
