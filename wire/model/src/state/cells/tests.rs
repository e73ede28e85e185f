//! A replica of one key, and a notation for commands, which the tests of the merged types share.

mod concurrent;
mod encoding;
mod future_stamps;
mod random;
mod sequential;
mod sketches;
mod stories;
mod strings;
mod stubs;
mod tombstone_gc;

use crate::state::{ExecutingReplica, Supersedes, Updated, VersionBody, Write};
use crate::token::BadToken;
use crate::types::operation::{
    Command, Comparison, End, Expiry, KeyCommand, ListCommand, MapCommand, Presence, Reply, Score,
    SetCommand, SortedSetCommand, StringCommand,
};
use crate::{DotAuthor, Hlc, InstanceId, Key, KeyState, KeyspaceId, NodeId, RequestId, Token};
use bytes::Bytes;

const MAC_KEY: [u8; 32] = [7; 32];

#[derive(Clone, Debug)]
struct Replica {
    state: KeyState,
    executor: ExecutingReplica,
}

/// Replicas with the writer IDs 1 to `N`.
fn replicas<const N: usize>() -> [Replica; N] {
    core::array::from_fn(|index| Replica {
        state: KeyState::default(),
        executor: ExecutingReplica {
            writer: index as u64 + 1,
            author: DotAuthor { node: NodeId([index as u8 + 1; 16]), life: InstanceId(100) },
            counter: 0,
            now_ms: 0,
            clock: Hlc(0),
            floor: Hlc(0),
            default_ttl_ms: None,
            value_bytes_max: 1 << 20,
        },
    })
}

/// Replicas that have all received a request which the first one ran at `now_ms`.
fn replicas_after<const N: usize>(now_ms: u64, script: &str) -> [Replica; N] {
    let mut all = replicas();
    let (first, others) = all.split_first_mut().unwrap();
    first.run(now_ms, script);
    for other in others {
        other.merge(&first.state);
    }
    all
}

impl Replica {
    fn update(&mut self, now_ms: u64, requests: &[Vec<Command>]) -> Updated {
        let before = self.state.clone();
        let updated = self
            .state
            .update(&ExecutingReplica { now_ms, ..self.executor }, requests.iter().map(Vec::as_slice));
        self.executor.counter = updated.counter;
        assert_eq!(updated.is_changed(), self.state != before);
        assert!(updated.batch.is_none_or(|batch| self.state.covers(batch) && !before.covers(batch)));
        self.store();
        updated
    }

    /// Runs one request, whose commands are separated by semicolons, and returns its last reply.
    fn run(&mut self, now_ms: u64, script: &str) -> Reply {
        let request = script.split(';').map(command).collect();
        self.update(now_ms, &[request]).replies.concat().pop().unwrap()
    }

    /// Mints a put, or a delete, of the released API.
    fn put(&mut self, issued: Hlc, value: Option<&str>, expires: Option<u64>, seen: Supersedes) {
        self.executor.counter += 1;
        let ExecutingReplica { author, counter, .. } = self.executor;
        let rid = RequestId {
            writer: u128::from_le_bytes(author.node.0) ^ u128::from(author.life.0),
            seq: counter,
        };
        let body = value.map_or(VersionBody::Tombstone, |value| VersionBody::Value(bytes(value)));
        self.state.mint(author, counter, &Write { rid, issued, expires, body, seen, retry: false }).unwrap();
        self.store();
    }

    fn merge(&mut self, other: &KeyState) {
        let before = self.state.clone();
        assert_eq!(self.state.merge(other).changed, self.state != before);
        self.store();
    }

    fn purge(&mut self, now_ms: u64) -> bool {
        let updated = self.state.purge(&ExecutingReplica { now_ms, ..self.executor });
        self.store();
        updated.is_changed()
    }

    fn restart(&mut self) {
        self.executor.author.life = self.executor.author.life.next();
        self.executor.counter = 0;
    }

    /// Checks that the state survives its encoding.
    fn store(&self) {
        assert_eq!(KeyState::decode_shared(&self.state.encode()).as_ref(), Ok(&self.state));
    }

    /// The values of a plain get, separated by bars.
    fn get(&self, now_ms: u64) -> String {
        let values = self.state.shown(now_ms).into_iter().map(|shown| String::from_utf8(shown.value.into()));
        values.map(Result::unwrap).collect::<Vec<_>>().join(" | ")
    }

    fn read(&self, now_ms: u64, line: &str) -> Reply {
        self.state.read(&[command(line)], now_ms, 0).remove(0)
    }

    /// The context of a plain get, after its round trip through a client.
    fn context(&self, now_ms: u64) -> Result<Supersedes, BadToken> {
        let text = Token::of_read(&self.state, now_ms).seal(&MAC_KEY, KeyspaceId(1), &key());
        Token::open(&text, &[MAC_KEY], KeyspaceId(1), &key()).map(Token::into_supersedes)
    }
}

