//! Reads an update's quorum while its executor in another data centre is probed, which saves a round trip.
//!
//! Invariants: the read begins after its update has arrived, so it has every write acknowledged before
//! (I-41). The executor's replica adds the batches since then (I-49), and refuses a state that was read
//! before a later GC generation (I-44).

use super::request::RoutedUpdate;
use crate::quorum::failure::count_u8;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::read::{QuorumRead, ReadResult, Scope, Stamps};
use crate::quorum::timers::OpNumber;
use crate::types::table::NEVER;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::{KeyState, NodeId};
use anser_proto::Tick;
use anser_proto::client::GetReceipt;
use anser_proto::types::update::EarlyRead;

/// A larger state is not forwarded. The executor's own read exchanges only digests.
const STATE_BYTES_MAX: usize = 64 << 10;
/// Once the probe is answered, the read gets the probe's duration divided by this number. If it needs a
/// second round trip, the executor's own read is no slower.
const GRACE_PARTS: u64 = 4;

/// The read that accompanies a probe.
#[derive(Debug, Default)]
pub(super) enum Overlap {
    #[default]
    Nothing,
    /// The probe has asked the executor for a [prefetch](super::prefetch).
    AtExecutor,
    Reading {
        read: Box<QuorumRead>,
        began: Tick,
    },
    Done(EarlyRead),
}

impl Overlap {
    /// Begins the read as operation `op`, if the executor's own would cross the WAN.
    pub fn begin(
        update: &RoutedUpdate,
        executor: &NodeId,
        op: OpNumber,
        answer_by: Tick,
        cx: &mut Cx<'_>,
    ) -> Overlap {
        let Some(remote_dc) = update.read.remote_dcs.iter().find(|dc| dc.contains(executor)) else {
            return Overlap::Nothing;
        };
        let crosses_wan = update.read.need.as_ref().is_ok_and(|need| !need.met_by(remote_dc));
        if !crosses_wan {
            return Overlap::Nothing;
        }
        let began = cx.now.tick;
        let mut read = Box::new(update.quorum_read(op, answer_by, Scope::State, began).without_fallbacks());
        match read.begin(cx) {
            Progress::Wait => Overlap::Reading { read, began },
            Progress::Done(_) | Progress::Failed(_) => Overlap::Nothing,
        }
    }

    pub fn wakes_at(&self) -> Tick {
        if let Overlap::Reading { read, .. } = self { read.wakes_at() } else { NEVER }
    }

    /// Until when an update whose probe was just answered waits for the read, if that is still running.
    pub fn grace_end(&self, now: Tick) -> Option<Tick> {
        let Overlap::Reading { began, .. } = self else { return None };
        Some(now.plus_us(now.since_us(*began) / GRACE_PARTS))
    }

    pub fn is_reading(&self) -> bool {
        matches!(self, Overlap::Reading { .. })
    }

    pub fn on(&mut self, input: &Input<'_>, update: &RoutedUpdate, cx: &mut Cx<'_>) {
        let Overlap::Reading { read, .. } = self else { return };
        *self = match read.on(input.clone(), cx) {
            Progress::Wait => return,
            Progress::Done(result) => forwardable(&result, update).map_or(Overlap::Nothing, Overlap::Done),
            Progress::Failed(_) => Overlap::Nothing,
        };
    }

    /// Ends the read, and returns its result if it has one.
    pub fn take(&mut self) -> Option<EarlyRead> {
        if let Overlap::Done(read) = core::mem::take(self) { Some(read) } else { None }
    }
}

/// The result for the executor, unless it is large or the read has restarted with another ring record.
fn forwardable(result: &ReadResult, update: &RoutedUpdate) -> Option<EarlyRead> {
    let state = result.state.encode();
    let is_usable = state.len() <= STATE_BYTES_MAX && result.receipt.step == update.read.ring_version;
    is_usable.then(|| EarlyRead {
        state,
        epoch: update.keyspace_info.epoch(&update.read),
        gc_generation: result.gc_generation,
        answered: result.receipt.answered,
    })
}

/// Takes the reads of a batch, whose first update has a current route. Returns their merge if every update
/// has one, and all are of the current epoch and of one GC generation.
pub(super) fn take_merged<'a>(mut batch: impl Iterator<Item = &'a mut RoutedUpdate>) -> Option<ReadResult> {
    let leader = batch.next()?;
    let first = leader.early_read.take()?;
    let epoch = leader.keyspace_info.epoch(&leader.read);
    let decode = |early: &EarlyRead| {
        let is_compatible = early.epoch == epoch && early.gc_generation == first.gc_generation;
        if is_compatible { KeyState::decode_shared(&early.state).ok() } else { None }
    };
    let mut state = decode(&first)?;
    // Not that of the merge: a strict read has found only its own result durable.
    let digest = state.digest();
    for update in batch {
        let read = update.early_read.take()?;
        state.merge(&decode(&read)?);
    }
    let receipt = GetReceipt {
        replicas: count_u8(leader.read.current_replicas().count()),
        answered: first.answered,
        fallbacks: 0,
        step: leader.read.ring_version,
        level: leader.read.level,
    };
    Some(ReadResult {
        state,
        digest,
        gc_generation: first.gc_generation,
        is_held_locally: false,
        holders: Vec::new(),
        is_declined: false,
        stamps: Stamps::default(),
        receipt,
    })
}
