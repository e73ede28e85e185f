//! The clients of typed keys, and their random workload.
//!
//! Every written value is unique, and increments are large random numbers, so that a sum identifies its
//! parts. Names come from a small pool, so that updates meet. Deliberately absent: commands with random
//! results.

use super::{Client, ContextKind, Intent, OpKind, all_or_nothing};
use crate::kernel::MS;
use crate::kernel::true_wall_ms;
use crate::profile::Profile;
use crate::rng::SimRng;
use anser_model::Level;
use anser_model::types::operation::{
    Command, Comparison, End, Expiry, KeyCommand, Kind, ListCommand, MapCommand, Presence, Reply, Revision,
    Score, SetCommand, SortedSetCommand, StringCommand,
};
use anser_model::types::sketch::Sketch;
use anser_proto::client::ClientRequest;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

/// The minimum and maximum timeout of a request.
const TIMEOUT_MS: (u64, u64) = (150, 900);
/// All clients turn to another key at this interval, so that the others rest long enough for tombstone GC.
const FOCUS_US: u64 = 230 * MS;
/// The probability, per million, and the mean length of a pause in which a sequential client's key rests.
const PAUSES: u64 = 8_000;
const PAUSE_US: u64 = 1200 * MS;
/// The probability, per million, and the mean length of a delay of a request's first attempt.
const DELAYED_ATTEMPTS: u64 = 10_000;
const DELAY_US: u64 = 400 * MS;
/// The number of names of fields and members.
const NAMES: u64 = 4;
/// The greatest increment. Thousands of them add up exactly in a 64-bit floating-point number.
const AMOUNT_MAX: u64 = 1 << 36;
/// The types of commands.
const KINDS: [Kind; 5] = [Kind::String, Kind::Map, Kind::Set, Kind::SortedSet, Kind::List];
/// The use of each shared key, in turn.
const USES: [Use; 10] = [
    Use::Usually(Kind::String),
    Use::Usually(Kind::Map),
    Use::Strings,
    Use::Usually(Kind::Set),
    Use::Anything,
    Use::Usually(Kind::String),
    Use::Usually(Kind::SortedSet),
    Use::Strings,
    Use::Usually(Kind::List),
    Use::Usually(Kind::Map),
];
/// Probability, per million, that a request on a shared key involves one replica, so that replicas diverge.
const SINGLE_REPLICA: u64 = 200_000;

/// The commands that a key gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    Usually(Kind),
    /// Mostly those of the type that the client last saw.
    Anything,
    /// Almost only commands that leave a key without cells.
    Strings,
    /// Lone `Set`s, and the commands that reveal their order. Many such keys never get cells.
    LoneSets,
    /// Commands on sketches, among writes of the whole key and rare increments.
    Sketches,
}

/// A request that a client intends to send.
#[derive(Clone, Debug)]
pub(crate) struct TypedIntent {
    pub slot: usize,
    pub commands: Vec<Command>,
    /// Whether a plain get is sent instead of the commands.
    pub is_get: bool,
    pub read_level: Option<Level>,
    pub write_level: Option<Level>,
    /// The only node to ask, instead of the client's usual choice.
    pub coordinator: Option<usize>,
    pub timeout_us: u64,
    /// Extra latency of the first attempt.
    pub delay_us: u64,
    /// Whether no other client uses the key.
    pub is_sequential: bool,
    /// Whether a failure violates an invariant, because the cluster has healed.
    pub must_succeed: bool,
}

/// A request in flight.
#[derive(Debug)]
pub(crate) struct TypedOperation {
    pub intent: TypedIntent,
    /// The number of the request in the oracle.
    pub number: usize,
    pub request: ClientRequest,
    pub invoked: u64,
    /// The earlier writes that its read quorum must return, in order.
    pub must_see: Vec<usize>,
}

