//! The history of the typed keys: the clients' requests, the changes that they caused, and the writer IDs.
//!
//! The oracle does not repeat the product's merge. It [replays](replay) each batch on a plain value, records
//! the [effects](effects) with the changes that removed them, and derives from a set of changes the
//! [values that are allowed](expectation).

mod effects;
mod expectation;
mod replay;
mod sketches;

use super::Oracle;
use anser_model::types::operation::{Command, Entry, Reply, StringCommand};
use anser_model::{Hlc, Key, KeyState, KeyspaceId, PartitionId, RequestId, RingVersion};
use bytes::Bytes;
pub(crate) use effects::{Change, ChangeFate, Mark, TypedHistory};
pub(crate) use expectation::Expected;
pub(crate) use replay::{Replay, Step, comparable, comparable_replies, is_refused};
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::rc::Rc;

/// The name of the first keyspace of typed keys, and the prefix of the names of all.
pub(crate) const TYPED_KEYSPACE: &str = "typed";
/// The greatest error of a node's clock outside a fault, and of a client's clock.
const NODE_ERROR_MS: u64 = 150;
const CLIENT_ERROR_MS: u64 = 250;

/// A client's request with typed commands.
#[derive(Debug, Default)]
pub(crate) struct TypedRequest {
    pub slot: usize,
    pub commands: Vec<Command>,
    /// The replies that its client has received.
    pub replies: Vec<Reply>,
    /// Whether its client no longer waits for it, and whether it takes it as not applied.
    pub has_ended: bool,
    pub is_failed: bool,
    /// The change that holds its edits.
    pub change: Option<usize>,
    /// The write by which the oracle tracks the durability of those edits.
    pub write: Option<usize>,
    /// By node, the number of reads of the key that its coordinator had sent when the request arrived.
    pub arrivals: Vec<(usize, u64)>,
    /// The executors to which it was forwarded with a read that began after its arrival.
    pub read_for: Vec<usize>,
    /// Whether it was last sent to a fallback node's replica actor.
    pub is_at_fallback: bool,
    /// Whether it is a lone `Set` that may have been stamped without a read.
    pub is_in_timestamp_order: bool,
    /// Set if it ran in a batch that changed the key.
    pub execution: Option<Execution>,
}

/// A request's part in a batch.
#[derive(Debug)]
pub(crate) struct Execution {
    /// The state on which the batch ran.
    pub before: Rc<KeyState>,
    /// The replies that a plain value gives.
    pub replies: Vec<Reply>,
    pub epoch: RingVersion,
}

/// Inclusive bounds on a watermark.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WatermarkBounds {
    pub low: Hlc,
    pub high: Hlc,
}

/// The use of one writer ID.
#[derive(Debug)]
pub(crate) struct WriterHistory {
    pub node: usize,
    /// The boot of the node in which it was first used.
    pub boot: u32,
    pub partition: PartitionId,
    /// Whether a change under this ID has become durable.
    pub is_durable: bool,
    /// Whether the node has had a reason to discard the ID.
    pub may_be_discarded: bool,
    /// Whether the node has begun to drop data of the partition, and whether it has finished.
    pub is_dropping: bool,
    pub has_lost_data: bool,
}

/// Bounds on the times by which nodes may have judged expiry.
#[derive(Debug, Default)]
pub(crate) struct ClockRange {
    latest_ms: u64,
    /// The greatest lag of any clock, and the true time at which an unusual one was last seen.
    lag_ms: u64,
    lagged_at_ms: u64,
    /// By node, the furthest that its system clock has been ahead.
    leads_ms: BTreeMap<usize, u64>,
}

/// Whether an effect or an element is part of a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Likelihood {
    #[default]
    Absent,
    Possible,
    Certain,
}

/// The oracle's record of all typed keys.
#[derive(Debug, Default)]
pub(crate) struct Types {
    pub requests: Vec<TypedRequest>,
    /// The requests that consist of a single `Set`, by its value.
    lone_sets: HashMap<Bytes, usize>,
    /// By slot.
    keys: BTreeMap<usize, TypedHistory>,
    /// The slots and numbers of the changes that are not synced yet.
    pub unsynced: Vec<(usize, usize)>,
    pub writers: BTreeMap<u64, WriterHistory>,
    /// For each key that has a single client, the plain values that it may hold. A key is missing while an
    /// update with an unknown outcome may affect it.
    pub sequential: BTreeMap<usize, Vec<Option<Entry>>>,
    pub clocks: ClockRange,
    none: TypedHistory,
}

