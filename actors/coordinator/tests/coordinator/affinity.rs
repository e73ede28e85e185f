//! The choice of a key's coordinator by its shard.

use crate::rig::{Rig, coordinator_of, dc, get, key, node, put, record, session};
use anser_coordinator::{Config, Coordinator, CoordinatorPool};
use anser_model::ring::Record;
use anser_model::{Key, KeyspaceId, RingVersion};
use anser_proto::client::{ClientRequest, GetRequest, PutRequest};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::queries::watch::{WaitRequest, WatchSelection};
use anser_proto::{Body, Envelope, OpId, Refusal, Tick};
use std::collections::BTreeSet;

const SHARDS: u32 = 3;

fn pool() -> CoordinatorPool {
    CoordinatorPool::new(SHARDS).unwrap().with_shard_affinity(true)
}

fn receiver(body: Body, record: &Record) -> u32 {
    let op = OpId { generation: 0, seq: 1 };
    let envelope = Envelope {
        from: session(),
        to: coordinator_of(1),
        op,
        ring_version: RingVersion(1),
        deadline: Tick(1),
        body,
    };
    pool().receiver(&envelope, Some(record))
}

#[test]
fn requests_go_to_the_coordinator_of_their_shard() {
    let plain = record(3);
    let keyspace = plain.keyspaces[0].id;
    let grouped = Record { grouped: BTreeSet::from([keyspace]), ..plain.clone() };
    for record in [plain, grouped] {
        for number in 0..30 {
            let key = Key::new(format!("{{group}}{number}")).unwrap();
            let shard = u32::from(record.partition_of(keyspace, &key).0) % SHARDS;
            let requests = [
                Body::Client(ClientRequest::Get(GetRequest { key: key.clone(), ..get() })),
                Body::ForwardPut(Box::new(PutRequest { key: key.clone(), ..put(1, "v") })),
                Body::ForwardExecute(Box::new(ExecuteRequest::probe(get().keyspace, key))),
            ];
            assert_eq!(requests.map(|request| receiver(request, &record)), [shard; 3]);
        }
    }
}

/// I-258: only one coordinator of a node serves a key, whichever ring record has routed the request.
#[test]
fn coordinator_refuses_a_key_that_was_routed_by_another_record() {
    let mut owners = BTreeSet::new();
    // The keyspace gets a new ID whenever it is created again, which moves the key.
    for id in (1..10).map(KeyspaceId) {
        let mut record = record(3);
        record.keyspaces.truncate(1);
        record.keyspaces[0].id = id;
        let owner = u32::from(record.partition_of(id, &key("k")).0) % SHARDS;
        owners.insert(owner);
        for number in 0..SHARDS {
            let usual = Config::new(node(1), dc(), pool().generation(number, 7), 1);
            let mut rig = Rig::without_ring();
            rig.machine = Coordinator::new(Config { pool: pool(), ..usual });
            rig.adopt(record.clone());
            let sent = rig.get(get());
            let is_refused = matches!(&sent[..], [Envelope { body: Body::Refused(Refusal::Busy), .. }]);
            assert_eq!(is_refused, number != owner, "{sent:?}");
        }
    }
    assert!(owners.len() > 1);
}

#[test]
fn watches_of_one_key_group_use_all_coordinators() {
    let mut record = record(3);
    record.grouped.insert(record.keyspaces[0].id);
    let receivers = (0..30).map(|number| {
        let selection = WatchSelection::Key(Key::new(format!("{{group}}{number}")).unwrap());
        let wait = WaitRequest {
            keyspace: get().keyspace,
            selection,
            level: None,
            ticket: None,
            expires_at_ms: None,
        };
        receiver(Body::Client(ClientRequest::Wait(Box::new(wait))), &record)
    });
    assert_eq!(receivers.collect::<BTreeSet<_>>(), (0..SHARDS).collect());
}
