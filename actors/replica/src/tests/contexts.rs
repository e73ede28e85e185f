//! Restarts do not enlarge a key for good, whether it is written with or without contexts.

use super::*;
use anser_proto::Version;

const TODAY_MS: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 3_600_000;

/// The three replicas of "k". The shard under test is node 1, and the others hold `peers`.
struct ReplicaSet {
    bench: Bench,
    peers: KeyState,
    writes: u64,
    starts: u64,
}

impl ReplicaSet {
    fn new() -> ReplicaSet {
        let mut bench = Bench::new();
        bench.now.wall_ms = TODAY_MS;
        ReplicaSet { bench, peers: KeyState::default(), writes: 0, starts: 1 }
    }

    fn restart_all(&mut self) {
        self.starts += 1;
        let wall_ms = self.bench.now.wall_ms;
        let mut disk = core::mem::take(&mut self.bench.disk);
        disk.crash();
        self.bench = Bench::warm(config(self.starts), disk);
        self.bench.now.wall_ms = wall_ms;
    }

    fn next_write(&mut self, seen: Supersedes) -> Write {
        self.writes += 1;
        self.bench.now.wall_ms += 1;
        Write { issued: Hlc::from_ms(self.bench.now.wall_ms), ..write(self.writes, "value", seen) }
    }

    /// Each replica mints one write, and replicates it.
    fn write_round(&mut self, seen: fn(&KeyState) -> Supersedes) {
        for node in [2, 3] {
            let write = self.next_write(seen(&self.peers));
            self.peers.mint(actor(node, self.starts), write.issued.0, &write).unwrap();
            self.bench.store("k", &self.peers);
        }
        let write = self.next_write(seen(&self.peers));
        self.peers = KeyState::decode(&self.bench.minted("k", write).1).unwrap();
        self.bench.sync();
    }

    fn stored(&mut self) -> KeyState {
        self.bench.sync();
        KeyState::decode(read_state(&self.bench.read("k", ReadMode::Full).1)).unwrap()
    }

    /// Runs a stage of GC, in which only the peers in `up` reply. Returns the number of trims that they got.
    fn run_stage(&mut self, request: SyncRequest, up: &[u8]) -> usize {
        self.bench.sent.push(self.bench.sync_request(Role::Syncer, request));
        let mut trims = 0;
        while let Some(message) = self.bench.sent.pop() {
            if message.to.node == member(1).node {
                self.bench.step(Event::Message(message));
                self.bench.sync();
            } else if up.iter().any(|node| member(*node).node == message.to.node) {
                if let Body::Replicate(ReplicaRequest::TrimContext { extinct, .. }) = &message.body {
                    self.peers.trim_context(extinct);
                    trims += 1;
                }
                self.bench.answer(&message, DURABLE);
            }
        }
        trims
    }

    /// Runs GC with a floor that is `ms` ahead of the last write. Returns the number of trims at the peers.
    fn collect(&mut self, ms: u64, up: &[u8]) -> usize {
        let floor = Hlc::from_ms(self.bench.now.wall_ms + ms);
        assert_eq!(self.run_stage(SyncRequest::ReplicateTombstones { floor }, up), 0);
        self.run_stage(SyncRequest::PurgeTombstones { gc_generation: GcGeneration(0) }, up)
    }

    /// A key with twelve authors, which no blind write has superseded.
    fn with_long_context(protocol: Version) -> ReplicaSet {
        let mut replicas = ReplicaSet::new();
        for _ in 0..4 {
            replicas.restart_all();
            replicas.bench.step(Event::Fact(Fact::ClusterProtocol(protocol)));
            replicas.write_round(token);
        }
        assert_eq!(replicas.stored().context().len(), 12);
        replicas
    }
}

fn token(state: &KeyState) -> Supersedes {
    Token::of(state).into_supersedes()
}

fn blind(_: &KeyState) -> Supersedes {
    Supersedes::Older
}

#[test]
fn two_hundred_restarts_add_at_most_600_bytes_to_a_key() {
    let size_after = |seen, has_restarts: bool, has_gc: bool| {
        let mut replicas = ReplicaSet::new();
        for round in 0..=200 {
            if has_restarts {
                replicas.restart_all();
            }
            replicas.write_round(seen);
            // GC misses several restarts in a row, so that the run at the end has work to do.
            if has_gc && round % 10 == 0 {
                replicas.collect(HOUR_MS, &[2, 3]);
            }
        }
        replicas.stored().encode().len()
    };
    assert_eq!(size_after(blind, true, false), size_after(blind, false, false));
    let young = size_after(token, false, true);
    assert!(size_after(token, true, true) <= young + 600);
    assert!(size_after(token, true, false) > young + 19_000, "only GC shortens such a context");
}

