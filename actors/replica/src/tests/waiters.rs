//! The waiters of watches: the appends that notify them, and their bounds.

use super::groups::with_group;
use super::*;
use anser_model::group::{GroupRange, KeyGroup};
use anser_proto::queries::watch::{Arm, SELECTION_BYTES_MAX, TICKETS_MAX, WatchSelection};

const ARMED: Body = Body::Replicated(ReplicaReply::Armed);

fn try_to_arm(bench: &mut Bench, selection: WatchSelection) -> Answer {
    let partition = bench.place(selection.routing_key()).partition;
    let header = Header { deadline: bench.now.tick.plus_ms(5_000), ..Header::default() };
    let arm = Arm { keyspace: KEYSPACE, partition, selection };
    bench.ask(header, ReplicaRequest::Arm(Box::new(arm))).1.remove(0)
}

/// Registers a waiter, and returns the notice that it will get.
pub fn arm(bench: &mut Bench, selection: WatchSelection) -> Answer {
    let (seq, reply) = try_to_arm(bench, selection);
    assert_eq!(reply, ARMED);
    (seq, Body::Replicated(ReplicaReply::Changed))
}

#[test]
fn waiter_gets_one_notice_at_the_first_change_of_a_selected_key() {
    let mut bench = with_group(config(1), 0);
    let whole = GroupRange::whole(KeyGroup::named(b"g").unwrap());
    let mut part = whole.clone();
    part.keep_prefix(b"b");
    let of_key = arm(&mut bench, WatchSelection::Key(key("{g}a")));
    let of_whole = arm(&mut bench, WatchSelection::Range(whole));
    let of_part = arm(&mut bench, WatchSelection::Range(part));
    let cases = [
        ("{h}a", None),
        ("{g}", Some(of_whole)),
        ("{g}c", None),
        ("{g}a", Some(of_key)),
        ("{g}b1", Some(of_part)),
        ("{g}b2", None),
    ];
    for (name, notice) in cases {
        assert_eq!(bench.store(name, &foreign(1, "v")).1, notice.as_slice(), "{name}");
    }
    assert_eq!(bench.replica.waiters(), 0);
}

#[test]
fn repeated_state_notifies_no_waiter() {
    let mut bench = with_group(config(1), 1);
    arm(&mut bench, WatchSelection::Key(key("{g}0000")));
    bench.store("{g}0000", &foreign(1, "v"));
    assert_eq!(bench.replica.waiters(), 1);
}

#[test]
fn tombstone_gc_notifies_no_waiter() {
    let mut bench = Bench::new();
    let (_, state) =
        bench.minted("k", Write { body: VersionBody::Tombstone, ..write(1, "", Supersedes::Present) });
    arm(&mut bench, WatchSelection::Key(key("k")));
    bench.now.wall_ms += 60_000;
    let place = bench.place(&key("k"));
    bench.ask(Header::default(), ReplicaRequest::PurgeState { place, key: key("k"), state });
    bench.sync();
    assert_eq!(*read_state(&bench.read("k", ReadMode::Full).1), KeyState::default().encode());
    assert_eq!(bench.replica.waiters(), 1);
}

#[test]
fn waiters_are_bounded_in_number_size_and_age() {
    let mut bench = Bench::new();
    for (key_bytes, admitted) in [(1, TICKETS_MAX), (512, SELECTION_BYTES_MAX / 512)] {
        let selection = WatchSelection::Key(key(&"k".repeat(key_bytes)));
        for _ in 0..admitted {
            arm(&mut bench, selection.clone());
        }
        bench.pass_ms(4_999);
        assert_eq!(try_to_arm(&mut bench, selection).1, refused(Refusal::Busy));
        bench.pass_ms(101);
        assert_eq!(bench.replica.waiters(), 0);
    }
}

#[test]
fn stopped_shard_keeps_no_waiters() {
    let mut bench = Bench::new();
    arm(&mut bench, WatchSelection::Key(key("k")));
    bench.own(Feedback::DiskFailed);
    assert_eq!(bench.replica.waiters(), 0);
}

#[test]
fn early_timeout_expires_no_waiter() {
    let mut bench = Bench::new();
    arm(&mut bench, WatchSelection::Key(key("k")));
    bench.now.tick = Tick(bench.timer("waiters").unwrap().0 - 1);
    bench.timeout();
    assert_eq!(bench.replica.waiters(), 1);
}
