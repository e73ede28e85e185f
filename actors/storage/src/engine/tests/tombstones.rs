//! Tests of the search for tombstones in the active memtable.

use super::*;

#[test]
fn memtable_tombstones_are_found_incrementally() {
    let mut engine = Engine::new(EngineLimits { memtable_bytes: 1 << 30, frozen_max: 1, cache_bytes: 0 });
    let deleted = |counter| {
        let rid = RequestId { writer: 1, seq: counter };
        let write = Write {
            rid,
            issued: Hlc::from_ms(7),
            expires: None,
            body: VersionBody::Tombstone,
            seen: Supersedes::Nothing,
            retry: false,
        };
        let mut state = KeyState::default();
        state.mint(DotAuthor { node: NodeId([7; 16]), life: InstanceId(1) }, counter, &write).unwrap();
        state.encode()
    };
    let keys = u16::try_from(TOMBSTONE_SEARCH_MAX).unwrap() * 3 + 30;
    for number in (0..keys).step_by(3) {
        let state = if number % 2 == 0 { deleted(u64::from(number) + 1) } else { state(number, 1) };
        put(&mut engine, number, state, u64::from(number) + 1);
    }
    let mut found = Vec::new();
    let mut parts = 0;
    let mut rest = Some(Bytes::new());
    while let Some(from) = rest.take() {
        let (part, next) = engine.memtable_tombstones(&from);
        found.extend(part);
        parts += 1;
        rest = next;
    }
    assert_eq!((found.len(), parts), (TOMBSTONE_SEARCH_MAX / 2 + 5, 2));
    assert!(found.iter().all(|(_, from_ms)| *from_ms == 7) && found.is_sorted());
}
