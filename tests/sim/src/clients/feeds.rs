//! The state of a consumer, which keeps a mirror of one keyspace with the SDK's own feed driver.

use crate::oracle::Oracle;
use crate::oracle::feeds::{KeyAtStart, MirroredKey};
use anser_model::KeyspaceId;
use anser_model::ring::DcName;
use anser_proto::drivers::feed::{FeedCall, FeedDriver, FeedPart, FeedSource};
use std::collections::BTreeMap;

/// A consumer. Its mirror and its cursor survive its crashes.
#[derive(Debug)]
pub(crate) struct Consumer {
    pub source: FeedSource,
    pub part: FeedPart,
    pub is_local: bool,
    pub starts_now: bool,
    /// Every key of its part, by slot.
    pub mirror: BTreeMap<usize, MirroredKey>,
    /// The saved cursor, as text.
    pub cursor: Option<String>,
    /// `None` before its start, and after a crash.
    pub driver: Option<FeedDriver<()>>,
    /// The driver's unanswered requests. The last one is in flight.
    pub calls: Vec<FeedCall>,
    /// The data centre whose replicas counted in the last poll; `None` for all.
    pub site: Option<DcName>,
    /// The state at the first poll since the last batch. The next batch shows whether it began a round.
    pub polled: Option<RoundStart>,
    /// The state at the start of the saved cursor's round.
    pub round: Option<RoundStart>,
    /// The numbers of changes and of resynchronized ranges so far.
    pub changes: usize,
    pub resyncs: usize,
    /// The number of rounds that have ended since the last event.
    pub rounds_since_event: usize,
}

/// The true state of a mirror's keys when a poll was sent.
#[derive(Debug)]
pub(crate) struct RoundStart {
    pub at: u64,
    pub keys: BTreeMap<usize, KeyAtStart>,
}

impl Consumer {
    /// A consumer that reads a whole keyspace from its beginning.
    pub fn new(oracle: &Oracle, keyspace_id: KeyspaceId) -> Consumer {
        let keyspace = oracle.newest.keyspace_by_id(keyspace_id).expect("a keyspace under test").name.clone();
        let slots = (0..oracle.slots.len()).filter(|slot| oracle.slots[*slot].keyspace == keyspace_id);
        Consumer {
            source: FeedSource { cluster: oracle.newest.cluster, keyspace, keyspace_id },
            part: FeedPart::WHOLE,
            is_local: false,
            starts_now: false,
            mirror: slots.map(|slot| (slot, MirroredKey::default())).collect(),
            cursor: None,
            driver: None,
            calls: Vec::new(),
            site: None,
            polled: None,
            round: None,
            changes: 0,
            resyncs: 0,
            rounds_since_event: 0,
        }
    }

    /// Continues with one of `count` equal shares of the keyspace.
    pub fn narrow(&mut self, oracle: &Oracle, index: u8, count: u8) {
        self.part = FeedPart::new(index.into(), count.into()).expect("a valid part");
        let positions = u64::from(oracle.initial.partitions) << 32;
        self.mirror.retain(|slot, _| {
            let known = &oracle.slots[*slot];
            let (partition, hash) = oracle.initial.position_of(known.keyspace, &known.key);
            let position = (u64::from(partition.0) << 32) | u64::from(hash.0);
            position * u64::from(count) / positions == u64::from(index)
        });
    }

    /// Discards the driver and its requests.
    pub fn crash(&mut self) {
        self.driver = None;
        self.calls.clear();
        self.polled = None;
    }

    /// Adds the mirrored and the stored state of a key to the description of a violation.
    pub fn explain(&self, oracle: &Oracle, client: usize, slot: usize, violation: &str) -> String {
        let MirroredKey { serials, reported_at, .. } = &self.mirror[&slot];
        let stored = oracle.describe_key(slot);
        format!(
            "{violation}; client {client} got {serials:?} at {reported_at} us from site {:?}; {stored}",
            self.site
        )
    }
}
