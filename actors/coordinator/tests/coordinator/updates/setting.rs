//! The lone unconditional `Set`, which runs as a blind put.

use super::*;
use anser_model::types::operation::KeyCommand;
use anser_proto::client::PutReply;

fn with_remote_executor() -> Store {
    Store::with_executors("default", 3, [2, 3, 1])
}

#[test]
fn set_is_stamped_above_a_write_that_the_local_replica_missed() {
    let mut store = Store::new();
    store.write_to(&[2, 3], set("old", Expiry::Never), 700);
    assert_eq!(store.execute(set("new", Expiry::AfterMs(50))), Reply::Done);
    let kinds: Vec<&str> = store.log.iter().map(|(_, kind)| *kind).collect();
    assert_eq!(kinds, ["stamp", "stamp", "mint", "store", "store"]);
    assert_eq!(store.read_at(2, GET), bytes("new"));
    let expiry = store.read_at(2, Command::Key(KeyCommand::ExpiryTime));
    assert_eq!(expiry, Reply::Integer(i64::try_from(WALL_MS).unwrap() + 750), "the stamp is its time");
}

#[test]
fn sets_of_one_key_do_not_wait_for_each_other() {
    let mut store = Store::new();
    let held = ["a", "b", "c"].map(|value| store.start_until(set(value, Expiry::Never), "store"));
    assert!(held.iter().all(|stores| stores.len() == 2));
    assert_eq!(store.finish(held.concat()).len(), 3);
    assert_eq!(store.read_at(3, GET), bytes("c"));
}

#[test]
fn set_is_minted_again_elsewhere_after_a_crash() {
    let mut store = Store::new();
    let mint = store.start_until(set("v", Expiry::Never), "mint");
    let write = write_of(&mint[0]);
    let again = store.rig.refuse(&mint[0], Refusal::Crashed);
    let Body::ForwardPut(put) = &again[0].body else { panic!("{again:?}") };
    assert_eq!((put.rid, put.issued, put.retry), (write.rid, write.issued, true));
    let receipt = majority_receipt(put.level.unwrap());
    let outcome = Outcome::Put(PutReply { context: String::new(), receipt });
    let sent = store.rig.answer_forward(&again[0], put.issued, outcome);
    assert_eq!(reply(&sent), Reply::Done);
}

#[test]
fn executor_takes_over_for_cells_and_for_stamps_that_a_put_cannot_have() {
    for (command, ahead_ms) in [(add("x"), 0), (set("from a wrong clock", Expiry::Never), 60_000)] {
        let mut store = with_remote_executor();
        store.write_to(&[2, 3], command, ahead_ms);
        assert_eq!(labels(&store.start_until(set("v", Expiry::Never), "mint")), [(2, "probe")]);
    }
    let mut store = Store::new();
    let mint = store.start_until(set("v", Expiry::Never), "mint");
    let read = store.rig.refuse(&mint[0], Refusal::TooOld);
    assert_eq!(reply(&store.finish(read)), Reply::Done);
    assert_eq!(store.applies(), 1);
}

#[test]
fn other_sets_are_updates() {
    let with = |expiry, presence, returns_old| {
        vec![Command::String(StringCommand::Set { value: "v".into(), expiry, presence, returns_old })]
    };
    for commands in [
        with(None, Presence::Any, false),
        with(Some(Expiry::Never), Presence::Absent, false),
        with(Some(Expiry::Never), Presence::Any, true),
        vec![set("v", Expiry::Never), GET],
    ] {
        let mut store = with_remote_executor();
        assert_eq!(labels(&store.start_all(commands)), [(2, "probe")]);
    }
}

#[test]
fn set_is_unknown_only_once_it_may_have_been_minted() {
    for (held, expected) in [("stamp", false), ("store", true)] {
        let mut store = Store::new();
        store.start_until(set("v", Expiry::Never), held);
        assert_eq!(is_unknown(&store.rig.pass(ANSWER_US)), expected, "{held}");
    }
}
