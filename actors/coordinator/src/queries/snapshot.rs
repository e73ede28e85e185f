//! Snapshots of linearizable keyspaces: taking a cut, and reading, renewing and releasing its pins.
//!
//! [`take`] runs one attempt at a cut, for which [`tally`] counts the answers of the [`shards`]. [`pages`]
//! reads the pages of large collections. Keys are read by a [page of a scan](crate::queries::scan), and those
//! of an exact point by [`changes`].
//!
//! Invariants I-160 and I-161. Deliberately absent: any state between requests. The client keeps the cut, so
//! a backup outlives the coordinator that took it.

pub(crate) mod changes;
pub(crate) mod pages;
mod shards;
pub(crate) mod take;
mod tally;

use crate::quorum::operation::Cx;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::{NodeId, PartitionId};
use anser_proto::client::{Failure, Outcome};
use anser_proto::objection::Objection;
use anser_proto::queries::pin::{PinAction, PinRequest, PinToken};
use anser_proto::queries::snapshot::{PINS_MAX, Pin, SnapshotReply};
use anser_proto::replicate::ReplicaRequest;
use anser_proto::{Address, Tick};

/// Most shards of one node that a request addresses. No node has that many.
pub(crate) const SHARDS_MAX: usize = 64;
/// How long a renewal or a release may wait to be sent.
const NOTICE_MS: u64 = 10_000;

pub(crate) fn outcome(reply: SnapshotReply) -> Outcome {
    Outcome::Snapshot(Box::new(reply))
}

/// Passes a client's renewal or release on to the shards.
pub(crate) fn pass_on(
    mut pins: Vec<Pin>,
    action: fn(PinToken) -> PinAction,
    cx: &mut Cx<'_>,
) -> Result<Outcome, Failure> {
    // These requests bypass the shards' admission control, so one client request must cause only a few.
    let is_bounded =
        |pins: &[Pin]| pins.chunk_by(|a, b| a.node == b.node).all(|pins| pins.len() <= SHARDS_MAX);
    if pins.len() > PINS_MAX {
        return Err(Objection::InvalidSnapshot.into());
    }
    pins.sort_unstable();
    if !is_bounded(&pins) {
        return Err(Objection::InvalidSnapshot.into());
    }
    let partitions = cx.view.ring.as_ref().ok_or(Failure::NotReady)?.record().partitions;
    pins.retain(|pin| cx.view.is_member(&pin.node) && pin.partition.0 < partitions);
    for pin in pins {
        notify(pin, action, cx);
    }
    Ok(outcome(SnapshotReply::Done))
}

/// Releases a pin that no cut counts, so that its shard resumes without waiting for its timer.
pub(crate) fn release_uncounted(shard: Address, token: PinToken, cx: &mut Cx<'_>) {
    let Ok(partition) = u16::try_from(shard.slot).map(PartitionId) else { return };
    notify(Pin { node: shard.node, partition, token }, PinAction::Release, cx);
}

/// Sends a request whose reply nothing awaits.
fn notify(pin: Pin, action: fn(PinToken) -> PinAction, cx: &mut Cx<'_>) {
    let request = Request {
        op: cx.view.next_number(),
        attempt: Attempt::default(),
        deadline: cx.now.tick.plus_ms(NOTICE_MS),
    };
    request.send(pin.node, pin.partition, action(pin.token), cx);
}

/// The header of requests about pins. It has no epoch, since a pin outlasts changes of the ring.
#[derive(Clone, Copy, Debug)]
struct Request {
    op: OpNumber,
    attempt: Attempt,
    deadline: Tick,
}

impl Request {
    fn send(self, node: NodeId, partition: PartitionId, action: PinAction, cx: &mut Cx<'_>) {
        let Request { op, attempt, deadline } = self;
        let header = RequestHeader { op, attempt, epoch: cx.view.ring_version(), deadline };
        cx.view.ask(node, header, ReplicaRequest::Pin(Box::new(PinRequest { partition, action })), cx.out);
    }
}
