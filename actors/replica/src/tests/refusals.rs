//! Requests that a replica refuses, the reasons it gives, and that they change nothing.

use super::*;

/// Checks that a mint, a store and a read with this header are all refused for the given reason.
fn all_refused(bench: &mut Bench, ask: impl Fn() -> Header, refusal: Refusal) {
    let mut place = ask().place.unwrap_or(bench.place(&key("k")));
    place.gc_generation = ask().gc_generation;
    let requests = [
        ReplicaRequest::MintVersion {
            place,
            key: key("k"),
            write: Box::new(write(1, "a", Supersedes::Present)),
        },
        ReplicaRequest::StoreState { place, key: key("k"), state: foreign(1, "a").encode() },
        ReplicaRequest::ReadState { place, key: key("k"), want: ReadMode::Full },
    ];
    for request in requests {
        assert_refused(bench.ask(ask(), request), refusal);
    }
    assert!(bench.disk.is_idle());
}

#[test]
fn nothing_is_served_before_recovery_and_a_ring() {
    let mut bench = Bench::cold(config(1), FakeDisk::default());
    assert_eq!(bench.replica.next_timeout(), Some((Tick(0), "recover")));
    all_refused(&mut bench, Header::default, Refusal::NotServing);
    bench.timeout();
    assert_eq!(bench.facts, [false]);
    assert!(matches!(
        bench.disk.asked.make_contiguous(),
        [DiskRequest::Load { slot: SlotName::ReplicaStatus }]
    ));
    bench.disk.asked.clear();
    assert_eq!(bench.replica.next_timeout(), None);
    bench.timeout();
    assert!(bench.disk.is_idle(), "a second timeout requests nothing");
    all_refused(&mut bench, Header::default, Refusal::NotServing);
    bench.recover();
    assert_eq!(bench.facts, [false], "there is no ring yet");
    all_refused(&mut bench, Header::default, Refusal::NotServing);
    bench.adopt_ring();
    bench.adopt_ring();
    assert_eq!(bench.facts, [false, true]);
    assert_eq!(bench.mint("k", write(1, "a", Supersedes::Present)).1.len(), 1);
}

#[test]
fn a_wrong_epoch_gc_generation_or_partition_is_refused() {
    let mut bench = Bench::new();
    let mut newer = ring();
    newer.ring_version = RingVersion(5);
    // Ring version 5 does not change the keyspace's epoch.
    newer.keyspaces[0].since = RingVersion(4);
    bench.step(Event::Fact(Fact::RingAdopted(Arc::new(newer))));
    bench.adopt_ring(); // An older record is ignored.
    let at = |ring_version| move || Header { ring_version: RingVersion(ring_version), ..Header::default() };
    all_refused(&mut bench, at(3), Refusal::StaleStep(RingVersion(5)));
    all_refused(&mut bench, at(6), Refusal::FutureStep(RingVersion(5)));

    let place = bench.place(&key("k"));
    let elsewhere = KeyLocation { partition: anser_model::PartitionId((place.partition.0 + 1) % 8), ..place };
    let unknown = KeyLocation { keyspace: KeyspaceId(99), ..place };
    for place in [elsewhere, unknown] {
        let ask = move || Header { ring_version: RingVersion(4), place: Some(place), ..Header::default() };
        all_refused(&mut bench, ask, Refusal::NotServing);
    }

    let fence = Fence { gc_generation: GcGeneration(3), floor: Hlc(0) };
    bench.replica.shard.status.raise_fence(fence);
    let in_gc_generation = |gc_generation| {
        move || Header {
            ring_version: RingVersion(4),
            gc_generation: GcGeneration(gc_generation),
            ..Header::default()
        }
    };
    all_refused(&mut bench, in_gc_generation(2), Refusal::StaleGcGeneration(GcGeneration(3)));
    // The shard adopts a requester's newer GC generation.
    let place = KeyLocation { gc_generation: GcGeneration(4), ..place };
    let read = ReplicaRequest::ReadState { place, key: key("k"), want: ReadMode::Full };
    let (seq, answers) = bench.ask(in_gc_generation(4)(), read);
    assert!(matches!(&answers[..], [(of, Body::Replicated(_))] if *of == seq));
    bench.serve_disk();
    all_refused(&mut bench, in_gc_generation(3), Refusal::StaleGcGeneration(GcGeneration(4)));
}

#[test]
fn non_members_are_refused_and_only_the_local_node_may_mint() {
    let mut bench = Bench::new();
    all_refused(&mut bench, || Header { from: 8, ..Header::default() }, Refusal::NotAllowed);
    let place = bench.place(&key("k"));
    let mint = ReplicaRequest::MintVersion {
        place,
        key: key("k"),
        write: Box::new(write(1, "a", Supersedes::Present)),
    };
    assert_refused(bench.ask(Header { from: 2, ..Header::default() }, mint), Refusal::NotAllowed);
}

