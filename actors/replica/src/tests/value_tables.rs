//! Operations on states in value tables: they have the same effects as on inline states (I-103, I-104), and
//! read the values only if they need them.
//!
//! I-103: an operation produces the same log records and replies on a head as on the complete state.
//!
//! I-104: no head enters a memtable, the commit log or a message. A state loses its values only on the way to
//! a receiver that does not store it. Also checked by the type `Stored`.

use super::*;
use anser_machine::{LogRecord, Separation};
use anser_model::merkle::short;
use anser_proto::queries::scan::WantedStates;
use anser_proto::quorum::sync::KeyRange;
use anser_storage::conformance::table_store::MemoryTables;
use anser_storage::store::{recovery, value_tables_of};
use anser_storage::{StoreKey, fingerprint_of};
use proptest::prelude::*;

const INLINE: Separation = Separation { inline_bytes_max: 1 << 20, table_bytes_min: 1 };
const SEPARATED: Separation = Separation { inline_bytes_max: 4 << 10, table_bytes_min: 0 };

fn large(seq: u64) -> String {
    format!("{seq:05}").repeat(1000)
}

/// The externally visible effects of some requests.
#[derive(Debug, Default, PartialEq)]
struct Effects {
    answers: Vec<Answer>,
    records: Vec<LogRecord>,
}

/// A shard without a block cache, on the real table formats.
struct Fixture {
    bench: Bench,
    store: MemoryTables,
    value_reads: usize,
    /// The state of key "k" at the start.
    first: Bytes,
}

impl Fixture {
    /// A shard that has flushed key "k" with a large value.
    fn new(separation: Separation, ring: Record) -> Fixture {
        let mut config = config(1);
        config.limits.engine.cache_bytes = 0;
        config.limits.separation = separation;
        let mut bench = Bench::with_ring(config, FakeDisk::default(), ring);
        let (_, first) = bench.minted("k", write(1, &large(1), Supersedes::Nothing));
        let mut fixture = Fixture { bench, store: MemoryTables::default(), value_reads: 0, first };
        fixture.settle(Vec::new());
        // Late enough that the write does not throttle listings.
        fixture.bench.now.tick = Tick(300_000);
        fixture
    }

    /// Serves all block reads, syncs the log, and flushes the memtable.
    fn settle(&mut self, mut answers: Vec<Answer>) -> Effects {
        let is_fetch = |request: &DiskRequest| matches!(request, DiskRequest::Fetch { .. });
        while let Some(index) = self.bench.disk.asked.iter().position(is_fetch)
            && let Some(DiskRequest::Fetch { ticket, table, block, count, .. }) =
                self.bench.disk.asked.remove(index)
        {
            self.value_reads +=
                usize::from(value_tables_of(&self.store.manifest.tables).contains_key(&table));
            answers.extend(self.bench.own(
                match recovery::read_blocks(&self.store.chunks, table, block, count) {
                    Ok(blocks) => Feedback::Fetched { ticket, blocks },
                    Err(_) => Feedback::FetchFailed { ticket },
                },
            ));
        }
        let records = self.bench.disk.unsynced.clone();
        answers.extend(self.bench.sync());
        if let Some((frozen, through)) = self.bench.replica.shard.engine.freeze_early() {
            self.bench.own(Feedback::Flushed { tables: self.store.flush(&frozen, through), through });
        }
        assert!(self.bench.replica.shard.log.budget.is_unused());
        Effects { answers, records }
    }

    fn lose_value_tables(&self) {
        for table in value_tables_of(&self.store.manifest.tables).into_keys() {
            self.store.chunks.drop_table(table);
        }
    }

    fn mint(&mut self, seq: u64, seen: Supersedes) -> Vec<Answer> {
        self.bench.mint("k", write(seq, &large(seq), seen)).1
    }

    /// Stores a write that node 2 has minted on the first state.
    fn store(&mut self, seq: u64, seen: Supersedes) -> Vec<Answer> {
        let mut state = KeyState::decode(&self.first).unwrap();
        state.mint(actor(2, seq), 1, &write(seq, &large(seq), seen)).unwrap();
        self.bench.store("k", &state).1
    }

    fn list(&mut self, has_values: bool, states: WantedStates) -> Vec<Answer> {
        let mut request = listings::all_of(&self.bench, "k");
        request.keys.has_values = has_values;
        request.states = states;
        self.bench.ask(Header::default(), ReplicaRequest::ListKeys(Box::new(request))).1
    }

    /// Reads the partition for node 2, which may have the first state.
    fn read_range(&mut self, is_known: bool) -> Vec<Answer> {
        let stored = StoreKey::of(&ring(), KEYSPACE, &key("k"));
        let known = short(fingerprint_of(stored.as_bytes(), &self.first).unwrap().0);
        let request = ReplicaRequest::ReadRange {
            partition: self.bench.place(&key("k")).partition,
            gc_generation: GcGeneration(0),
            range: Box::new(KeyRange { keyspace: KEYSPACE, from: 0, to: u32::MAX, after: None, until: None }),
            except: is_known.then_some(known).into_iter().collect(),
        };
        self.bench.ask(Header { from: 2, role: Role::Replica, ..Header::default() }, request).1
    }
}

