//! The unread put and the remote mint of a lone `Set`.

use super::*;
use anser_model::Level;
use anser_model::ring::DcName;

const SILENCE_US: u64 = 25_000;
const PATIENCE_US: u64 = 100_000;

/// Node 3 is the executor, and node 1 the next one.
fn store() -> Store {
    Store::with_executors("default", 3, [3, 1, 2])
}

fn set_v() -> Command {
    set("v", Expiry::Never)
}

/// Starts a `Set`, and returns its unread put undelivered.
fn unread_put(store: &mut Store) -> Envelope {
    store.start_until(set_v(), "unread").remove(0)
}

fn run_without_executor(store: &mut Store, sent: Vec<Envelope>) -> Vec<Envelope> {
    let mut rest = store.run(sent, |(to, _)| to == 3);
    rest.retain(|message| label(message).0 != 3);
    rest
}

fn pass_without_executor(store: &mut Store, us: u64) -> Vec<Envelope> {
    let sent = store.rig.pass(us);
    run_without_executor(store, sent)
}

#[test]
fn set_needs_only_one_request_to_its_executor() {
    let mut store = store();
    let sent = store.start_until(set_v(), "store");
    assert_eq!(store.log, [(1, "stamp"), (3, "unread"), (1, "adopt")]);
    assert_eq!((label(&sent[0]), sent.len()), ((2, "store"), 2));
    assert_eq!(executed(&sent).durable, 2);
}

#[test]
fn distant_executors_and_other_coordinators_forward() {
    let sites = record_of(3, |n| DcName::new(format!("dc{n}")).unwrap());
    for mut store in
        [Store::in_ring("default", sites, [3, 1, 2]), Store::with_executors("default", 4, [3, 4, 2])]
    {
        assert_eq!(labels(&store.run_command(set_v())), [(3, "forward_put")]);
    }
}

#[test]
fn large_value_is_forwarded() {
    let mut store = Store { rig: Rig::serving(record(3), 1 << 20), ..store() };
    let sent = store.run_command(set(vec![0_u8; 17 << 10], Expiry::Never));
    assert_eq!(labels(&sent), [(3, "forward_put")]);
}

#[test]
fn read_level_beyond_two_replicas_is_read_first() {
    let mut store = store();
    let request = ExecuteRequest { read_level: Some(Level::All), ..store.request(vec![set_v()]) };
    let read = store.send(request);
    assert_eq!(labels(&store.finish(read)), [(3, "forward_put")]);
}

#[test]
fn refusal_of_an_unread_put_completes_the_read() {
    let mut store = store();
    store.write_to(&[3, 2], set("old", Expiry::Never), 700);
    assert_eq!(store.execute(set_v()), Reply::Done);
    assert_eq!(store.log, [(1, "stamp"), (3, "unread"), (3, "remote"), (1, "adopt"), (2, "store")]);
    assert_eq!(store.read_at(2, GET), bytes("v"));
}

#[test]
fn cells_on_either_replica_lead_to_a_batch() {
    for holder in [1, 3] {
        let mut store = store();
        store.write_to(&[holder], add("x"), 0);
        assert!(labels(&store.run_command(set_v())).contains(&(3, "probe")));
    }
}

#[test]
fn slow_or_lost_local_replica_leads_to_a_complete_read() {
    for is_slow in [true, false] {
        let mut store = store();
        let own = store.start(set_v());
        let read =
            if is_slow { store.rig.pass(SILENCE_US) } else { store.rig.refuse(&own[0], Refusal::Lost) };
        assert_eq!(labels(&store.finish(read)), [(3, "forward_put")]);
    }
}

#[test]
fn silent_executor_is_replaced_under_the_same_stamp() {
    let mut store = store();
    // The local replica is stale.
    store.write_to(&[3, 2], set("old", Expiry::Never), 0);
    store.rig.wall_ms += 10;
    let put = unread_put(&mut store);
    store.serve(&put);
    assert_eq!(pass_without_executor(&mut store, SILENCE_US), []);
    assert_eq!(reply(&pass_without_executor(&mut store, PATIENCE_US - SILENCE_US)), Reply::Done);
    assert_eq!(store.states[&2].watermark(), store.states[&3].watermark());
}