/// Merges in both directions.
fn heal(a: &mut Replica, b: &mut Replica) {
    let before = a.state.clone();
    a.merge(&b.state);
    b.merge(&before);
    assert_eq!(a.state, b.state);
}

fn key() -> Key {
    Key::new("k").unwrap()
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn items(text: &str) -> Reply {
    Reply::Items(text.split_whitespace().map(bytes).collect())
}

/// Parses a command in Redis' notation, without the key. Times are Unix times in milliseconds.
fn command(line: &str) -> Command {
    let words: Vec<&str> = line.split_whitespace().collect();
    let all = |words: &[&str]| words.iter().copied().map(bytes).collect::<Vec<_>>();
    let score = |text: &str| Score::new(text.parse().unwrap()).unwrap();
    let presence = Presence::Any;
    let comparison = Comparison::Any;
    let set = |value, expiry| {
        Command::String(StringCommand::Set { value: bytes(value), expiry, presence, returns_old: false })
    };
    let expire = |at: &str, presence| {
        Command::Key(KeyCommand::Expire { expiry: Expiry::AtMs(at.parse().unwrap()), presence, comparison })
    };
    let push = |end, items| Command::List(ListCommand::Push { end, items: all(items), needs_key: false });
    match words[..] {
        ["DEL"] => Command::Key(KeyCommand::Delete),
        ["EXPIREAT", at] => expire(at, presence),
        ["EXPIREAT", at, "NX"] => expire(at, Presence::Absent),
        ["EXPIRETIME"] => Command::Key(KeyCommand::ExpiryTime),
        ["PEXPIRE", ms] => Command::Key(KeyCommand::Expire {
            expiry: Expiry::AfterMs(ms.parse().unwrap()),
            presence,
            comparison,
        }),
        ["PERSIST"] => Command::Key(KeyCommand::Persist),
        ["WATCH"] => Command::Key(KeyCommand::Observe),
        ["GET"] => Command::String(StringCommand::Get),
        ["SET", value] => set(value, Some(Expiry::KeyspaceDefault)),
        ["SET", value, "KEEPTTL"] => set(value, None),
        ["SET", value, at] => set(value, Some(Expiry::AtMs(at.parse().unwrap()))),
        ["GETDEL"] => Command::String(StringCommand::GetAndDelete),
        ["GETEX", at] => Command::String(StringCommand::GetAndExpire(Expiry::AtMs(at.parse().unwrap()))),
        ["APPEND", value] => Command::String(StringCommand::Append(bytes(value))),
        ["INCRBY", by] => Command::String(StringCommand::Increment(by.parse().unwrap())),
        ["INCRBYFLOAT", by] => Command::String(StringCommand::IncrementDecimal(bytes(by))),
        ["HSET", field, value] => Command::Map(MapCommand::Set(vec![(bytes(field), bytes(value))])),
        ["HDEL", ref fields @ ..] => Command::Map(MapCommand::Remove(all(fields))),
        ["HINCRBY", field, by] => {
            Command::Map(MapCommand::Increment { field: bytes(field), by: by.parse().unwrap() })
        }
        ["HINCRBYFLOAT", field, by] => {
            Command::Map(MapCommand::IncrementDecimal { field: bytes(field), by: bytes(by) })
        }
        ["PFADD", ref elements @ ..] => Command::String(StringCommand::AddToSketch(all(elements))),
        ["HVALS"] => Command::Map(MapCommand::Values),
        ["SADD", ref members @ ..] => Command::Set(SetCommand::Add(all(members))),
        ["SREM", ref members @ ..] => Command::Set(SetCommand::Remove(all(members))),
        ["SPOP"] => Command::Set(SetCommand::Pop(1)),
        ["SMEMBERS"] => Command::Set(SetCommand::Members),
        ["ZADD", number, member] => {
            let members = vec![(bytes(member), score(number))];
            Command::SortedSet(SortedSetCommand::Add { members, presence, comparison, counts_changed: true })
        }
        ["ZINCRBY", by, member] => {
            let member = bytes(member);
            let by = score(by);
            Command::SortedSet(SortedSetCommand::Increment { member, by, presence, comparison })
        }
        ["ZREM", ref members @ ..] => Command::SortedSet(SortedSetCommand::Remove(all(members))),
        ["ZPOPMIN"] => Command::SortedSet(SortedSetCommand::Pop { from: End::Front, count: 1 }),
        ["LPUSH", ref items @ ..] => push(End::Front, items),
        ["RPUSH", ref items @ ..] => push(End::Back, items),
        ["LINSERT", pivot, item] => {
            Command::List(ListCommand::Insert { pivot: bytes(pivot), side: End::Back, item: bytes(item) })
        }
        ["LSET", item] => Command::List(ListCommand::Set { index: 0, item: bytes(item) }),
        ["LPOP"] => Command::List(ListCommand::Pop { from: End::Front, count: 1 }),
        ["LRANGE"] => Command::List(ListCommand::Range(0, -1)),
        _ => panic!("unknown command {line}"),
    }
}