/// A request's name, whether it needs the first value, and a function that sends it with a sequence number.
type Request = (&'static str, bool, fn(&mut Fixture, u64) -> Vec<Answer>);

const OPERATIONS: [Request; 11] = [
    ("full read", true, |shard, _| shard.bench.read("k", ReadMode::Full).1),
    ("digest", false, |shard, _| shard.bench.read("k", ReadMode::Digest).1),
    ("timestamp", false, |shard, _| shard.bench.read("k", ReadMode::Stamp).1),
    ("blind put", false, |shard, seq| shard.mint(seq, Supersedes::Older)),
    ("put with a context", false, |shard, seq| shard.mint(seq, seen(&shard.first))),
    ("sibling", true, |shard, seq| shard.mint(seq, Supersedes::Nothing)),
    ("retry", true, |shard, _| shard.mint(1, Supersedes::Nothing)),
    ("delete", false, |shard, seq| {
        shard.bench.mint("k", Write { body: VersionBody::Tombstone, ..write(seq, "", seen(&shard.first)) }).1
    }),
    ("replicated put", false, |shard, seq| shard.store(seq, Supersedes::Older)),
    ("replicated sibling", true, |shard, seq| shard.store(seq, Supersedes::Nothing)),
    ("replicated duplicate", true, |shard, _| shard.store(1, Supersedes::Nothing)),
];

const PAGES: [Request; 6] = [
    ("move", true, |shard, _| shard.bench.ask_page("k", None).1),
    ("repair of a missing key", true, |shard, _| shard.read_range(false)),
    ("repair of a known key", false, |shard, _| shard.read_range(true)),
    ("scan", true, |shard, _| shard.list(true, WantedStates::Except(Vec::new()))),
    ("scan of keys", false, |shard, _| shard.list(false, WantedStates::Except(Vec::new()))),
    ("scan of fingerprints", false, |shard, _| shard.list(true, WantedStates::None)),
];

#[test]
fn values_stay_inline_up_to_the_configured_size() {
    for (separation, value_tables) in [(INLINE, 0), (SEPARATED, 1)] {
        assert_eq!(
            value_tables_of(&Fixture::new(separation, ring()).store.manifest.tables).len(),
            value_tables
        );
    }
}

#[test]
fn head_and_complete_state_give_identical_records_and_replies() {
    for (name, needs_values, send) in OPERATIONS.into_iter().chain(PAGES) {
        let [(inline, _), (separated, value_reads)] = [INLINE, SEPARATED].map(|separation| {
            let mut shard = Fixture::new(separation, ring());
            let answers = send(&mut shard, 2);
            (shard.settle(answers), shard.value_reads)
        });
        assert!(matches!(inline.answers[0].1, Body::Replicated(_)), "{name}: {inline:?}");
        assert!(inline == separated, "{name} has other effects on a head");
        assert_eq!(value_reads, usize::from(needs_values), "{name}");
    }
}

#[test]
fn missing_value_opens_the_hole_of_its_key() {
    let partial_page = Body::Replicated(ReplicaReply::PartialPage { entries: Vec::new(), more: None });
    for ((name, _, send), reply) in [(OPERATIONS[0], refused(Refusal::Lost)), (PAGES[0], partial_page)] {
        let mut shard = Fixture::new(SEPARATED, ring());
        shard.lose_value_tables();
        let answers = send(&mut shard, 2);
        assert_eq!(shard.settle(answers).answers[0].1, reply, "{name}");
        assert_eq!(shard.bench.summary.holes, 1, "{name}");
    }
}

#[test]
fn missing_value_of_a_sole_replica_opens_a_hole() {
    let mut shard = Fixture::new(SEPARATED, ring_of(1));
    shard.lose_value_tables();
    let place = shard.bench.place(&key("k"));
    let request = ReplicaRequest::ReadState { place, key: key("k"), want: ReadMode::Full };
    let (_, answers) = shard.bench.ask(Header::default(), request);
    assert_eq!(shard.settle(answers).answers[0].1, refused(Refusal::Lost));
    assert_eq!(shard.bench.summary.holes, 1);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    /// The operations of a batch queue behind one block read.
    #[test]
    fn queued_operations_have_identical_effects_on_heads(
        batches in prop::collection::vec(prop::collection::vec((0..OPERATIONS.len(), 2..30_u64), 1..5), 1..6),
    ) {
        let mut shards = [INLINE, SEPARATED].map(|separation| Fixture::new(separation, ring()));
        for batch in batches {
            let [inline, separated] = shards.each_mut().map(|shard| {
                let answers = batch.iter().flat_map(|(index, seq)| OPERATIONS[*index].2(shard, *seq)).collect();
                shard.settle(answers)
            });
            prop_assert!(inline == separated, "{:?}", batch);
        }
    }
}

#[test]
fn shrinking_needs_only_the_head_even_when_space_is_low() {
    let value = expiry::expired(&large(1));
    for (sent, level) in [(expiry::stub(), SpaceLevel::Low), (value.clone(), SpaceLevel::Enough)] {
        let mut fixture = Fixture::new(SEPARATED, ring());
        fixture.bench.store("expired", &value);
        fixture.settle(Vec::new());
        fixture.bench.confirm_time(expiry::DUE_MS);
        fixture.bench.set_space(level);
        let (seq, answers) = fixture.bench.store("expired", &sent);
        let Effects { answers, records } = fixture.settle(answers);
        assert_eq!(answers, [(seq, DURABLE)]);
        assert_eq!(anser_storage::record::decode(&records[0].bytes).unwrap().state, expiry::stub().encode());
        assert_eq!(fixture.value_reads, 0);
        assert!(!fixture.bench.counts.contains(&Count::BodyClash));
    }
}