/// The state of a client that works on typed keys.
#[derive(Debug, Default)]
pub(crate) struct TypedClient {
    slots: Vec<usize>,
    is_sequential: bool,
    /// The index of a key that gets all requests until a time.
    pinned: Option<(usize, u64)>,
    /// The last revision that the client has read, and the last type, by slot.
    watched: BTreeMap<usize, Option<Revision>>,
    kinds: BTreeMap<usize, Option<Kind>>,
    /// The last item that the client has read from a list.
    item: Bytes,
    pub current: Option<TypedOperation>,
    /// Scripted requests, which run before any random ones.
    pub script: VecDeque<TypedIntent>,
}

impl TypedIntent {
    /// A request at the keyspace's levels.
    pub fn new(slot: usize, commands: Vec<Command>, timeout_us: u64) -> TypedIntent {
        TypedIntent {
            slot,
            commands,
            is_get: false,
            read_level: None,
            write_level: None,
            coordinator: None,
            timeout_us,
            delay_us: 0,
            is_sequential: false,
            must_succeed: false,
        }
    }
}

/// Requests that read a key of any type, change it, and read it again.
pub(crate) fn availability_probe() -> [Vec<Command>; 3] {
    let read = Command::Key(KeyCommand::Read);
    let increment = Command::String(StringCommand::Increment(1));
    let update = vec![Command::Key(KeyCommand::Delete), increment, Command::Key(KeyCommand::Persist)];
    [vec![read.clone()], update, vec![read]]
}

impl TypedClient {
    /// A client that has a key to itself.
    pub fn sequential(slot: usize) -> TypedClient {
        TypedClient { slots: vec![slot], is_sequential: true, ..TypedClient::default() }
    }

    /// A client that shares these keys.
    pub fn concurrent(slots: Vec<usize>) -> TypedClient {
        TypedClient { slots, ..TypedClient::default() }
    }

    /// Sends all requests to one key until a time, if the client shares that key.
    pub fn stay_on(&mut self, slot: usize, until: u64) {
        self.pinned = self.slots.iter().position(|known| *known == slot).map(|index| (index, until));
    }

    /// Keeps the parts of a result that later commands refer to.
    pub fn remember(&mut self, slot: usize, replies: &[Reply]) {
        for reply in replies {
            match reply {
                Reply::Observed(revision) => drop(self.watched.insert(slot, *revision)),
                Reply::Value(entry) => {
                    self.watched.insert(slot, entry.as_ref().map(|entry| entry.revision));
                    self.kinds.insert(slot, entry.as_ref().map(|entry| entry.value.kind()));
                }
                Reply::Items(items) if !items.is_empty() => self.item = items[items.len() / 2].clone(),
                _ => {}
            }
        }
    }
}

impl Client {
    /// Draws the think time before the next request on a typed key.
    pub fn typed_think_us(&mut self) -> u64 {
        let may_pause = self.typed.as_ref().is_some_and(|typed| typed.is_sequential);
        if may_pause && self.rng.chance(PAUSES) { self.rng.wait(PAUSE_US) } else { self.think_us() }
    }

