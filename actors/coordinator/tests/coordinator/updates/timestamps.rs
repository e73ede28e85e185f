//! The lone unconditional `Set` in a keyspace with timestamp order.

use super::*;
use anser_model::ring::{Change, ChangeId, KeyspaceOption, SetOrder};

fn with_order(record: &Record, order: SetOrder) -> Record {
    let change = Change::Options { name: name_of("default"), options: vec![KeyspaceOption::SetOrder(order)] };
    record.next(ChangeId(record.ring_version.0), &change).unwrap().unwrap()
}

/// Node 1 is a replica of the key, and `executors[0]` its executor.
fn in_timestamp_order(executors: [u8; 3]) -> Store {
    Store::in_ring("default", with_order(&record(3), SetOrder::Timestamp), executors)
}

#[test]
fn set_needs_no_read_and_no_executor() {
    let mut store = in_timestamp_order([2, 3, 1]);
    assert_eq!(store.execute(set("v", Expiry::Never)), Reply::Done);
    store.log.sort_unstable();
    assert_eq!(store.log, [(1, "mint"), (2, "store"), (3, "store")]);
    assert_eq!(store.read_at(2, GET), bytes("v"));
}

#[test]
fn set_replaces_only_older_writes() {
    // A newer increment counts on top of the value.
    for (command, if_newer) in [(INCREMENT, "11"), (set("1", Expiry::Never), "1")] {
        for (passed_ms, expected) in [(0, if_newer), (800, "10")] {
            let mut store = in_timestamp_order([1, 2, 3]);
            store.write_to(&[2, 3], command.clone(), 700);
            store.rig.wall_ms += passed_ms;
            assert_eq!(store.execute(set("10", Expiry::Never)), Reply::Done);
            assert_eq!(store.read_at(2, GET), bytes(expected), "{command:?} after {passed_ms} ms");
        }
    }
}

#[test]
fn set_follows_the_writes_and_reads_that_its_node_has_answered() {
    for earlier in [Command::String(StringCommand::Append("!".into())), GET] {
        let mut store = in_timestamp_order([1, 2, 3]);
        store.write_to(&[1, 2, 3], set("from a fast clock", Expiry::Never), 700);
        store.execute(earlier);
        store.execute(set("new", Expiry::Never));
        assert_eq!(store.read_at(3, GET), bytes("new"));
    }
}

#[test]
fn executor_takes_over_if_the_minter_refuses_the_timestamp() {
    let mut store = in_timestamp_order([1, 2, 3]);
    let mint = store.start_until(set("v", Expiry::Never), "mint");
    let read = store.rig.refuse(&mint[0], Refusal::ClockBehind(Hlc::from_ms(WALL_MS + 60_000)));
    assert_eq!(reply(&store.finish(read)), Reply::Done);
    assert_eq!(store.applies(), 1);
}

#[test]
fn set_reads_again_once_the_executor_orders_it() {
    let mut store = in_timestamp_order([1, 2, 3]);
    store.write_to(&[2, 3], set("from a fast clock", Expiry::Never), 700);
    let altered = with_order(&store.rig.record, SetOrder::Executor);
    store.rig.adopt(altered);
    store.execute(set("new", Expiry::Never));
    assert_eq!(store.read_at(2, GET), bytes("new"));
}
