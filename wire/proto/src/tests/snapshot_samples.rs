//! A sample and a name for each message of snapshots.

use super::samples::{key, node};
use crate::Body;
use crate::checkpoint::Checkpoint;
use crate::checkpoint::ShardId;
use crate::client::{ClientReply, ClientRequest, Outcome};
use crate::queries::pin::{PinAction, PinContents, PinObstacle, PinReply, PinRequest, PinToken};
use crate::queries::range::{Boundary, KeyBounds, ListRange};
use crate::queries::scan::{KeySelection, ListKeys, WantedStates};
use crate::queries::snapshot::{
    Cut, ExactKey, ExactPage, ExactSelection, KeyPage, NoCut, Pin, PinQuorum, PinnedDraft, PinnedKey,
    PinnedSet, ReadChanges, ReadKeys, ReadPages, SnapshotReply, SnapshotRequest,
};
use crate::replicate::{ReplicaReply, ReplicaRequest};
use anser_model::state::register::Register;
use anser_model::types::operation::{Entry, Image, Revision, TransactionId, Value};
use anser_model::types::pages::{FlushId, PageId, PageRef, Pages};
use anser_model::{GcGeneration, Hlc, InstanceId, KeyspaceId, KeyspaceName, PartitionId, RingVersion};
use bytes::Bytes;

const KEYSPACE: KeyspaceId = KeyspaceId(1);
const PARTITION: PartitionId = PartitionId(300);
const TOKEN: PinToken = PinToken([5; 16]);

pub(super) fn samples() -> Vec<Body> {
    let pin_request = |action| ReplicaRequest::Pin(Box::new(PinRequest { partition: PARTITION, action }));
    let request = |request| ClientRequest::Snapshot(Box::new(request));
    let reply = |reply| ClientReply { clock: Hlc(7), outcome: Outcome::Snapshot(Box::new(reply)) };
    let mut samples: Vec<Body> = Vec::new();
    samples.extend(pin_actions().into_iter().map(pin_request).map(Body::Replicate));
    samples.extend(pin_replies().into_iter().map(ReplicaReply::Pin).map(Body::Replicated));
    samples.extend(requests().into_iter().map(request).map(Body::Client));
    samples.extend(replies().into_iter().map(reply).map(Body::ClientReply));
    samples
}

fn selection() -> KeySelection {
    KeySelection {
        keyspace: KEYSPACE,
        partition: PARTITION,
        first: 5,
        last: u32::MAX,
        prefix: Bytes::new(),
        has_values: true,
        defers_large: false,
    }
}

fn pin() -> Pin {
    Pin { node: node(3), partition: PartitionId(2), token: TOKEN }
}

fn pin_actions() -> Vec<PinAction> {
    let list = ListKeys { keys: selection(), gc_generation: GcGeneration(0), states: WantedStates::None };
    let from = Bytes::from_static(b"k");
    let bounds = KeyBounds { from, to: None, is_reverse: false, listed_max: 9, is_foreground: false };
    vec![
        PinAction::CountShards,
        PinAction::Hold(vec![KEYSPACE]),
        PinAction::Resume(TOKEN),
        PinAction::Renew(TOKEN),
        PinAction::Release(TOKEN),
        PinAction::List(TOKEN, Box::new(ListRange { list, bounds })),
        PinAction::ReadPages { token: TOKEN, keyspace: KEYSPACE, keys: vec![key()] },
    ]
}

fn pin_replies() -> Vec<PinReply> {
    let held = PinContents { token: TOKEN, ring_version: RingVersion(4), intact: vec![vec![PARTITION]] };
    vec![
        PinReply::Shards(4),
        PinReply::Held(Box::new(held)),
        PinReply::Declined(PinObstacle::Busy),
        PinReply::Declined(PinObstacle::TooManyPins),
        PinReply::Declined(PinObstacle::LowDiskSpace),
        PinReply::Kept,
        PinReply::Gone,
        PinReply::States(vec![Some(Bytes::from_static(b"state")), None]),
    ]
}

