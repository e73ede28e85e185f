//! The commands and the notation for the typed key of a scenario: the key `key-0` in the available keyspace
//! `typed`, on whose states the simulator checks its invariants.
//!
//! The state `{Set x@w1:t1, counter 3-1@w2, deadline@w1:t2; seen w1:t2 w2:t3}` holds a member that writer
//! `w1` added at the timestamp `t1`, a share of `w2` that has added 3 of which 1 was reset, and a deadline.
//! Writers and timestamps are numbered in order of appearance.

use super::client::RequestOptions;
use super::names::{Names, content, ordinal, text};
use super::{Scenario, ms};
use crate::kernel::true_wall_ms;
use anser_model::state::register::Request;
use anser_model::state::{CellBody, CellInfo};
use anser_model::types::operation::{
    Command, Comparison, End, Expiry, KeyCommand, Kind, ListCommand, MapCommand, Presence, Reply, SetCommand,
    StringCommand,
};
use anser_model::{Hlc, KeyState, RequestId};
use anser_proto::client::ClientRequest;
use anser_proto::consensus::register::ExecuteRequest;
use bytes::Bytes;

/// The units in which a share of a counter or a field stores 1.
const UNITS: i128 = 10_i128.pow(17);

fn parse(words: &[&str]) -> Result<Command, String> {
    let bytes = |word: &&str| Bytes::copy_from_slice(word.as_bytes());
    let number = |word: &&str| word.parse::<i64>().map_err(|_| format!("invalid number {word}"));
    let expire = |time, presence| {
        let expiry = Expiry::AfterMs(ms(time)?);
        let comparison = Comparison::Any;
        Ok::<_, String>(Command::Key(KeyCommand::Expire { expiry, presence, comparison }))
    };
    let expiry = Some(Expiry::Never);
    let presence = Presence::Any;
    Ok(match words {
        ["read"] => Command::Key(KeyCommand::Read),
        ["del"] => Command::Key(KeyCommand::Delete),
        ["persist"] => Command::Key(KeyCommand::Persist),
        ["expire", time] => expire(time, Presence::Any)?,
        ["expire", time, "nx"] => expire(time, Presence::Absent)?,
        ["set", string] => {
            Command::String(StringCommand::Set { value: bytes(string), expiry, presence, returns_old: false })
        }
        ["set", string, "nx"] => {
            let presence = Presence::Absent;
            Command::String(StringCommand::Set { value: bytes(string), expiry, presence, returns_old: false })
        }
        ["incr", by] => Command::String(StringCommand::Increment(number(by)?)),
        ["hset", field, string] => Command::Map(MapCommand::Set(vec![(bytes(field), bytes(string))])),
        ["sadd", members @ ..] => Command::Set(SetCommand::Add(members.iter().map(bytes).collect())),
        ["srem", members @ ..] => Command::Set(SetCommand::Remove(members.iter().map(bytes).collect())),
        ["rpush", items @ ..] => {
            let items = items.iter().map(bytes).collect();
            Command::List(ListCommand::Push { end: End::Back, items, needs_key: false })
        }
        ["lpop"] => Command::List(ListCommand::Pop { from: End::Front, count: 1 }),
        _ => return Err(format!("unknown typed command {}", words.join(" "))),
    })
}

/// Formats a request, without the command by which the oracle recognizes it.
pub(super) fn format_request(commands: &[Command]) -> String {
    let shown =
        commands.iter().filter(|command| !matches!(command, Command::String(StringCommand::GetBit(_))));
    if commands.is_empty() {
        "(probe)".into()
    } else {
        shown.map(format_command).collect::<Vec<_>>().join(", ")
    }
}

/// Formats a command as a scenario writes it, without times.
fn format_command(command: &Command) -> String {
    let word = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let words = |items: &[Bytes]| items.iter().map(word).collect::<Vec<_>>().join(" ");
    match command {
        Command::Key(KeyCommand::Read) => "read".into(),
        Command::Key(KeyCommand::Kind) => "type".into(),
        Command::Key(KeyCommand::Delete) => "del".into(),
        Command::Key(KeyCommand::Persist) => "persist".into(),
        Command::Key(KeyCommand::Expire { .. }) => "expire".into(),
        Command::String(StringCommand::Set { value, presence: Presence::Absent, .. }) => {
            format!("set {} nx", word(value))
        }
        Command::String(StringCommand::Set { value, .. }) => format!("set {}", word(value)),
        Command::String(StringCommand::Increment(by)) => format!("incr {by}"),
        Command::Map(MapCommand::Set(pairs)) => format!("hset {} {}", word(&pairs[0].0), word(&pairs[0].1)),
        Command::Set(SetCommand::Add(members)) => format!("sadd {}", words(members)),
        Command::Set(SetCommand::Remove(members)) => format!("srem {}", words(members)),
        Command::List(ListCommand::Push { items, .. }) => format!("rpush {}", words(items)),
        Command::List(ListCommand::Pop { .. }) => "lpop".into(),
        other => format!("{other:?}"),
    }
}