#[test]
fn forgotten_authors_from_a_peer_cause_no_append() {
    let mut replicas = ReplicaSet::new();
    let mut unpruned = KeyState::default();
    for node in [2, 3] {
        let write = replicas.next_write(Supersedes::Older);
        unpruned.mint(actor(node, 1), write.issued.0, &write).unwrap();
    }
    replicas.bench.store("k", &unpruned);
    let first = unpruned.clone();
    let write = replicas.next_write(token(&unpruned));
    unpruned.mint(actor(3, 1), write.issued.0, &write).unwrap();
    replicas.bench.store("k", &unpruned);
    assert_eq!(replicas.stored().context().len(), 1);
    for state in [&first, &unpruned] {
        assert_answered(replicas.bench.store("k", state), DURABLE);
    }
}

#[test]
fn context_is_trimmed_only_once_every_replica_has_its_state() {
    let mut replicas = ReplicaSet::with_long_context(Version::NEWEST);
    assert_eq!(replicas.collect(HOUR_MS, &[2]), 0);
    assert_eq!(replicas.stored().context().len(), 12);
    assert_eq!(replicas.collect(HOUR_MS, &[2, 3]), 2);
    assert_eq!(replicas.stored().context().len(), 1);
    assert_eq!(replicas.stored(), replicas.peers);
    assert_eq!(replicas.bench.replica.shard.contexts.candidates.len(), 0);
    assert_eq!(replicas.collect(HOUR_MS, &[2, 3]), 0);
}

#[test]
fn recent_authors_cause_no_trim_and_count_as_no_tombstone() {
    let mut replicas = ReplicaSet::with_long_context(Version::NEWEST);
    replicas.bench.now.wall_ms -= 4;
    assert_eq!(replicas.bench.replica.shard.tombstones.len(), 0);
    assert_eq!(replicas.collect(0, &[2, 3]), 0);
}

#[test]
fn only_the_first_replica_counts_the_age_of_a_long_context_from_its_stale_authors() {
    let long = ReplicaSet::with_long_context(Version::NEWEST).peers;
    for (is_first, due_ms) in [(true, TODAY_MS + 9), (false, TODAY_MS + 12)] {
        let mut bench = ReplicaSet::new().bench;
        bench.step(Event::Fact(Fact::ClusterProtocol(Version::NEWEST)));
        bench.store(&super::expiry::key_with_rank(&bench, is_first), &long);
        assert_eq!(bench.replica.shard.contexts.candidates.earliest_dead_ms(), Some(due_ms));
    }
}

#[test]
fn no_context_is_trimmed_while_a_member_runs_an_older_release() {
    let mut replicas = ReplicaSet::with_long_context(Version::SIX);
    assert_eq!(replicas.collect(HOUR_MS, &[2, 3]), 0);
}

#[test]
fn trimmed_entries_do_not_return_with_an_earlier_token_or_state() {
    let mut replicas = ReplicaSet::with_long_context(Version::NEWEST);
    let earlier = replicas.stored();
    replicas.collect(HOUR_MS, &[2, 3]);
    assert_answered(replicas.bench.store("k", &earlier), DURABLE);
    let write = replicas.next_write(token(&earlier));
    let minted = KeyState::decode(&replicas.bench.minted("k", write).1).unwrap();
    assert_eq!((minted.context().len(), minted.live().len()), (1, 1));
}

#[test]
fn trim_waits_for_the_next_write_while_space_is_low() {
    let mut replicas = ReplicaSet::with_long_context(Version::NEWEST);
    let earlier = replicas.stored();
    replicas.bench.set_space(SpaceLevel::Low);
    assert_eq!(replicas.collect(HOUR_MS, &[2, 3]), 2);
    assert_eq!(replicas.stored(), earlier);
    assert_eq!(replicas.collect(HOUR_MS, &[2, 3]), 0, "GC does not try again and again");
    replicas.bench.set_space(SpaceLevel::Enough);
    replicas.write_round(token);
    assert_eq!(replicas.stored().context().len(), 3);
}
