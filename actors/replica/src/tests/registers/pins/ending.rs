//! A pin ends after its lease, on low disk space, on corruption and with its shard.
//!
//! I-153: a pin ends after its lease, before the disk's reserve is used, and on corruption. Also checked by
//! the simulator's `pins_end_in_time`.

use super::*;
use anser_proto::queries::pin::PIN_LEASE_US;

#[test]
fn pin_ends_a_minute_after_its_last_renewal() {
    let mut bench = started(config(1));
    let token = bench.confirmed_pin();
    for _ in 0..3 {
        bench.now.tick = bench.now.tick.plus_us(PIN_LEASE_US - 1);
        bench.timeout();
        assert_eq!(bench.pin(PinAction::Renew(token)), [KEPT]);
    }
    assert_eq!(bench.timer("pins"), Some(bench.now.tick.plus_us(PIN_LEASE_US)));
    bench.now.tick = bench.now.tick.plus_us(PIN_LEASE_US);
    bench.timeout();
    assert_eq!((bench.pin_ends(), bench.timer("pins")), (vec![PinEnd::LeaseExpired], None));
    assert_eq!(bench.tables().pins.count(), 0);
}

#[test]
fn pins_end_before_the_reserve_is_used() {
    let spare_bytes = (64 << 20) + 2 * config(1).limits.engine.memtable_bytes as u64;
    let space = |level, free_bytes| {
        Event::Fact(Fact::DiskSpaceChanged(DiskSpace { level, free_bytes, writable_bytes: 0 }))
    };
    for shortage in [
        space(SpaceLevel::Enough, spare_bytes - 1),
        space(SpaceLevel::Low, spare_bytes),
        Event::Own(Feedback::ReadOnly),
    ] {
        let mut bench = started(config(1));
        let token = bench.confirmed_pin();
        bench.step(space(SpaceLevel::Enough, spare_bytes));
        assert_eq!(bench.pin(PinAction::Renew(token)), [KEPT]);
        bench.step(shortage);
        assert_eq!(bench.pin_ends(), [PinEnd::LowDiskSpace]);
        assert_eq!(bench.pin(PinAction::Hold(vec![KEYSPACE])), [declined(PinObstacle::LowDiskSpace)]);
    }
}

#[test]
fn corrupt_block_ends_the_pin_that_reads_it() {
    for (is_page, is_replaced) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut bench = started(config(1));
        let [page] = page_keys(1).try_into().unwrap();
        let target = if is_page { page } else { key("k") };
        bench.fill(named(0..20).chain([target.clone()]), 1);
        bench.flush_all();
        let token = bench.confirmed_pin();
        let replacement = is_replaced.then(|| bench.compact_all());
        bench.corrupt_block_of(&target);
        bench.own(replacement.unwrap_or(Feedback::TablesReplaced { removed: vec![], added: vec![] }));

        let pages = PinAction::ReadPages { token, keyspace: KEYSPACE, keys: vec![target] };
        let reply =
            if is_page { bench.read_pin(PartitionId(0), pages) } else { bench.pinned(token).unwrap_err() };
        assert_eq!((reply, bench.pin_ends()), (GONE, vec![PinEnd::Corruption]));
        assert_eq!(bench.replica.holes().next().is_none(), is_replaced, "only a current SSTable gets a hole");
    }
}

#[test]
fn unreadable_block_ends_the_pin_that_reads_it() {
    for is_page in [false, true] {
        let mut bench = started(config(1));
        bench.fill(named(0..20).chain(page_keys(1)), 1);
        bench.flush_all();
        let token = bench.confirmed_pin();
        bench.disk.refuses_blocks = true;
        let pages = PinAction::ReadPages { token, keyspace: KEYSPACE, keys: page_keys(1) };
        let reply =
            if is_page { bench.read_pin(PartitionId(0), pages) } else { bench.pinned(token).unwrap_err() };
        assert_eq!((reply, bench.pin_ends()), (GONE, vec![PinEnd::Corruption]));
    }
}

#[test]
fn new_hole_ends_all_pins_and_frees_the_held_writes() {
    let mut bench = started(config(1));
    bench.fill([key("k")], 1);
    bench.flush_all();
    bench.confirmed_pin();
    let token = bench.hold();
    bench.repair(KEYSPACE, &key("new"), &version(2));
    bench.corrupt_block_of(&key("k"));
    let replies = [bench.send(RegisterAction::Read), bench.settle()].concat();
    assert_eq!(replies, [refused(Refusal::Lost), DURABLE]);
    assert_eq!(bench.pin_ends(), [PinEnd::Corruption; 2]);
    assert_eq!(bench.pin(PinAction::Resume(token)), [GONE]);
}

#[test]
fn stopped_shard_ends_its_pins_and_refuses_what_waited() {
    let mut bench = started(config(1));
    bench.fill(page_keys(1), 1);
    bench.flush_all();
    let token = bench.hold();
    bench.send(accept(&version(1)));
    bench.pin(PinAction::ReadPages { token, keyspace: KEYSPACE, keys: page_keys(1) });
    assert_eq!(bodies(bench.own(Feedback::DiskFailed)), [(); 2].map(|()| refused(Refusal::DiskFailed)));
    assert_eq!((bench.pin_ends(), bench.tables().pins.count()), (vec![PinEnd::ShardStopped], 0));
}
