//! One sample of every message of grouped keyspaces and of watches.

use super::samples::{key, node};
use crate::Body;
use crate::admin::AdminRequest;
use crate::client::{ClientReply, ClientRequest, Failure, Outcome};
use crate::queries::range::{
    Boundary, KeyBounds, ListRange, ListingWithResume, RangeEntry, RangeListing, RangeOptions, RangeReply,
    RangeRequest,
};
use crate::queries::scan::{
    KeyContent, KeyFingerprint, KeySelection, ListKeys, ScanRequest, ScannedKey, WantedStates,
};
use crate::queries::watch::{
    Arm, ChangesReply, Follow, Following, JournalExcerpt, JournalPosition, Ticket, WaitRequest,
    WatchSelection,
};
use crate::quorum::sync::{MerkleTreeName, SyncReply};
use crate::replicate::{ReplicaReply, ReplicaRequest};
use anser_model::group::{GroupRange, KeyGroup};
use anser_model::ring::{Change, ChangeId, Properties};
use anser_model::{GcGeneration, Hlc, KeyspaceId, KeyspaceName, Level, PartitionId};

fn reply(outcome: Outcome) -> Body {
    Body::ClientReply(ClientReply { clock: Hlc(9), outcome })
}

fn range() -> GroupRange {
    let mut range = GroupRange::whole(KeyGroup::named(b"g").unwrap());
    range.keep_prefix(b"a");
    range
}

fn creation() -> Change {
    Change::CreateGrouped {
        name: KeyspaceName::default(),
        properties: Properties::default(),
        is_linearizable: true,
    }
}

pub(super) fn ranges() -> Vec<Body> {
    let keys = KeySelection {
        keyspace: KeyspaceId(1),
        partition: PartitionId(300),
        first: 5,
        last: 6,
        prefix: "{".into(),
        has_values: true,
        defers_large: false,
    };
    let tree = MerkleTreeName { partition: keys.partition, keyspace: keys.keyspace };
    let scan = ScanRequest {
        keyspace: KeyspaceName::default(),
        keys: keys.clone(),
        level: None,
        all_reachable: true,
        is_typed: false,
    };
    let request = RangeRequest {
        keyspace: KeyspaceName::default(),
        keys: range(),
        options: RangeOptions {
            is_reverse: true,
            has_values: false,
            is_typed: true,
            level: Some(Level::All),
        },
        limit: 20,
        listed_max: 300,
        is_foreground: true,
    };
    let next = Some(Boundary::above(6, &key()));
    let scanned = ScannedKey { position: 6, key: key(), content: KeyContent::Omitted };
    let page = RangeReply { entries: vec![scanned], next: next.clone(), unread: vec![node(2)] };
    let list = ListKeys { keys, gc_generation: GcGeneration(2), states: WantedStates::None };
    let bounds = KeyBounds {
        from: "{g}a".into(),
        to: Some("{g}b".into()),
        is_reverse: true,
        listed_max: 300,
        is_foreground: false,
    };
    let fingerprint = KeyFingerprint { position: 6, hash: u64::MAX };
    let entries = [None, Some("state".into())].map(|state| RangeEntry { fingerprint, key: key(), state });
    let listing = RangeListing { entries: entries.into(), next, owner: 8 };
    let resume = Some(Boundary { position: 6, key: "{g}z".into() });
    vec![
        Body::Admin(AdminRequest::ChangeRing { id: ChangeId(300), change: creation() }),
        Body::Client(ClientRequest::DescribeGroups),
        reply(Outcome::Groups(vec![KeyspaceId(2), KeyspaceId(300)])),
        Body::Client(ClientRequest::ScanRange(Box::new(request))),
        Body::Client(ClientRequest::scan_page(scan, true, "{g}a".into())),
        reply(Outcome::Range(Box::new(page))),
        reply(Outcome::Failed(Failure::NotGrouped)),
        Body::Replicate(ReplicaRequest::ListRange(Box::new(ListRange { list, bounds }))),
        Body::Replicated(ReplicaReply::Listed(Box::new(listing.clone()))),
        Body::Replicated(ReplicaReply::ListedWithResume(Box::new(ListingWithResume { listing, resume }))),
        Body::Synced(SyncReply::GroupsListed { tree, source: node(3), keys: 1000 }),
    ]
}

pub(super) fn watches() -> Vec<Body> {
    let ticket = Some(Ticket { node: node(2), generation: 3, number: 300 });
    let wait = WaitRequest {
        keyspace: KeyspaceName::default(),
        selection: WatchSelection::Range(range()),
        level: Some(Level::Quorum),
        ticket,
        expires_at_ms: Some(7),
    };
    let arm =
        Arm { keyspace: KeyspaceId(1), partition: PartitionId(300), selection: WatchSelection::Key(key()) };
    vec![
        Body::Client(ClientRequest::Wait(Box::new(wait))),
        reply(Outcome::Ticket(ticket)),
        reply(Outcome::Ticket(None)),
        Body::Replicate(ReplicaRequest::Arm(Box::new(arm))),
        Body::Replicated(ReplicaReply::Armed),
        Body::Replicated(ReplicaReply::Changed),
    ]
}

pub(super) fn journals() -> Vec<Body> {
    let ticket = Ticket { node: node(2), generation: 3, number: 300 };
    let position = JournalPosition { owner: 4, number: 500 };
    let selection = WatchSelection::Range(range());
    let wait = WaitRequest {
        keyspace: KeyspaceName::default(),
        selection: selection.clone(),
        level: None,
        ticket: Some(ticket),
        expires_at_ms: None,
    };
    let following = Following { positions: vec![(node(1), position)], is_patient: true };
    let replicas = vec![(node(1), Some(position)), (node(2), None)];
    let changes = ChangesReply { ticket, now_ms: 7, replicas, keys: Some(vec![key()]) };
    let arm = Arm { keyspace: KeyspaceId(1), partition: PartitionId(300), selection };
    let excerpt = JournalExcerpt { position, keys: Some(vec![key()]) };
    vec![
        Body::Client(ClientRequest::wait(wait, Some(following))),
        reply(Outcome::Changes(Box::new(changes))),
        Body::Replicate(ReplicaRequest::Follow(Box::new(Follow { arm, since: Some(position) }))),
        Body::Replicated(ReplicaReply::Journal(Box::new(excerpt))),
    ]
}