#[test]
fn a_shard_serves_only_its_own_partitions() {
    let config = ReplicaConfig { shard: 0, shards: 2, ..config(1) };
    let mut bench = Bench::warm(config, FakeDisk::default());
    for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        let mine = bench.place(&key(name)).partition.0.is_multiple_of(2);
        let (seq, answers) = bench.read(name, ReadMode::Full);
        let expected = if mine { state_reply(&KeyState::default()) } else { refused(Refusal::NotServing) };
        assert_eq!(answers, [(seq, expected)]);
    }
}

#[test]
fn write_timestamps_are_bounded_on_both_sides() {
    let mut bench = Bench::new();
    let mut ahead = write(1, "a", Supersedes::Present);
    ahead.issued = Hlc::from_ms(WALL_MS + 1001);
    assert_refused(bench.mint("k", ahead.clone()), Refusal::BadClock);
    ahead.issued = Hlc::from_ms(WALL_MS + 1000);
    assert_eq!(bench.mint("k", ahead).1.len(), 1);

    let floor = Hlc::from_ms(WALL_MS - 500);
    bench.replica.shard.status.raise_fence(Fence { gc_generation: GcGeneration(0), floor });
    let mut old = write(2, "b", Supersedes::Present);
    old.issued = floor;
    assert_refused(bench.mint("j", old.clone()), Refusal::TooOld);
    old.issued = Hlc(floor.0 + 1);
    assert_eq!(bench.mint("j", old).1.len(), 1);
}

#[test]
fn keys_stay_writable_after_the_clocks_were_set_back_below_the_gc_floor() {
    let mut bench = Bench::new();
    let floor = Hlc::from_ms(WALL_MS + 3_600_000);
    bench.replica.shard.status.raise_fence(Fence { gc_generation: GcGeneration(0), floor });
    let mut put = write(1, "a", Supersedes::Older);
    assert_refused(bench.mint("k", put.clone()), Refusal::ClockBehind(floor));
    put.retry = true;
    let (seq, answers) = bench.mint("k", put);
    assert_eq!(answers, [(seq, refused(Refusal::TooOld))], "its first attempt may have been collected");

    let mut reissued = write(2, "a", Supersedes::Older);
    reissued.issued = Hlc::from_ms(floor.ms() + 1);
    let (_, answers) = bench.mint("k", reissued);
    assert!(matches!(answers[..], [(_, Body::Replicated(_))]), "{answers:?}");
}

#[test]
fn blind_write_is_refused_below_a_sibling_with_a_future_timestamp() {
    let mut bench = Bench::new();
    let ahead = Write { issued: Hlc::from_ms(WALL_MS + 3_600_000), ..write(1, "a", Supersedes::Nothing) };
    let mut state = KeyState::default();
    state.mint(actor(2, 77), 1, &ahead).unwrap();
    bench.store("k", &state);
    assert_refused(bench.mint("k", write(2, "b", Supersedes::Older)), Refusal::ClockBehind(ahead.issued));

    let reissued = Write { issued: ahead.issued.tick(0), ..write(3, "b", Supersedes::Older) };
    assert_eq!(values(&bench.minted("k", reissued).1), ["b"]);
}

#[test]
fn refusal_below_the_watermark_names_the_newest_timestamp() {
    let mut bench = Bench::new();
    let blind = Write { issued: Hlc::from_ms(WALL_MS + 3_600_000), ..write(1, "a", Supersedes::Older) };
    let sibling = Write { issued: Hlc::from_ms(blind.issued.ms() + 5), ..write(2, "b", Supersedes::Nothing) };
    let mut state = KeyState::default();
    state.mint(actor(2, 77), 1, &blind).unwrap();
    state.mint(actor(2, 77), 2, &sibling).unwrap();
    bench.store("k", &state);
    assert_refused(bench.mint("k", write(3, "c", Supersedes::Older)), Refusal::ClockBehind(sibling.issued));
}

#[test]
fn a_key_with_a_future_timestamp_stays_writable() {
    let mut bench = Bench::new();
    // The writer's clock was an hour ahead.
    let mut ahead = write(1, "a", Supersedes::Older);
    ahead.issued = Hlc::from_ms(WALL_MS + 3_600_000);
    let mut state = KeyState::default();
    state.mint(actor(2, 77), 1, &ahead).unwrap();
    bench.store("k", &state);
    assert_refused(bench.mint("k", write(2, "b", Supersedes::Older)), Refusal::ClockBehind(ahead.issued));
    // An acknowledgement would lose this retry if its first attempt has never arrived.
    let retry = Write { retry: true, ..write(2, "b", Supersedes::Older) };
    assert_refused(bench.mint("k", retry), Refusal::ClockBehind(ahead.issued));
    let mut newer_write = write(3, "b", Supersedes::Older);
    newer_write.issued = Hlc::from_ms(ahead.issued.ms() + 1);
    assert_eq!(values(&bench.minted("k", newer_write).1), ["b"]);
}

#[test]
fn late_retry_counts_as_superseded_if_the_clocks_are_right() {
    let mut bench = Bench::new();
    bench.minted("k", write(2, "new", Supersedes::Older));
    let issued = Hlc::from_ms(WALL_MS - 5000);
    let retry = Write { issued, retry: true, ..write(1, "old", Supersedes::Older) };
    assert_eq!(values(&bench.minted("k", retry).1), ["new"]);
}

