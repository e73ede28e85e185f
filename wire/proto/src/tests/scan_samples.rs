//! One sample of every message of the quorum scan and of backups.

use super::samples::node;
use crate::Body;
use crate::client::{ClientReply, ClientRequest, Outcome};
use crate::queries::scan::{
    KeyContent, KeyFingerprint, KeyListing, KeySelection, ListKeys, ListedKey, ScanReply, ScanRequest,
    ScannedKey, WantedStates,
};
use crate::quorum::shown_version::ShownVersion;
use crate::replicate::{ReplicaReply, ReplicaRequest};
use anser_model::types::operation::{Collection, Entry, Kind, Revision, Value};
use anser_model::{
    Dot, DotAuthor, GcGeneration, Hlc, InstanceId, Key, KeyspaceId, KeyspaceName, Level, PartitionId,
};
use bytes::Bytes;

pub(super) fn scan() -> Vec<Body> {
    let key = Key::new(&b"key"[..]).unwrap();
    let keys = KeySelection {
        keyspace: KeyspaceId(1),
        partition: PartitionId(300),
        first: 5,
        last: u32::MAX,
        prefix: Bytes::from_static(b"k"),
        has_values: true,
        defers_large: false,
    };
    let request = ScanRequest {
        keyspace: KeyspaceName::default(),
        keys: keys.clone(),
        level: Some(Level::Quorum),
        all_reachable: true,
        is_typed: true,
    };
    let version = ShownVersion {
        value: Bytes::from_static(b"value"),
        dot: Dot { actor: DotAuthor { node: node(3), life: InstanceId(4) }, counter: 5 },
        written_at_ms: 6,
        expires_at_ms: Some(7),
    };
    let value = Value::Collection(Collection::set([Bytes::from_static(b"member")]));
    let collection = KeyContent::Collection(Entry { value, revision: Revision(8), expires_at_ms: Some(7) });
    let contents =
        [KeyContent::Omitted, KeyContent::Values(vec![version]), KeyContent::Kind(Kind::List), collection];
    let entries = contents.map(|content| ScannedKey { position: 6, key: key.clone(), content });
    let reply = ScanReply { entries: entries.into(), next: Some(7), unread: vec![node(2)] };
    let fingerprint = KeyFingerprint { position: 6, hash: u64::MAX };
    let list = |states| {
        let request = ListKeys { keys: keys.clone(), gc_generation: GcGeneration(2), states };
        Body::Replicate(ReplicaRequest::ListKeys(Box::new(request)))
    };
    let listed =
        [None, Some((key, Bytes::from_static(b"state")))].map(|state| ListedKey { fingerprint, state });
    vec![
        Body::Client(ClientRequest::DescribeHints),
        Body::ClientReply(ClientReply {
            clock: Hlc(9),
            outcome: Outcome::Hints(vec![(KeyspaceName::default(), 3)]),
        }),
        Body::Client(ClientRequest::Scan(Box::new(request))),
        Body::ClientReply(ClientReply { clock: Hlc(9), outcome: Outcome::Scan(reply) }),
        list(WantedStates::None),
        list(WantedStates::Except(vec![fingerprint])),
        Body::Replicated(ReplicaReply::Keys(KeyListing { entries: listed.into(), next: None, owner: 8 })),
    ]
}
