//! Expired values become stubs: after merges, before sends, and by the expiry walk.

use super::*;
use anser_machine::{ClockOffsets, GcPause, GcPauseCause};

/// The time from which [`expired`] may be shrunk: six minutes after its expiry.
pub const DUE_MS: u64 = WALL_MS + 360_000;

/// A state from node 2 whose value expires at [`WALL_MS`].
pub fn expired(value: &str) -> KeyState {
    let mut state = KeyState::default();
    let write = Write { expires: Some(WALL_MS), ..write(1, value, Supersedes::Nothing) };
    state.mint(actor(2, 77), 1, &write).unwrap();
    state
}

pub fn stub() -> KeyState {
    let mut state = expired("v");
    assert!(state.shrink(WALL_MS));
    state
}

impl Bench {
    /// Sets both the local clock and the confirmed time.
    pub fn confirm_time(&mut self, wall_ms: u64) {
        self.now.wall_ms = wall_ms;
        self.compare_clocks(Some(wall_ms));
    }

    fn compare_clocks(&mut self, confirmed_ms: Option<u64>) {
        let confirmed_base_ms = confirmed_ms.map(|wall_ms| Now { wall_ms, ..self.now }.base_ms());
        let clocks = ClockOffsets { confirmed_base_ms, ..ClockOffsets::default() };
        self.step(Event::Fact(Fact::ClocksCompared(Arc::new(clocks))));
    }

    pub fn pause_gc(&mut self, is_paused: bool) {
        let pause =
            GcPause { cause: GcPauseCause::MemberDown, members: [member(3).node].into(), since_ms: 0 };
        self.step(Event::Fact(Fact::TombstoneGcPaused(is_paused.then(|| Arc::new(pause)))));
    }

    /// Lets a second pass, and returns the shard's requests to its coordinator.
    pub fn walk(&mut self) -> Vec<Body> {
        let mut requests = Vec::new();
        for _ in 0..100 {
            self.now.tick = self.now.tick.plus_ms(10);
            self.timeout();
            let to_coordinator = self.sent.extract_if(.., |sent| sent.to.role == Role::Coordinator);
            requests.extend(to_coordinator.map(|sent| sent.body));
            self.run_until_idle();
        }
        requests
    }

    /// The state that a coordinator reads.
    fn stored(&mut self, name: &str) -> KeyState {
        let header = Header { deadline: self.now.tick.plus_ms(1_000), ..Header::default() };
        let read =
            ReplicaRequest::ReadState { place: self.place(&key(name)), key: key(name), want: ReadMode::Full };
        let (seq, mut answers) = self.ask(header, read);
        answers.extend(self.serve_disk());
        answers.extend(self.sync());
        answers.retain(|(answered, _)| *answered == seq);
        KeyState::decode(read_state(&answers)).unwrap()
    }

    fn keep(&mut self, name: &str, state: &KeyState) {
        self.store(name, state);
        self.serve_disk();
        self.sync();
    }
}

#[test]
fn merge_shrinks_only_by_the_confirmed_time() {
    for (wall_ms, confirmed_ms, is_shrunk) in [
        (DUE_MS, Some(DUE_MS), true),
        (2 * DUE_MS, None, false),
        (2 * DUE_MS, Some(DUE_MS - 1), false),
        (DUE_MS - 1, Some(2 * DUE_MS), false),
    ] {
        let mut bench = Bench::new();
        bench.keep("known", &expired("v"));
        bench.now.wall_ms = wall_ms;
        bench.compare_clocks(confirmed_ms);
        for name in ["known", "new"] {
            bench.keep(name, &expired("v"));
            assert_eq!(bench.stored(name).has_stubs(), is_shrunk, "{name}: {wall_ms}, {confirmed_ms:?}");
        }
    }
}

#[test]
fn value_that_is_sent_again_writes_nothing_unless_its_state_is_alive() {
    let mut bench = Bench::new();
    bench.confirm_time(DUE_MS);
    bench.keep("k", &stub());
    assert_answered(bench.store("k", &expired("v")), DURABLE);
    assert!(!bench.counts.contains(&Count::BodyClash));

    let mut alive = expired("v");
    alive.mint(actor(2, 77), 2, &write(2, "sibling", Supersedes::Nothing)).unwrap();
    bench.keep("k", &alive);
    assert_eq!(bench.stored("k"), alive);
}

#[test]
fn transfer_sends_stubs() {
    let mut bench = Bench::new();
    bench.keep("k", &expired("v"));
    bench.confirm_time(DUE_MS);
    let page = ReplicaReply::Page { entries: vec![bench.entry("k", &stub())], more: false };
    assert_answered(bench.ask_page("k", None), Body::Replicated(page));
}