#[test]
fn a_write_past_the_sibling_limit_is_refused() {
    let mut bench = Bench::new();
    for seq in 1..=64 {
        assert_eq!(bench.mint("k", write(seq, "v", Supersedes::Nothing)).1.len(), 1);
    }
    assert_refused(bench.mint("k", write(65, "v", Supersedes::Nothing)), Refusal::TooManySiblings);
    assert_eq!(bench.disk.unsynced.len(), 64);
}

#[test]
fn a_malformed_state_is_refused() {
    let mut bench = Bench::new();
    let place = bench.place(&key("k"));
    let state = Bytes::from_static(&[1, 2, 3]);
    assert_refused(
        bench.ask(Header::default(), ReplicaRequest::StoreState { place, key: key("k"), state }),
        Refusal::NotAllowed,
    );
    assert!(bench.disk.is_idle());
}

#[test]
fn low_disk_space_admits_only_deletes_and_a_full_disk_nothing() {
    let table =
        [(SpaceLevel::Enough, true, true), (SpaceLevel::Low, false, true), (SpaceLevel::Full, false, false)];
    for (level, puts, deletes) in table {
        let value = VersionBody::Value(Bytes::from_static(b"a"));
        for (body, taken) in [(value, puts), (VersionBody::Tombstone, deletes)] {
            let mut bench = Bench::new();
            bench.set_space(level);
            let write = Write { body, ..write(1, "", Supersedes::Nothing) };
            let (seq, minted) = bench.mint("k", write.clone());
            let mut state = KeyState::default();
            state.mint(actor(2, 77), 1, &write).unwrap();
            let (next, stored) = bench.store("j", &state);
            let refusals = [(seq, refused(Refusal::DiskFull)), (next, refused(Refusal::DiskFull))];
            assert_eq!([minted, stored].concat() != refusals, taken, "{level:?} {write:?}");
            assert_eq!(bench.disk.unsynced.len(), if taken { 2 } else { 0 });
        }
    }
}

#[test]
fn low_disk_space_flushes_small_memtables_periodically() {
    let mut bench = Bench::new();
    let tell = |bench: &mut Bench, level| {
        bench.set_space(level);
        bench.timer("disk space")
    };
    let later = |bench: &mut Bench| {
        let at = bench.timer("disk space").unwrap();
        bench.timeout();
        assert!(bench.disk.asked.is_empty(), "called early");
        bench.now.tick = at;
        bench.timeout();
        bench.timeout();
        bench.disk.asked.drain(..).collect::<Vec<_>>()
    };
    bench.mint("k", write(1, "a", Supersedes::Nothing));
    assert_eq!(tell(&mut bench, SpaceLevel::Enough), None, "normally only full memtables are flushed");
    assert!(tell(&mut bench, SpaceLevel::Low).is_some());
    let asked = later(&mut bench);
    assert!(matches!(&asked[..], [DiskRequest::Flush { frozen, .. }] if frozen.entries.len() == 1));
    assert!(later(&mut bench).is_empty(), "nothing was written since");
    let place = bench.place(&key("k"));
    let ask = Header { deadline: Tick(u64::MAX), ..Header::default() };
    let write = Write { body: VersionBody::Tombstone, ..write(2, "", Supersedes::Present) };
    bench.ask(ask, ReplicaRequest::MintVersion { place, key: key("k"), write: Box::new(write) });
    assert!(matches!(later(&mut bench)[..], [DiskRequest::Flush { .. }]));
    assert_eq!(tell(&mut bench, SpaceLevel::Full), None, "a flush would use the last free space");
}

#[test]
fn requests_over_the_pending_limit_are_refused_until_the_next_sync() {
    let mut config = config(1);
    config.limits.pending_max = 2;
    let mut bench = Bench::warm(config, FakeDisk::default());
    bench.mint("k", write(1, "a", Supersedes::Present));
    bench.store("j", &foreign(2, "b"));
    assert_refused(bench.mint("i", write(3, "c", Supersedes::Present)), Refusal::Busy);
    assert_refused(bench.store("i", &foreign(3, "c")), Refusal::Busy);
    assert_refused(bench.read("k", ReadMode::Full), Refusal::Busy);
    let place = bench.place(&key("j"));
    let state = KeyState::default().encode();
    let header = Header { role: Role::Replica, ..Header::default() };
    assert_refused(
        bench.ask(header, ReplicaRequest::PurgeState { place, key: key("j"), state }),
        Refusal::Busy,
    );
    let (seq, answers) = bench.read("i", ReadMode::Full);
    assert_eq!(answers, [(seq, state_reply(&KeyState::default()))], "a read that need not wait succeeds");
    assert_eq!((bench.disk.unsynced.len(), bench.replica.waiting()), (2, 2));
    assert_eq!(bench.sync().len(), 2);
    assert_eq!(bench.replica.waiting(), 0);
    let bytes = bench.replica.memtable_bytes() as u64;
    assert_eq!(bench.counts.last(), Some(&Count::MemtableBytes { shard: 0, bytes }));
    assert_eq!(bench.mint("i", write(3, "c", Supersedes::Present)).1.len(), 1);
}