#[test]
fn newer_stamp_forbids_the_failover_of_an_unread_put() {
    for is_newer in [false, true] {
        let mut store = store();
        if is_newer {
            store.write_to(&[3, 2], set("other", Expiry::Never), 700);
        }
        let put = unread_put(&mut store);
        let read = store.rig.refuse(&put, Refusal::Crashed);
        let sent = run_without_executor(&mut store, read);
        assert_eq!(store.log.contains(&(1, "mint")), !is_newer);
        assert!(if is_newer { is_unknown(&sent) } else { reply(&sent) == Reply::Done });
    }
}

#[test]
fn executor_that_answers_the_confirmation_is_awaited() {
    let mut store = store();
    let put = unread_put(&mut store);
    let read = store.rig.pass(SILENCE_US);
    assert_eq!(store.finish(read), []);
    assert_eq!(store.rig.pass(PATIENCE_US), []);
    assert_eq!(reply(&store.finish(vec![put])), Reply::Done);
}

#[test]
fn set_survives_a_crash_before_the_sync_and_a_repeated_reply() {
    let mut store = store();
    let put = unread_put(&mut store);
    let minted = Body::Replicated(store.serve(&put).remove(0));
    let adopt = store.rig.answer(&put, minted.clone());
    assert_eq!(store.rig.answer(&put, minted), []);
    assert_eq!(reply(&run_without_executor(&mut store, adopt)), Reply::Done);
}

#[test]
fn minter_does_not_count_after_a_refused_adoption() {
    let mut store = store();
    let adopt = store.start_until(set_v(), "adopt");
    let forward = store.rig.refuse(&adopt[0], Refusal::NotServing);
    let mint = store.rig.refuse(&forward[0], Refusal::NotSent);
    assert!(write_of(&mint[0]).retry);
    let stores = store.run(mint, |(_, kind)| kind == "store");
    assert_eq!(sorted(&stores), [(2, "store"), (3, "store")]);
    assert!(is_unknown(&store.rig.pass(ANSWER_US)));
}

#[test]
fn minter_of_an_earlier_epoch_gets_a_copy() {
    let mut store = store();
    let put = unread_put(&mut store);
    store.rig.change_epoch();
    let stores = store.run(vec![put], |(_, kind)| kind == "store");
    assert_eq!(sorted(&stores), [(2, "store"), (3, "store")]);
}

/// I-252: a remote mint is adopted only in its GC generation, and its acknowledgement counts only in its
/// epoch. Also checked by `minter_of_an_earlier_epoch_gets_a_copy`.
#[test]
fn adoption_keeps_the_gc_generation_of_its_mint() {
    let mut store = store();
    let put = unread_put(&mut store);
    // Another request learns of a later generation.
    store.gc_generation = GcGeneration(1);
    unread_put(&mut store);
    store.gc_generation = GcGeneration(0);
    let sent = store.run(vec![put], |(_, kind)| kind == "adopt");
    let Body::Replicate(ReplicaRequest::AdoptMint(adopt)) = &sent[0].body else { panic!("{sent:?}") };
    assert_eq!(adopt.place.gc_generation, GcGeneration(0));
}

#[test]
fn refused_adoption_is_forwarded_to_the_executor() {
    for refusal in [Refusal::NotServing, Refusal::Busy, Refusal::DiskFull, Refusal::DiskFailed] {
        let mut store = store();
        let adopt = store.start_until(set_v(), "adopt");
        let sent = store.rig.refuse(&adopt[0], refusal);
        assert_eq!(labels(&sent), [(3, "forward_put")]);
        assert!(matches!(&sent[0].body, Body::ForwardPut(put) if put.retry));
    }
}

#[test]
fn write_level_beyond_two_replicas_is_forwarded() {
    let mut store = store();
    let mut request = store.request(vec![set_v()]);
    request.read_level = Some(Level::Quorum);
    request.write_level = Some(Level::All);
    let read = store.send(request);
    assert_eq!(labels(&store.finish(read)), [(3, "forward_put")]);
}
