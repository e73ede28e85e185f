//! The state of the SDK's clients of job queues, and the random requests of all producers and consumers.
//!
//! The first queue is busy and grows, so that it becomes paged. The next two take turns and are often empty,
//! so that tombstone GC erases them. The last one only gets the rare elements that fill a receiver's share.

use crate::invariants::FILL;
use crate::kernel::{MS, SECOND};
use crate::oracle::job_queues::{QUEUES, QueueIntent};
use crate::profile::DEFAULT_TIMEOUT_US;
use crate::rng::SimRng;
use anser_model::RequestId;
use anser_model::state::register::{ASKING_MS_MAX, KEPT_BYTES_PER_RECEIVER_MAX};
use anser_model::types::operation::{Command, End, ListCommand};
use anser_proto::client::Failure;
use anser_proto::drivers::retry::Attempt;
use anser_proto::objection::Objection;
use bytes::Bytes;

pub(crate) const BUSY_QUEUE: usize = 0;
pub(crate) const HUGE_QUEUE: usize = QUEUES - 1;
/// The size of an element whose reply alone fills a receiver's share.
pub(crate) const HUGE_BYTES: u64 = KEPT_BYTES_PER_RECEIVER_MAX as u64;
/// The size of an element that exceeds all recent results of a key together.
pub(crate) const LARGE_BYTES: u64 = 70_000;
/// The size of the smallest element, which holds only its random identity.
pub(crate) const SMALL_BYTES: u64 = 16;
/// Each of the two sparse queues is used for this long, and then rests as long.
const TURN_US: u64 = 2500 * MS;
/// Probabilities, per million, that a receiver leaves, and that it loses some results.
const ABANDONED: u64 = 10_000;
const LOST_REPLIES: u64 = 40_000;
/// A long series of lost results outlasts the time after which an unasked reply is dropped.
const LOST_REPLIES_MAX: u64 = 16;
/// Probability, per million, that the clock of a receiver is ahead at the start of its pop.
const FAST_CLOCKS: u64 = 20_000;
/// The errors of such a clock. Nodes accept the first timestamp after a while, and the last one lies beyond
/// every period for which a reply is kept.
pub(crate) const AHEAD_MS: [u64; 3] = [3_000, 1_200_000, 2 * ASKING_MS_MAX];
/// The longest timeout of the SDK's calls, which outlasts every outage.
pub(crate) const TIMEOUT_US_MAX: u64 = 40 * SECOND;
const TIMEOUTS_US: [u64; 3] = [DEFAULT_TIMEOUT_US, 5 * SECOND, TIMEOUT_US_MAX];

#[derive(Debug, Default)]
pub(crate) struct QueueClient {
    /// The next request, which precedes any random one.
    pub script: Option<QueueIntent>,
    pub current: Option<QueueRequest>,
}

/// A request in flight.
#[derive(Debug)]
pub(crate) struct QueueRequest {
    pub intent: QueueIntent,
    pub rid: RequestId,
    /// The virtual time of its start.
    pub began: u64,
    /// Whether a node has refused its extension, as one does until it has adopted protocol 7.
    pub is_extension_refused: bool,
}

impl QueueIntent {
    fn new(queue: usize, command: ListCommand) -> QueueIntent {
        QueueIntent {
            queue,
            command: Command::List(command),
            timeout_us: DEFAULT_TIMEOUT_US,
            is_move: false,
            is_abandoned: false,
            lost_replies: 0,
            ahead_ms: 0,
            delay_us: 0,
        }
    }

    /// A push of unique elements with these sizes.
    pub fn push(queue: usize, sizes: &[u64], rng: &mut SimRng) -> QueueIntent {
        let items = sizes.iter().map(|bytes| element(*bytes, rng)).collect();
        QueueIntent::new(queue, ListCommand::Push { end: End::Back, items, needs_key: false })
    }

    pub fn pop(queue: usize, count: u64) -> QueueIntent {
        QueueIntent::new(queue, ListCommand::Pop { from: End::Front, count })
    }

    /// A random request at the virtual time `now`.
    pub fn random(now: u64, rng: &mut SimRng) -> QueueIntent {
        let is_busy = rng.below(10) < 7;
        let queue = if is_busy { BUSY_QUEUE } else { 1 + (now / TURN_US % 2) as usize };
        if rng.below(10) < if is_busy { 5 } else { 3 } {
            let sizes: Vec<u64> = (0..rng.between(1, 3)).map(|_| random_size(rng)).collect();
            return QueueIntent::push(queue, &sizes, rng);
        }
        QueueIntent {
            is_abandoned: rng.chance(ABANDONED),
            lost_replies: if rng.chance(LOST_REPLIES) { random_losses(rng) } else { 0 },
            ..QueueIntent::pop(queue, rng.between(1, 2))
        }
    }

    /// A random request of the SDK, whose caller chooses the timeout.
    pub fn random_call(now: u64, rng: &mut SimRng) -> QueueIntent {
        let timeout_us = TIMEOUTS_US[rng.index(TIMEOUTS_US.len())];
        let ahead_ms = if rng.chance(FAST_CLOCKS) { AHEAD_MS[rng.index(AHEAD_MS.len())] } else { 0 };
        QueueIntent { timeout_us, ahead_ms, ..QueueIntent::random(now, rng) }
    }
}

/// Whether a node has refused the extension of an attempt, which its request then lacks.
pub(crate) fn refuses_extension(attempt: &Attempt) -> bool {
    matches!(attempt, Attempt::Denied(Failure::Declined(Objection::ExtensionUnsupported)))
}

fn random_losses(rng: &mut SimRng) -> u64 {
    if rng.below(4) == 0 { rng.between(2, LOST_REPLIES_MAX) } else { 1 }
}

fn random_size(rng: &mut SimRng) -> u64 {
    match rng.below(200) {
        0 => LARGE_BYTES,
        1..10 => rng.between(1_000, 5_000),
        _ => rng.between(SMALL_BYTES, 200),
    }
}

fn element(bytes: u64, rng: &mut SimRng) -> Bytes {
    let mut element = format!("{:016x}", rng.u64()).into_bytes();
    element.resize(bytes as usize, FILL);
    element.into()
}
