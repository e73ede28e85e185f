//! Tombstone GC erases only clean tombstones, and has other dead registers decided first.

use super::*;
use crate::shard::fence::Fence;
use anser_model::state::register::Keeping;
use anser_proto::quorum::sync::SyncRequest;

/// A floor above every timestamp of these tests.
const FLOOR_MS: u64 = WALL_MS + 1_000;

fn under_higher_promise(mut register: Register) -> Register {
    register.merge(&Register::promise(ballot(9)));
    register
}

/// A sole replica that has held `register` for an hour.
fn holding(register: &Register, floor_ms: u64) -> Bench {
    let mut bench = Bench::with_ring(config(1), FakeDisk::default(), replicated(1, 1));
    let place = bench.place(&key("k"));
    let state = encode(register);
    bench.ask(bench.local(), ReplicaRequest::StoreState { place, key: key("k"), state });
    bench.sync();
    assert_eq!(bench.register(), *register);
    bench.replica.shard.status.raise_fence(Fence { floor: Hlc::from_ms(floor_ms), ..Fence::default() });
    bench.now.wall_ms += 3_600_000;
    bench
}

#[test]
fn only_the_selected_clean_tombstone_below_the_floor_is_erased() {
    let tombstone = proposal(ballot(1), delete(1));
    let unclean = under_higher_promise(tombstone.clone());
    let value = proposal(ballot(1), put(1, "v"));
    let next = successor(tombstone.clone(), ballot(1), delete(2));
    for (stored, selected, floor_ms, is_erased) in [
        (&tombstone, &tombstone, FLOOR_MS, true),
        (&tombstone, &tombstone, WALL_MS, false),
        (&tombstone, &Register::default(), FLOOR_MS, false),
        (&unclean, &tombstone, FLOOR_MS, false),
        (&unclean, &unclean, FLOOR_MS, false),
        (&next, &tombstone, FLOOR_MS, false),
        (&value, &value, FLOOR_MS, false),
    ] {
        let mut bench = holding(stored, floor_ms);
        let place = bench.place(&key("k"));
        let state = encode(selected);
        bench.ask(bench.local(), ReplicaRequest::PurgeState { place, key: key("k"), state });
        bench.sync();
        assert_eq!(bench.register(), if is_erased { Register::default() } else { stored.clone() });
    }
}

/// The message that a run of tombstone GC sends for a register.
fn message_of_run(register: &Register) -> Envelope {
    let mut bench = holding(register, FLOOR_MS);
    let syncer = Address { node: member(1).node, role: Role::Syncer, slot: 0 };
    bench.step(Event::Message(Envelope {
        from: syncer,
        to: Address { role: Role::Replica, ..syncer },
        op: OpId { generation: 4, seq: 99 },
        ring_version: bench.ring.ring_version,
        deadline: FAR_DEADLINE,
        body: Body::Sync(SyncRequest::ReplicateTombstones { floor: Hlc::from_ms(FLOOR_MS) }),
    }));
    // The shard reads the key from itself: a request and its reply.
    for _ in 0..2 {
        let message = bench.sent.remove(0);
        bench.step(Event::Message(message));
    }
    let [message] = &bench.sent[..] else { panic!("{:?}", bench.sent) };
    message.clone()
}

#[test]
fn other_dead_registers_are_decided_by_a_read() {
    let tombstone = proposal(ballot(1), delete(1));
    let value = operation::Value::Bytes("v".into());
    let expiry = Expiry::AfterMs(5);
    let expired = request(1, Command::Put { value, expiry, condition: Condition::None });
    for (register, needs_read) in [
        (Register::promise(ballot(1)), true),
        (under_higher_promise(tombstone.clone()), true),
        (proposal(ballot(1), expired), true),
        (tombstone, false),
    ] {
        let Envelope { to, body, .. } = message_of_run(&register);
        if needs_read {
            assert_eq!(to, Address { node: member(1).node, role: Role::Coordinator, slot: 0 });
            assert!(matches!(body, Body::ForwardExecute(it) if it.request.commands == [Command::Get]));
        } else {
            assert!(matches!(body, Body::Replicate(ReplicaRequest::StoreState { .. })), "{body:?}");
        }
    }
}

#[test]
fn register_with_an_old_kept_reply_needs_a_proposal_of_any_node() {
    let mut take = request(1, Command::String(operation::StringCommand::GetAndDelete));
    let keeping = Keeping { first: take.issued, until: Hlc::from_ms(WALL_MS + 3_600_000) };
    take.extension.get_or_insert_default().keeping = Some(keeping);
    let body = message_of_run(&proposal(ballot(1), take)).body;
    assert!(matches!(&body, Body::ForwardExecute(it) if it.request.only_confirms()), "{body:?}");
}

#[test]
fn walk_has_an_expired_register_read_but_leaves_a_tombstone_alone() {
    let value = operation::Value::Bytes(Bytes::from_static(b"v"));
    let expiring = Command::Put { value, expiry: Expiry::AfterMs(10), condition: Condition::None };
    for (written, reads) in [(request(1, expiring), 1), (put(1, "v"), 0), (delete(1), 0)] {
        let mut bench = holding(&proposal(ballot(1), written), 0);
        bench.confirm_time(bench.now.wall_ms);
        bench.pause_gc(true);
        let is_read =
            |body: &Body| matches!(body, Body::ForwardExecute(it) if it.request.commands == [Command::Get]);
        let requests = bench.walk();
        assert!(requests.len() == reads && requests.iter().all(is_read), "{requests:?}");
    }
}

#[test]
fn walk_forgets_its_queued_reads_during_a_long_suspension() {
    for (suspended_ms, reads) in [(100, 1), (10_000, 0)] {
        let value = operation::Value::Bytes(Bytes::from_static(b"v"));
        let expiring = Command::Put { value, expiry: Expiry::AfterMs(10), condition: Condition::None };
        let mut bench = holding(&proposal(ballot(1), request(1, expiring)), 0);
        bench.confirm_time(bench.now.wall_ms);
        bench.pause_gc(true);
        bench.timeout();
        bench.run_until_idle();

        bench.pause_gc(false);
        bench.now.tick = bench.now.tick.plus_ms(suspended_ms);
        bench.pause_gc(true);
        assert_eq!(bench.walk().len(), reads, "after {suspended_ms} ms");
    }
}

#[test]
fn renewal_delays_new_gc_runs_on_request_and_for_a_short_time() {
    use crate::tests::slow_pages::accepts_fence;
    let mut bench = empty();
    for delays_gc in [false, true] {
        let id = operation::TransactionId([1; 16]);
        let renewal = operation::TransactionCommand::Renew { id, lease_ms: 1000, delays_gc };
        bench.call(propose(request(1, renewal.into()), None));
        assert_eq!(accepts_fence(&mut bench, 0, 1), !delays_gc);
    }
    assert!(accepts_fence(&mut bench, 1, 1), "a run that has started continues");
    bench.now.tick = bench.now.tick.plus_ms(10_000);
    assert!(accepts_fence(&mut bench, 0, 2));
}
