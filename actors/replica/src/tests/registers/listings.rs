//! A listing without values keeps the type of a register's collection, and omits its elements. A range query
//! skips no register.

use super::*;
use crate::shard::queries::dead_spans::skippable_from_ms;
use crate::tests::listings::{all_of, list};
use anser_model::types::operation::{Kind, SetCommand};

#[test]
fn a_collection_is_listed_with_its_type_and_the_same_fingerprint() {
    let add = Command::Set(SetCommand::Add(vec![vec![7; 1000].into()]));
    let register = proposal(ballot(5), request(1, add));
    let mut bench = empty();
    bench.store("k", &register.clone().into());
    bench.sync();
    let [full, brief] = [true, false].map(|has_values| {
        let mut request = all_of(&bench, "k");
        request.keys.has_values = has_values;
        list(&mut bench, &request).entries.remove(0)
    });
    assert_eq!((full.fingerprint, full.state.unwrap().1), (brief.fingerprint, encode(&register)));
    let (_, brief) = brief.state.unwrap();
    let kind = KeyState::decode(&brief).unwrap().into_register().entry().map(|entry| entry.value.kind());
    assert!(kind == Some(Kind::Set) && brief.len() < 200, "{kind:?} in {} bytes", brief.len());
}

#[test]
fn deleted_register_is_never_skipped() {
    let delete = Command::Delete { condition: anser_model::types::operation::Condition::None };
    let state = KeyState::from(proposal(ballot(5), request(1, delete)));
    assert!(!state.has_value());
    assert_eq!(skippable_from_ms(&state), None);
}