fn requests() -> Vec<SnapshotRequest> {
    let keyspace = KeyspaceName::default;
    let quorum = || PinQuorum { sets: vec![PinnedSet { replicas: 1, pins: vec![pin()] }] };
    let id = PageId { flush: FlushId([1, 2, 3]), hash: [4; 16] };
    let changes = |keys| {
        SnapshotRequest::ReadChanges(ReadChanges {
            keyspace: keyspace(),
            keyspace_id: KEYSPACE,
            partition: PARTITION,
            keys,
            quorum: quorum(),
        })
    };
    let checkpoint = Checkpoint { instance: InstanceId(7), lsn: 8, counter: 9, missed: None };
    let checkpoints = vec![(ShardId { node: node(3), index: 0, count: 2 }, checkpoint)];
    vec![
        SnapshotRequest::Take(vec![(KEYSPACE, keyspace())]),
        SnapshotRequest::ReadKeys(ReadKeys {
            keyspace: keyspace(),
            keys: selection(),
            from: Bytes::from_static(b"k"),
            quorum: quorum(),
        }),
        SnapshotRequest::ReadPages(ReadPages {
            keyspace: keyspace(),
            keyspace_id: KEYSPACE,
            partition: PARTITION,
            key: key(),
            pages: vec![PageRef { id, height: 1, tuples: 6, bytes: 7 }],
            quorum: quorum(),
        }),
        SnapshotRequest::Renew(vec![pin()]),
        SnapshotRequest::Release(vec![pin()]),
        changes(ExactSelection::Changed { checkpoints, from: Boundary::start_of(5), last: 6 }),
        changes(ExactSelection::Primary(key())),
    ]
}

fn replies() -> Vec<SnapshotReply> {
    let mut cut = Cut::new(8, vec![pin()]);
    cut.include(&[KEYSPACE], vec![PinQuorum { sets: vec![PinnedSet { replicas: 1, pins: vec![0] }] }]);
    let value = Value::Bytes(Bytes::from_static(b"value"));
    let entry = Entry { value, revision: Revision(8), expires_at_ms: Some(7) };
    let pinned = PinnedKey {
        position: 5,
        key: key(),
        content: Image::of(Some(&entry), &Register::default().base(&Pages::default())),
        draft: Some(PinnedDraft { transaction: TransactionId([6; 16]), content: Image::default() }),
        commits: vec![TransactionId([7; 16])],
    };
    let exact = ExactKey { pinned: pinned.clone(), primary: Some(key()) };
    vec![
        SnapshotReply::Taken(cut),
        SnapshotReply::NotTaken(NoCut::OlderMember),
        SnapshotReply::NotTaken(NoCut::NoQuorum),
        SnapshotReply::NotTaken(NoCut::Declined(node(3), PinObstacle::Busy)),
        SnapshotReply::Keys(KeyPage { entries: vec![pinned], next: Some(Boundary::start_of(6)) }),
        SnapshotReply::Pages(vec![Bytes::from_static(b"page")]),
        SnapshotReply::Lost,
        SnapshotReply::Done,
        SnapshotReply::Changes(ExactPage { entries: vec![exact], next: Some(Boundary::start_of(6)) }),
        SnapshotReply::NotContinuous,
    ]
}

pub(super) fn pin_action_name(action: &PinAction) -> &'static str {
    match action {
        PinAction::CountShards => "count shards",
        PinAction::Hold(_) => "hold",
        PinAction::Resume(_) => "resume",
        PinAction::Renew(_) => "renew",
        PinAction::Release(_) => "release",
        PinAction::List(..) => "list",
        PinAction::ReadPages { .. } => "read pages",
    }
}

pub(super) fn pin_reply_name(reply: &PinReply) -> &'static str {
    match reply {
        PinReply::Shards(_) => "shards",
        PinReply::Held(_) => "held",
        PinReply::Declined(PinObstacle::Busy) => "busy",
        PinReply::Declined(PinObstacle::TooManyPins) => "too many pins",
        PinReply::Declined(PinObstacle::LowDiskSpace) => "low disk space",
        PinReply::Kept => "kept",
        PinReply::Gone => "gone",
        PinReply::States(_) => "states",
    }
}

pub(super) fn request_name(request: &SnapshotRequest) -> &'static str {
    match request {
        SnapshotRequest::Take(_) => "take",
        SnapshotRequest::ReadKeys(_) => "read keys",
        SnapshotRequest::ReadPages(_) => "read pages",
        SnapshotRequest::Renew(_) => "renew",
        SnapshotRequest::Release(_) => "release",
        SnapshotRequest::ReadChanges(read) => match read.keys {
            ExactSelection::Changed { .. } => "read changes",
            ExactSelection::Primary(_) => "read primary",
        },
    }
}

pub(super) fn reply_name(reply: &SnapshotReply) -> &'static str {
    match reply {
        SnapshotReply::Taken(_) => "taken",
        SnapshotReply::NotTaken(NoCut::OlderMember) => "older member",
        SnapshotReply::NotTaken(NoCut::NoQuorum) => "no quorum",
        SnapshotReply::NotTaken(NoCut::Declined(..)) => "declined",
        SnapshotReply::Keys(_) => "keys",
        SnapshotReply::Pages(_) => "pages",
        SnapshotReply::Lost => "lost",
        SnapshotReply::Done => "done",
        SnapshotReply::Changes(_) => "changes",
        SnapshotReply::NotContinuous => "not continuous",
    }
}