    /// Chooses the request that will have this number. Returns `None` if the client is stopping, or if it has
    /// a blind write in its script. `is_known` tells whether the oracle knows the value of a sequential key.
    pub fn next_typed_intent(
        &mut self,
        number: usize,
        now: u64,
        profile: &Profile,
        is_known: impl Fn(usize) -> bool,
    ) -> Option<TypedIntent> {
        let dcs = profile.dcs;
        let single = if dcs > 1 { Level::LocalOne } else { Level::Count(1) };
        let read_level = if self.rng.chance(SINGLE_REPLICA) { Some(single) } else { self.level(dcs) };
        let write_level = if self.rng.below(4) == 0 { self.level(dcs) } else { read_level };
        if !self.script.is_empty() {
            return None;
        }
        let typed = self.typed.as_mut()?;
        let rng = &mut self.rng;
        if !typed.script.is_empty() || self.stopping {
            return typed.script.pop_front();
        }
        let index = match (rng.below(100), self.hot) {
            (0..2, _) => rng.index(typed.slots.len()),
            (2..35, Some(hot)) => hot,
            _ => usize::try_from(now / FOCUS_US).unwrap_or(0),
        } % typed.slots.len();
        let index = typed.pinned.filter(|(_, until)| now < *until).map_or(index, |(index, _)| index);
        let slot = typed.slots[index];
        let is_sequential = typed.is_sequential;
        let timeout_us = rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1) * MS;
        let used_for = use_of(index, is_sequential, profile);
        if !is_sequential && rng.below(100) < 5 {
            let is_delete = rng.below(4) < if used_for == Use::Usually(Kind::String) { 1 } else { 3 };
            self.script.push_back(Intent {
                slot,
                kind: if is_delete {
                    OpKind::Delete(ContextKind::Blind)
                } else {
                    OpKind::Put(ContextKind::Blind)
                },
                level: write_level,
                timeout_us,
                must_succeed: false,
                single_attempt: rng.below(2) == 0,
                drop_first_ack: false,
            });
            return None;
        }
        let mut draw = Draw { rng, client: typed, number, values: 0, now_ms: true_wall_ms(now) };
        let needs_reset = is_sequential && !is_known(slot);
        let commands = if needs_reset { vec![draw.set(true)] } else { draw.request_for(slot, used_for) };
        let mut intent = TypedIntent { is_sequential, ..TypedIntent::new(slot, commands, timeout_us) };
        if !is_sequential {
            intent.read_level = read_level;
            intent.write_level = write_level;
            intent.is_get = intent.commands == [Command::Key(KeyCommand::Read)] && rng.below(4) == 0;
        }
        intent.delay_us = if rng.chance(DELAYED_ATTEMPTS) { rng.wait(DELAY_US) } else { 0 };
        Some(intent)
    }
}

/// The use of a client's key with this index.
fn use_of(index: usize, is_sequential: bool, profile: &Profile) -> Use {
    if profile.has_lone_sets {
        Use::LoneSets
    } else if profile.has_sketches {
        Use::Sketches
    } else if is_sequential {
        Use::Anything
    } else {
        USES[index % USES.len()]
    }
}

/// Draws the commands of one request.
struct Draw<'a> {
    rng: &'a mut SimRng,
    client: &'a TypedClient,
    number: usize,
    /// The number of values so far.
    values: usize,
    now_ms: u64,
}