/// A key of which node 1 is the first replica, or is not.
pub(super) fn key_with_rank(bench: &Bench, is_first: bool) -> String {
    let ring = bench.replica.shard.assignment.as_ref().unwrap();
    let first = |name: &str| ring.replicas(KEYSPACE, bench.place(&key(name)).partition)[0];
    (0..100)
        .map(|number| format!("k{number}"))
        .find(|name| (first(name) == member(1).node) == is_first)
        .unwrap()
}

/// Starts a GC run in which every key is overdue, and returns the states that it sends to node 2.
fn replicated_by_gc(bench: &mut Bench) -> Vec<KeyState> {
    let request = SyncRequest::ReplicateTombstones { floor: Hlc::from_ms(2 * DUE_MS) };
    bench.step(Event::Message(bench.sync_request(Role::Syncer, request)));
    bench.run_until_idle();
    let state = |sent: Envelope| match sent.body {
        Body::Replicate(ReplicaRequest::StoreState { state, .. }) => KeyState::decode(&state).ok(),
        _ => None,
    };
    bench.asked().into_iter().filter(|sent| sent.to.node == member(2).node).filter_map(state).collect()
}

#[test]
fn gc_sends_stubs() {
    let mut bench = Bench::new();
    bench.keep(&key_with_rank(&bench, true), &expired("v"));
    bench.confirm_time(3 * DUE_MS);
    assert_eq!(replicated_by_gc(&mut bench), [stub()]);
}

#[test]
fn other_replicas_leave_keys_to_the_first_after_a_pause() {
    let mut bench = Bench::new();
    bench.keep(&key_with_rank(&bench, false), &expired("v"));
    bench.confirm_time(3 * DUE_MS);
    bench.pause_gc(true);
    assert_eq!(replicated_by_gc(&mut bench), []);
    bench.pause_gc(false);
    bench.now.tick = bench.now.tick.plus_ms(599_999);
    assert_eq!(replicated_by_gc(&mut bench), []);
    bench.now.tick = bench.now.tick.plus_ms(1);
    assert_eq!(replicated_by_gc(&mut bench), [stub()]);
}

#[test]
fn walk_shrinks_values_only_while_gc_is_paused_or_space_is_low() {
    let names: Vec<String> = (0..20).map(|number| format!("k{number}")).collect();
    for config in [config(1), flushing_config()] {
        for (is_paused, level, is_walked) in [
            (false, SpaceLevel::Enough, false),
            (true, SpaceLevel::Enough, true),
            (false, SpaceLevel::Low, true),
        ] {
            let mut bench = Bench::warm(config.clone(), FakeDisk::default());
            bench.confirm_time(WALL_MS);
            names.iter().for_each(|name| bench.keep(name, &expired("v")));
            bench.keep("lasting", &foreign(1, "v"));
            bench.confirm_time(DUE_MS);
            bench.pause_gc(is_paused);
            bench.set_space(level);
            // A full memtable refuses some stubs, which the next passes repeat.
            for _ in 0..10 {
                assert_eq!(bench.walk(), []);
                bench.now.tick = bench.now.tick.plus_ms(60_000);
            }
            for name in &names {
                assert_eq!(
                    bench.stored(name),
                    if is_walked { stub() } else { expired("v") },
                    "{name}: {level:?}"
                );
            }
            assert_eq!(bench.stored("lasting"), foreign(1, "v"));
        }
    }
}

#[test]
fn walk_starts_at_once_although_the_tombstone_index_is_full() {
    let mut bench = Bench::new();
    let tombstones = &mut bench.replica.shard.tombstones;
    for number in 0..120_000 {
        let stored = anser_storage::StoreKey::of(&bench.ring, KEYSPACE, &key(&number.to_string()));
        tombstones.update(&stored, Some(1), false);
    }
    bench.confirm_time(WALL_MS);
    bench.keep("k", &expired("v"));
    bench.pause_gc(true);
    bench.walk();
    bench.pause_gc(false);
    bench.confirm_time(DUE_MS);
    bench.pause_gc(true);
    bench.walk();
    assert_eq!(bench.stored("k"), stub());
}

#[test]
fn stubs_and_expired_bytes_are_reported_separately() {
    let mut bench = Bench::warm(flushing_config(), FakeDisk::default());
    let last_report = |bench: &mut Bench| {
        bench.pass_ms(6_000);
        bench.counts.iter().rfind(|count| matches!(count, Count::Expired { .. })).cloned().unwrap()
    };
    bench.confirm_time(WALL_MS - 1);
    bench.keep("value", &expired("v"));
    bench.keep("stub", &stub());
    assert_eq!(last_report(&mut bench), Count::Expired { shard: 0, stubs: 1, bytes: 0 });
    bench.now.wall_ms = WALL_MS;
    let bytes = expired("v").encode().len() as u64;
    assert_eq!(last_report(&mut bench), Count::Expired { shard: 0, stubs: 1, bytes });
}
