//! Seeded random commands, on so few names that they collide often.

use super::{bytes, command};
use crate::id::mix64;
use crate::types::operation::{Collection, Command, Expiry, KeyCommand, Kind, Value};

pub(super) struct Random(pub u64);

impl Random {
    pub fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        (mix64(self.0) % bound as u64) as usize
    }

    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    /// The indices of three replicas, in any order.
    pub fn replicas(&mut self) -> [usize; 3] {
        let first = self.below(3);
        let step = 1 + self.below(2);
        [0, 1, 2].map(|index| (first + index * step) % 3)
    }

    pub fn kind(&mut self) -> Kind {
        self.pick(&super::super::KINDS)
    }

    pub fn text(&mut self) -> &'static str {
        self.pick(&["0", "5", "5", "-12", "1.50", "007", "1e30", "9223372036854775807", "text"])
    }

    /// A time near `now_ms`, and sometimes before it.
    pub fn time(&mut self, now_ms: u64) -> u64 {
        now_ms + self.below(40) as u64 - 3
    }

    /// A command that is usually for `kind`.
    pub fn command(&mut self, kind: Kind, now_ms: u64) -> Command {
        let name = self.pick(&["a", "b", "c"]);
        let other = self.pick(&["a", "b"]);
        let text = self.text();
        let at = self.time(now_ms);
        let by = self.pick(&[1, 1, -1, 0, 7, i64::MAX, -i64::MAX]);
        let decimal = self.pick(&["0.1", "-2.5", "1e20", "-1e20", "1e30"]);
        let score = self.pick(&["1", "0.1", "-0.1", "-0", "1e-9", "9e15", "-9e15", "1e300", "inf"]);
        let kind = if self.below(10) == 0 { self.kind() } else { kind };
        let lines = match (self.below(40), kind) {
            (0, _) => return self.write(at),
            (1, _) => vec!["DEL".into(), format!("SET {text}")],
            (2..7, _) => vec![format!("EXPIREAT {at}"), format!("EXPIREAT {at} NX"), "PERSIST".into()],
            (7..13, Kind::String) => {
                vec![
                    format!("SET {text} {at}"),
                    format!("SET {text} KEEPTTL"),
                    "APPEND 1".into(),
                    "DEL".into(),
                ]
            }
            (_, Kind::Stream) => unreachable!("cells hold no streams"),
            (_, Kind::String) => {
                vec![format!("INCRBY {by}"), "INCRBY 1".into(), format!("INCRBYFLOAT {decimal}")]
            }
            (_, Kind::Map) => vec![
                format!("HSET {name} {text}"),
                format!("HDEL {name} {other}"),
                format!("HINCRBY {name} {by}"),
                format!("HINCRBYFLOAT {name} {decimal}"),
            ],
            (_, Kind::Set) => {
                vec![format!("SADD {name} {other}"), format!("SREM {name} {other}"), "SPOP".into()]
            }
            (_, Kind::SortedSet) => vec![
                format!("ZADD {score} {name}"),
                format!("ZINCRBY {score} {name}"),
                format!("ZINCRBY 0.3 {name}"),
                format!("ZREM {name}"),
                "ZPOPMIN".into(),
            ],
            (_, Kind::List) => vec![
                format!("LPUSH {name}"),
                format!("RPUSH {name} {other}"),
                format!("LINSERT {name} {other}"),
                format!("LSET {name}"),
                "LPOP".into(),
                "LPOP".into(),
            ],
        };
        command(&self.pick(&lines))
    }

    fn write(&mut self, at_ms: u64) -> Command {
        let mut collection = Collection::new(Kind::Map);
        collection.insert(bytes("a"), bytes(self.text()));
        let expiry = self.pick(&[Expiry::Never, Expiry::KeyspaceDefault, Expiry::AtMs(at_ms)]);
        Command::Key(KeyCommand::Write { value: Value::Collection(collection), expiry })
    }

    /// A batch of up to three requests with up to two commands each.
    pub fn batch(&mut self, kind: Kind, now_ms: u64) -> Vec<Vec<Command>> {
        (0..=self.below(3))
            .map(|_| (0..=self.below(2)).map(|_| self.command(kind, now_ms)).collect())
            .collect()
    }
}
