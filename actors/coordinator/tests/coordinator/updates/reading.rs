//! Read commands, and plain gets, puts and scans of keys with cells.

use super::*;
use anser_model::types::operation::{Kind, Value};
use anser_model::{KeyspaceId, Level, PartitionId};
use anser_proto::client::{ContextArg, GetRequest, PutRequest};
use anser_proto::queries::scan::{
    KeyContent, KeyFingerprint, KeyListing, KeySelection, ListedKey, ScanRequest,
};
use anser_proto::replace;

const MEMBERS: Command = Command::Set(SetCommand::Members);
const RENDERED: &str = r#"{"type":"set","items":["x"]}"#;

#[test]
fn read_commands_send_the_messages_of_a_get_from_any_node() {
    let mut store = Store::with_executors("default", 3, [2, 3, 1]);
    store.write_to(&[2, 1, 3], add("x"), 0);
    let sent = store.start(MEMBERS);
    let get = store.rig.get(GetRequest { key: store.key.clone(), ..get() });
    assert_eq!(labels(&sent), labels(&get));
    assert_eq!(reply(&store.finish(sent)), Reply::Items(vec!["x".into()]));
    assert_eq!(store.log.len(), 2);
}

#[test]
fn read_merges_and_repairs_cells() {
    let mut store = Store::new();
    store.write_to(&[1], INCREMENT, 0);
    store.write_to(&[2, 3], INCREMENT, 0);
    assert_eq!(store.execute(GET), bytes("2"));
    assert_eq!(store.read_at(1, GET), bytes("2"));
}

#[test]
fn strict_read_of_a_collection_waits_until_it_is_durable() {
    let mut store = Store::with_executors("strict", 3, [1, 2, 3]);
    store.write_to(&[1], add("x"), 0);
    let request = ExecuteRequest { read_level: Some(Level::Count(1)), ..store.request(vec![MEMBERS]) };
    let sent = store.send(request);
    let held = store.run(sent, |(n, _)| n != 1);
    assert!(held.iter().all(|it| it.to.role == Role::Replica), "{held:?}");
    assert_eq!(reply(&store.finish(held)), Reply::Items(vec!["x".into()]));
}

#[test]
fn get_renders_a_collection_and_only_a_blind_or_replacing_put_overwrites_it() {
    let mut store = Store::new();
    store.write_to(&[1, 2, 3], add("x"), 0);
    let sent = store.rig.get(GetRequest { key: store.key.clone(), ..get() });
    let Outcome::Get(got) = outcome(&store.finish(sent)) else { panic!("the get failed") };
    assert_eq!(got.versions[0].value, RENDERED);

    let key = store.key.clone();
    let issued = Hlc::from_ms(WALL_MS + 1);
    let with = |context| PutRequest { key: key.clone(), issued, context, ..put_minted_by(true) };
    let refused = store.rig.put(with(ContextArg::Token(got.context.clone())));
    assert!(matches!(failure(&refused), Failure::BadContext(why) if why.contains("read-only")));
    for context in [replace::context(Some(&got.context)), ContextArg::Blind] {
        let sent = store.rig.put(with(context));
        assert!(matches!(outcome(&store.finish(sent)), Outcome::Put(_)));
        assert_eq!(store.read_at(2, GET), bytes("v"));
    }
}

#[test]
fn scan_returns_collections_rendered_or_typed() {
    let mut store = Store::new();
    store.write_to(&[1], add("x"), 0);
    let state = store.states[&1].encode();
    let mut scan = |has_values, is_typed| {
        let keyspace = KeyspaceId(1);
        let partition = PartitionId(3);
        let prefix = Bytes::new();
        let keys =
            KeySelection { keyspace, partition, first: 0, last: 9, prefix, has_values, defers_large: false };
        let keyspace = name_of("default");
        let level = Some(Level::Count(1));
        let request = ScanRequest { keyspace, keys, level, all_reachable: false, is_typed };
        let sent = store.rig.client(ClientRequest::Scan(Box::new(request)));
        let fingerprint = KeyFingerprint { position: 1, hash: 1 };
        let entries = vec![ListedKey { fingerprint, state: Some((key("k"), state.clone())) }];
        let listing = ReplicaReply::Keys(KeyListing { entries, next: None, owner: 1 });
        match outcome(&store.rig.answer(&sent[0], Body::Replicated(listing))) {
            Outcome::Scan(mut page) => page.entries.remove(0).content,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!((scan(false, false), scan(false, true)), (KeyContent::Omitted, KeyContent::Kind(Kind::Set)));
    assert!(matches!(scan(true, false), KeyContent::Values(versions) if versions[0].value == RENDERED));
    let KeyContent::Collection(entry) = scan(true, true) else { panic!("the set has no type") };
    assert!(matches!(entry.value, Value::Collection(set) if set.get(b"x").is_some()));
}