impl ClockRange {
    /// Records a reading of a clock at the true time `true_ms`.
    pub fn note(&mut self, true_ms: u64, clock_ms: u64) {
        self.latest_ms = self.latest_ms.max(clock_ms);
        if clock_ms + NODE_ERROR_MS < true_ms {
            self.lag_ms = self.lag_ms.max(true_ms - clock_ms);
            self.lagged_at_ms = true_ms;
        }
    }

    /// Records a reading of a client's clock, which may have adopted the error of a node. Its writes advance
    /// the hybrid logical clocks by which commands judge expiry.
    pub fn note_client(&mut self, clock_ms: u64) {
        self.latest_ms = self.latest_ms.max(clock_ms);
    }

    /// Records the error of a node's system clock.
    pub fn note_system(&mut self, node: usize, offset_ms: i64) {
        let lead_ms = self.leads_ms.entry(node).or_default();
        *lead_ms = offset_ms.max(0).unsigned_abs().max(*lead_ms);
    }

    /// The latest time that members may have confirmed until now, the true time `true_ms`. It takes two
    /// clocks, unless the cluster has one member.
    pub fn confirmable_until(&self, true_ms: u64, members: usize) -> u64 {
        let mut leads_ms: Vec<u64> = self.leads_ms.values().copied().collect();
        leads_ms.sort_unstable();
        let lead_ms = leads_ms.into_iter().nth_back(usize::from(members > 1)).unwrap_or(0);
        true_ms + lead_ms.max(NODE_ERROR_MS)
    }

    /// The earliest reading of any clock since the true time `true_ms`.
    pub fn earliest_since(&self, true_ms: u64) -> u64 {
        true_ms - if self.lagged_at_ms >= true_ms { self.lag_ms } else { NODE_ERROR_MS }
    }

    /// The latest reading of any clock until now, the true time `true_ms`.
    pub fn latest_until(&self, true_ms: u64) -> u64 {
        self.latest_ms.max(true_ms + CLIENT_ERROR_MS)
    }
}

impl Types {
    /// The history of a typed key.
    pub fn key(&self, slot: usize) -> &TypedHistory {
        self.keys.get(&slot).unwrap_or(&self.none)
    }

    /// The same, for recording.
    pub fn key_mut(&mut self, slot: usize) -> &mut TypedHistory {
        self.keys.entry(slot).or_default()
    }

    /// Records a request, and returns its number.
    ///
    /// A batch carries no request IDs, so a read of the bit with that number is appended to the commands.
    /// A single `Set` stays alone, since coordinators treat it specially; its value must be unique.
    pub fn begin(&mut self, slot: usize, mut commands: Vec<Command>) -> usize {
        let number = self.requests.len();
        if let [Command::String(StringCommand::Set { value, .. })] = commands.as_slice() {
            self.lone_sets.insert(value.clone(), number);
        } else {
            commands.push(Command::String(StringCommand::GetBit(number as u64)));
        }
        self.requests.push(TypedRequest { slot, commands, ..TypedRequest::default() });
        number
    }

    /// The request to which these commands belong.
    pub fn request_with(&self, commands: &[Command]) -> Option<usize> {
        match commands {
            [Command::String(StringCommand::Set { value, .. })] => self.lone_set(value),
            [.., Command::String(StringCommand::GetBit(number))] => usize::try_from(*number).ok(),
            _ => None,
        }
    }

    /// The request that does nothing but set this value.
    pub fn lone_set(&self, value: &Bytes) -> Option<usize> {
        self.lone_sets.get(value).copied()
    }
}

impl Oracle {
    /// The slots of the typed keys, which follow the plain ones.
    pub fn typed_slots(&self) -> Range<usize> {
        self.plain_slots().end..self.register_slots().start
    }

    /// The slot of a key, if it is typed.
    pub fn typed_slot(&self, keyspace: KeyspaceId, key: &Key) -> Option<usize> {
        self.typed_slots()
            .find(|slot| self.slots[*slot].keyspace == keyspace && self.slots[*slot].key == *key)
    }

    /// Records a batch as a write, so that the invariants of acknowledgements, rebuilds and moves apply to
    /// it.
    pub fn begin_batch(&mut self, slot: usize, mark: Mark, last: Hlc) -> usize {
        let rid = RequestId { writer: u128::MAX, seq: self.writes.len() as u64 };
        let write = self.begin(rid, slot, last, false, Vec::new());
        self.writes[write].batch = Some(mark);
        write
    }

    /// The batches that a state of a key includes.
    pub(super) fn batches_in<'a>(
        &'a self,
        state: &'a KeyState,
        slot: usize,
    ) -> impl Iterator<Item = usize> + 'a {
        self.slots[slot].writes.iter().copied().filter(move |write| {
            let written = &self.writes[*write];
            written.batch.is_some_and(|mark| mark.is_in(state, written.issued))
        })
    }
}