impl Draw<'_> {
    fn request_for(&mut self, slot: usize, used_for: Use) -> Vec<Command> {
        let kind = match (used_for, self.rng.below(40)) {
            (Use::Usually(kind), _) => kind,
            (Use::Anything, choice) => {
                let seen = if choice >= 5 { self.client.kinds.get(&slot).copied().flatten() } else { None };
                seen.unwrap_or(KINDS[self.rng.index(KINDS.len())])
            }
            (Use::LoneSets, _) => return vec![self.set_or_rival()],
            (Use::Strings | Use::Sketches, 0) => Kind::String,
            (Use::Sketches, _) => return vec![self.sketch_command()],
            (Use::Strings, 1..22) => return vec![self.set(true)],
            (Use::Strings, 22..27) => return vec![self.set(false)],
            (Use::Strings, 27..31) => return vec![Command::Key(KeyCommand::Delete)],
            (Use::Strings, _) => return vec![Command::Key(KeyCommand::Read)],
        };
        self.request(slot, kind)
    }

    /// Increments are rare, since a key's `Set`s join batches from then on, until tombstone GC erases it.
    fn set_or_rival(&mut self) -> Command {
        match self.rng.below(300) {
            0 => Command::String(StringCommand::Increment(self.amount())),
            1..150 => self.set(true),
            150..175 => self.set(false),
            175..190 => Command::String(StringCommand::Append(self.text())),
            190..210 => Command::String(StringCommand::GetAndDelete),
            210..235 => Command::Key(KeyCommand::Delete),
            _ => Command::Key(KeyCommand::Read),
        }
    }

    fn sketch_command(&mut self) -> Command {
        let presence = Presence::Any;
        match self.rng.below(40) {
            0 => Command::Key(KeyCommand::Delete),
            1 | 2 => {
                let value = self.sketch();
                let expiry = Some(Expiry::KeyspaceDefault);
                Command::String(StringCommand::Set { value, expiry, presence, returns_old: false })
            }
            3 | 4 => {
                let expiry = self.deadline();
                Command::Key(KeyCommand::Expire { expiry, presence, comparison: Comparison::Any })
            }
            5..9 => Command::String(StringCommand::MergeSketch(self.sketch())),
            9..13 => Command::String(StringCommand::AddToSketch(self.names())),
            13..32 => Command::String(StringCommand::AddToSketch(vec![self.text()])),
            _ => Command::Key(KeyCommand::Read),
        }
    }

    /// A sketch with enough new elements that no other value equals it.
    fn sketch(&mut self) -> Bytes {
        let mut sketch = Sketch::default();
        for _ in 0..4 {
            sketch.insert(&self.text());
        }
        sketch.encode()
    }

    fn request(&mut self, slot: usize, kind: Kind) -> Vec<Command> {
        let watched = if self.client.is_sequential { None } else { self.client.watched.get(&slot) };
        let (mut commands, more) = match (self.rng.below(100), watched) {
            (0..18, _) => return vec![Command::Key(KeyCommand::Read)],
            (18..21, _) => return vec![Command::Key(KeyCommand::Observe)],
            (21..25, _) if kind == Kind::String => return vec![self.set(true)],
            (25..33, Some(revision)) => (vec![Command::Key(KeyCommand::Require(*revision))], 2),
            (33..45, _) => (vec![Command::Key(KeyCommand::Read)], 1),
            (45..51, _) => (vec![all_or_nothing(self.rng)], self.rng.between(2, 3)),
            (51..65, _) => (Vec::new(), self.rng.between(2, 4)),
            _ => (Vec::new(), 1),
        };
        commands.extend((0..more).map(|_| self.command(kind)));
        if self.rng.below(5) == 0 {
            commands.push(Command::Key(KeyCommand::Read));
        }
        commands
    }

    fn command(&mut self, kind: Kind) -> Command {
        match (self.rng.below(100), kind) {
            (0..4, _) => Command::Key(KeyCommand::Delete),
            (4..15, _) => {
                let presence = if self.rng.below(4) == 0 { Presence::Absent } else { Presence::Any };
                Command::Key(KeyCommand::Expire {
                    expiry: self.deadline(),
                    presence,
                    comparison: Comparison::Any,
                })
            }
            (15..18, _) => Command::Key(KeyCommand::Persist),
            (18..20, _) => Command::Key(KeyCommand::ExpiryTime),
            (20, _) | (21..32, Kind::String) => self.set(false),
            (_, Kind::String) => Command::String(self.string()),
            (_, Kind::Map) => Command::Map(self.map()),
            (_, Kind::Set) => Command::Set(self.members()),
            (_, Kind::SortedSet) => Command::SortedSet(self.scores()),
            (_, Kind::List) => Command::List(self.list()),
            (_, Kind::Stream) => unreachable!("available keyspaces have no streams"),
        }
    }

    /// A sequential client sets only absolute times, since its oracle does not know when a command ran.
    fn deadline(&mut self) -> Expiry {
        let ms = if self.rng.below(3) == 0 { self.rng.between(1, 60) } else { self.rng.between(60, 900) };
        match self.client.is_sequential || self.rng.below(4) == 0 {
            true => Expiry::AtMs(self.now_ms + ms),
            false => Expiry::AfterMs(ms),
        }
    }

    /// A number that no other value equals.
    fn unique(&mut self) -> u64 {
        self.values += 1;
        ((self.number as u64 + 1) * 100 + self.values as u64) * 1000
    }

    fn text(&mut self) -> Bytes {
        format!("v{}", self.unique() / 1000).into()
    }

    fn value(&mut self) -> Bytes {
        if self.rng.below(6) == 0 { self.text() } else { self.unique().to_string().into() }
    }

    fn amount(&mut self) -> i64 {
        let amount = self.rng.between(1, AMOUNT_MAX).cast_signed();
        if self.rng.below(8) == 0 { -amount } else { amount }
    }

    fn name(&mut self) -> Bytes {
        format!("n{}", self.rng.below(NAMES)).into()
    }

    fn names(&mut self) -> Vec<Bytes> {
        (0..self.rng.between(1, 3)).map(|_| self.name()).collect()
    }

    fn end(&mut self) -> End {
        if self.rng.below(2) == 0 { End::Front } else { End::Back }
    }

    fn set(&mut self, is_unconditional: bool) -> Command {
        let expiry = match self.rng.below(5) {
            0 if !is_unconditional => None,
            0..2 => Some(Expiry::KeyspaceDefault),
            2 => Some(Expiry::Never),
            _ => Some(self.deadline()),
        };
        let presence =
            if !is_unconditional && self.rng.below(4) == 0 { Presence::Absent } else { Presence::Any };
        Command::String(StringCommand::Set { value: self.value(), expiry, presence, returns_old: false })
    }

    fn string(&mut self) -> StringCommand {
        match self.rng.below(60) {
            0 => StringCommand::Append(self.text()),
            1 => StringCommand::IncrementDecimal(format!("{}.5", self.amount()).into()),
            2 | 3 => StringCommand::GetAndDelete,
            4..8 => StringCommand::Get,
            _ => StringCommand::Increment(self.amount()),
        }
    }

    fn map(&mut self) -> MapCommand {
        match self.rng.below(20) {
            0..5 => MapCommand::Set(self.names().into_iter().map(|field| (field, self.value())).collect()),
            5 => MapCommand::SetIfAbsent { field: self.name(), value: self.value() },
            6..10 => MapCommand::Remove(self.names()),
            10 => {
                MapCommand::IncrementDecimal { field: self.name(), by: format!("{}.5", self.amount()).into() }
            }
            11 => MapCommand::All,
            _ => MapCommand::Increment { field: self.name(), by: self.amount() },
        }
    }

    fn members(&mut self) -> SetCommand {
        match self.rng.below(10) {
            0..4 => SetCommand::Add(self.names()),
            4 => SetCommand::Add(vec![self.text()]),
            5..9 => SetCommand::Remove(self.names()),
            _ => SetCommand::Members,
        }
    }

    fn scores(&mut self) -> SortedSetCommand {
        let score = |number: f64| Score::new(number).expect("a number");
        let presence = Presence::Any;
        let comparison = Comparison::Any;
        match self.rng.below(10) {
            0..3 => {
                let members = vec![(self.name(), score(self.unique() as f64))];
                SortedSetCommand::Add { members, presence, comparison, counts_changed: false }
            }
            3 | 4 => SortedSetCommand::Remove(self.names()),
            5 => SortedSetCommand::Pop { from: self.end(), count: 1 },
            _ => {
                let member = self.name();
                let by = score(self.amount() as f64 / 4.0);
                SortedSetCommand::Increment { member, by, presence, comparison }
            }
        }
    }

    fn list(&mut self) -> ListCommand {
        let known = self.client.item.clone();
        match self.rng.below(20) {
            0..7 => {
                let items = (0..self.rng.between(1, 2)).map(|_| self.text()).collect();
                ListCommand::Push { end: self.end(), items, needs_key: false }
            }
            7..11 => ListCommand::Pop { from: self.end(), count: self.rng.between(1, 2) },
            11 | 12 => ListCommand::Insert { pivot: known, side: self.end(), item: self.text() },
            13 | 14 => ListCommand::Set { index: self.rng.below(3).cast_signed() - 1, item: self.text() },
            15 => ListCommand::Remove { item: known, count: 0 },
            16 => ListCommand::Trim(1, 5),
            _ => ListCommand::Range(0, -1),
        }
    }
}