/// Formats the replies to a request, except the one to the oracle's command.
pub(super) fn format_replies(replies: &[Reply]) -> String {
    let format = |reply: &Reply| match reply {
        Reply::Value(None) => "not found".into(),
        Reply::Value(Some(entry)) => {
            let ttl = if entry.expires_at_ms.is_some() { " with TTL" } else { "" };
            format!("{}{ttl}", String::from_utf8_lossy(&entry.value.render()))
        }
        Reply::Integer(number) => number.to_string(),
        Reply::Items(items) => items.iter().map(|item| text(item)).collect::<Vec<_>>().join(" "),
        other => format!("{other:?}"),
    };
    let shown = if replies.len() > 1 { replies.len() - 1 } else { replies.len() };
    replies[..shown].iter().map(format).collect::<Vec<String>>().join("; ")
}

impl Scenario {
    /// Sends one request from client `c`. Commas separate its commands.
    pub(super) fn update(
        &mut self,
        c: usize,
        words: &[&str],
        options: &RequestOptions,
    ) -> Result<(), String> {
        let line = words.join(" ");
        let commands = line.split(',').map(|command| parse(&command.split_whitespace().collect::<Vec<_>>()));
        let commands = commands.collect::<Result<Vec<_>, _>>()?;
        let slot = self.special_slot()?;
        let number = self.world.cluster.oracle.types.begin(slot, commands);
        let client = &mut self.clients[c];
        client.seq += 1;
        client.writes += 1;
        client.clock = client.clock.tick(true_wall_ms(self.world.cluster.now()));
        let rid = RequestId { writer: c as u128 + 1, seq: client.seq };
        let issued = client.clock;
        self.names.register(rid, format!("c{}.{}", c + 1, client.writes));
        let known = &self.world.cluster.oracle.slots[slot];
        let commands = &self.world.cluster.oracle.types.requests[number].commands;
        let request = ClientRequest::Execute(Box::new(ExecuteRequest {
            keyspace: known.keyspace_name.clone(),
            key: known.key.clone(),
            request: Request { rid, issued, retry: false, commands: commands.clone(), extension: None },
            read_level: options.level,
            write_level: options.level,
        }));
        self.ask(c, options.at.unwrap_or_else(|| self.names.nodes()[0]), request, options.timeout_ms);
        Ok(())
    }
}

impl Names {
    fn writer(&mut self, writer: u64) -> String {
        format!("w{}", ordinal(&mut self.writers, writer))
    }

    fn stamp(&mut self, stamp: Hlc) -> String {
        format!("t{}", ordinal(&mut self.stamps, stamp))
    }

    /// Formats the context of a state's cells.
    pub(super) fn cells_context(&mut self, state: &KeyState) -> String {
        let format =
            |(writer, stamp): &(u64, Hlc)| format!("{}:{}", self.writer(*writer), self.stamp(*stamp));
        let mut seen: Vec<String> = state.seen().iter().map(format).collect();
        seen.sort();
        seen.join(" ")
    }

    fn cell(&mut self, CellInfo { kind, name, writer, stamp, body }: CellInfo<'_>) -> String {
        let writer = self.writer(writer);
        let name = String::from_utf8_lossy(name);
        match (body, kind) {
            (CellBody::Entry(item), Some(Kind::List)) => {
                format!("List {}@{writer}:{}", text(item), self.stamp(stamp))
            }
            (CellBody::Entry([]), Some(kind)) => format!("{kind:?} {name}@{writer}:{}", self.stamp(stamp)),
            (CellBody::Entry(content), _) => {
                format!("{name}={}@{writer}:{}", text(content), self.stamp(stamp))
            }
            (CellBody::Share { added, reset, .. }, _) => {
                let name = if name.is_empty() { "counter" } else { &name };
                format!("{name} {}-{}@{writer}", added.1 / UNITS, reset.1 / UNITS)
            }
            (CellBody::Deadline { at_ms: Some(_), .. }, _) => {
                format!("deadline@{writer}:{}", self.stamp(stamp))
            }
            (CellBody::Deadline { at_ms: None, .. }, _) => {
                format!("no deadline@{writer}:{}", self.stamp(stamp))
            }
        }
    }

    /// Formats a state that has cells.
    pub(super) fn typed_state(&mut self, state: &KeyState) -> String {
        let mut cells: Vec<String> = state.live().iter().map(|(_, version)| content(version)).collect();
        cells.extend(state.cells().map(|cell| self.cell(cell)));
        let mut parts = vec![cells.join(", "), format!("seen {}", self.cells_context(state))];
        parts.extend(state.watermark().map(|watermark| format!("swept to {}", self.stamp(watermark.issued))));
        parts.retain(|part| !part.is_empty());
        format!("{{{}}}", parts.join("; "))
    }
}
