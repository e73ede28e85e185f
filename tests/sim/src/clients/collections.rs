//! The state and the random requests of the clients that work on paged collections.

use super::all_or_nothing;
use super::streams::{random_plan, random_queue_request};
use crate::oracle::collections::{COLLECTIONS, Collections};
use crate::oracle::ledgers::CallHistory;
use crate::oracle::streams::{STREAMS, StreamPlan, StreamUse, queue_key, stream_key};
use crate::rng::SimRng;
use anser_model::state::register::Request;
use anser_model::types::operation::{
    Age, Claim, Command, Comparison, End, KeyCommand, Kind, ListCommand, MapCommand, MemberRange, Presence,
    Revision, Score, SortedSetCommand, TransactionCommand, TransactionId,
};
use anser_model::{Hlc, Key};
use bytes::Bytes;
use std::collections::VecDeque;

/// The number of distinct names and items.
const NAMES: u64 = 40;
/// The greatest limit on the replies of a request on a stream. Many such limits are met after some writes.
const STREAM_REPLY_BYTES_MAX: u64 = 8_000;
const OBSERVE: Command = Command::Key(KeyCommand::Observe);

#[derive(Debug, Default)]
pub(crate) struct CollectionClient {
    /// The next requests, which precede any random ones.
    pub script: VecDeque<(Key, Vec<Command>)>,
    /// Whether a failure violates an invariant, because the cluster has recovered.
    pub must_succeed: bool,
    pub current: Option<CollectionRequest>,
    /// The number that its unfinished request on a stream has among the calls.
    pub stream_call: Option<usize>,
}

/// A request in flight.
#[derive(Debug)]
pub(crate) struct CollectionRequest {
    pub key: Key,
    pub request: Request,
    /// The greatest revision that any client had seen at its start.
    pub seen: Revision,
}

impl CollectionClient {
    /// Adds a request, or a transaction that commits, aborts or is abandoned.
    pub fn draw(&mut self, rng: &mut SimRng) {
        let index = rng.index(COLLECTIONS.len());
        let kind = COLLECTIONS[index].1;
        let requests = match rng.below(10) {
            0 => transaction(kind, rng),
            1..4 => vec![vec![read(kind, rng), OBSERVE]],
            4 => vec![vec![all_or_nothing(rng), write(kind, rng), write(kind, rng), OBSERVE]],
            _ => vec![vec![write(kind, rng), OBSERVE]],
        };
        self.script.extend(requests.into_iter().map(|commands| (Collections::key(index), commands)));
    }

    /// Adds a random request on a stream.
    pub fn draw_on_stream(&mut self, calls: &mut Vec<CallHistory>, now: u64, rng: &mut SimRng) {
        if rng.below(5) == 0 {
            return self.script.push_back((queue_key(), random_queue_request(rng)));
        }
        let stream = rng.index(STREAMS.len());
        let plan = random_plan(stream, calls, rng);
        let is_limited = plan.is_write && rng.below(6) == 0;
        self.submit(plan, is_limited.then(|| rng.below(STREAM_REPLY_BYTES_MAX)), calls, now);
    }

    /// Gives an idle client a request on a stream, and records it as a call. The request is undone if its
    /// replies exceed the limit.
    pub fn submit(&mut self, plan: StreamPlan, limit: Option<u64>, calls: &mut Vec<CallHistory>, now: u64) {
        let mut used = StreamUse::new(calls.len(), plan);
        if let Some(reply_bytes_max) = limit {
            used.commands.insert(0, Command::Key(KeyCommand::AllOrNothing { reply_bytes_max }));
        }
        self.script.push_back((stream_key(used.stream), used.commands.clone()));
        self.stream_call = Some(calls.len());
        calls.push(CallHistory { streams: vec![used], ..CallHistory::new(now) });
    }
}

fn transaction(kind: Kind, rng: &mut SimRng) -> Vec<Vec<Command>> {
    let id = TransactionId(rng.u128().to_le_bytes());
    let claim = Claim { id, age: Age { began: Hlc(1), tiebreak: rng.u64() }, primary: None, lease_ms: 100 };
    let stage = |is_first| {
        vec![
            TransactionCommand::Stage { claim: claim.clone(), is_first }.into(),
            write(kind, rng),
            read(kind, rng),
        ]
    };
    let mut requests = Vec::from([true, false].map(stage));
    match rng.below(8) {
        0 => {}
        1 => requests.push(vec![TransactionCommand::Release { id, commits: false }.into()]),
        _ => requests.push(vec![TransactionCommand::Commit { id, secondaries: Vec::new() }.into()]),
    }
    requests
}

fn name(rng: &mut SimRng) -> Bytes {
    rng.below(NAMES).to_string().into()
}

fn end(rng: &mut SimRng) -> End {
    [End::Front, End::Back][rng.index(2)]
}

fn write(kind: Kind, rng: &mut SimRng) -> Command {
    let names: Vec<Bytes> = (0..rng.between(1, 4)).map(|_| name(rng)).collect();
    match (kind, rng.below(40)) {
        (_, 0) => Command::Key(KeyCommand::Delete),
        (Kind::List, 1..26) => {
            Command::List(ListCommand::Push { end: end(rng), items: names, needs_key: false })
        }
        (Kind::List, 26..30) => Command::List(ListCommand::Remove { item: name(rng), count: 1 }),
        (Kind::List, 30..33) => {
            Command::List(ListCommand::Trim(rng.index(6) as i64, -1 - rng.index(6) as i64))
        }
        (Kind::List, _) => Command::List(ListCommand::Pop { from: end(rng), count: rng.between(1, 4) }),
        (Kind::SortedSet, 1..26) => {
            let scored = |member| (member, Score::new(rng.below(NAMES) as f64).expect("a number"));
            let members = names.into_iter().map(scored).collect();
            Command::SortedSet(SortedSetCommand::Add {
                members,
                presence: Presence::Any,
                comparison: Comparison::Any,
                counts_changed: true,
            })
        }
        (Kind::SortedSet, 26..33) => Command::SortedSet(SortedSetCommand::Remove(names)),
        (Kind::SortedSet, 33..36) => {
            let first = rng.index(12) as i64;
            let ranks = MemberRange::Ranks(first, first + rng.index(5) as i64);
            Command::SortedSet(SortedSetCommand::RemoveRange(ranks))
        }
        (Kind::SortedSet, _) => Command::SortedSet(SortedSetCommand::Pop { from: end(rng), count: 2 }),
        (_, 1..22) => {
            Command::Map(MapCommand::Set(names.into_iter().map(|field| (field, name(rng))).collect()))
        }
        (_, 22..30) => Command::Map(MapCommand::Increment { field: name(rng), by: 1 }),
        _ => Command::Map(MapCommand::Remove(names)),
    }
}

fn read(kind: Kind, rng: &mut SimRng) -> Command {
    let first = rng.below(NAMES / 2) as i64;
    match (kind, rng.below(4)) {
        (_, 0) => Command::Get,
        (Kind::List, _) => Command::List(ListCommand::Range(first, first + 5)),
        (Kind::SortedSet, 1) => {
            Command::SortedSet(SortedSetCommand::Rank { member: name(rng), from: end(rng) })
        }
        (Kind::SortedSet, _) => {
            let range = MemberRange::Ranks(first, first + 5);
            Command::SortedSet(SortedSetCommand::Range { range, from: end(rng), skip: 0, limit: None })
        }
        _ => Command::Map(MapCommand::Get(vec![name(rng), name(rng)])),
    }
}
