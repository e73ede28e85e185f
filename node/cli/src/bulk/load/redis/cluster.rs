//! Finds the primaries of a Redis Cluster, and the slots that each one serves.
//!
//! Not the cluster client of the `redis` crate, which follows redirections. A key that moves between two
//! primaries can be missed by the scans of both, so a move must end the copy.

use super::connection::{ReadError, RedisServer, printable, slots_moved};
use super::link::RedisLink;
use crate::failure::{Failure, FailureKind};
use redis::{FromRedisValue, Value, cmd};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

pub(super) const SLOTS: usize = 16_384;
/// In a line of `CLUSTER NODES`, the slots follow this many other fields.
const FIELDS_BEFORE_SLOTS: usize = 8;

/// What a node says about itself in `CLUSTER NODES`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SlotAssignment {
    id: String,
    pub slots: Vec<RangeInclusive<u16>>,
    /// Whether it is importing or migrating a slot.
    pub is_moving: bool,
}

impl SlotAssignment {
    pub fn read(link: &mut RedisLink) -> Result<SlotAssignment, Failure> {
        let nodes: String = ask(link, "NODES")?;
        SlotAssignment::parse(&nodes).ok_or_else(|| unexpected("NODES"))
    }

    pub fn has(&self, slot: u16) -> bool {
        self.slots.iter().any(|range| range.contains(&slot))
    }

    fn parse(nodes: &str) -> Option<SlotAssignment> {
        let is_own = |line: &&str| line.split(' ').nth(2).is_some_and(|flags| flags.contains("myself"));
        let line = nodes.lines().find(is_own)?;
        let id = line.split(' ').next()?.to_owned();
        let mut assignment = SlotAssignment { id, slots: Vec::new(), is_moving: false };
        for field in line.split_whitespace().skip(FIELDS_BEFORE_SLOTS) {
            if field.starts_with('[') {
                assignment.is_moving = true;
            } else {
                let (first, last) = field.split_once('-').unwrap_or((field, field));
                assignment.slots.push(first.parse().ok()?..=last.parse().ok()?);
            }
        }
        Some(assignment)
    }
}

/// The primaries that serve slots, according to one node. That node keeps the address that the user gave.
pub(super) fn primaries(seed: &mut RedisLink) -> Result<Vec<RedisServer>, Failure> {
    let own_id = SlotAssignment::read(seed)?.id;
    let mut primaries = BTreeMap::new();
    for range in ask::<Vec<Vec<Value>>>(seed, "SLOTS")? {
        let Endpoint { id, host, port } = Endpoint::of(range).ok_or_else(|| unexpected("SLOTS"))?;
        let mut server = seed.server.clone();
        if id != own_id {
            server.url.host = host.unwrap_or(server.url.host);
            server.url.port = port;
        }
        primaries.insert(id, server);
    }
    Ok(primaries.into_values().collect())
}

/// For each slot, the index of its primary. Fails unless each has exactly one, and none is moving.
pub(super) fn owners<'a>(primaries: impl Iterator<Item = &'a SlotAssignment>) -> Result<Vec<usize>, Failure> {
    let mut owners = vec![None; SLOTS];
    for (index, assignment) in primaries.enumerate() {
        if assignment.is_moving {
            return Err(slots_moved());
        }
        for slot in assignment.slots.iter().cloned().flatten() {
            let owner = owners.get_mut(usize::from(slot)).ok_or_else(|| unexpected("NODES"))?;
            if owner.replace(index).is_some() {
                return Err(slots_moved());
            }
        }
    }
    let orphans = owners.iter().filter(|owner| owner.is_none()).count();
    owners.into_iter().collect::<Option<_>>().ok_or_else(|| {
        let line =
            format!("{orphans} slots of the Redis Cluster have no primary; see `redis-cli --cluster check`");
        Failure::new(FailureKind::Unavailable, line)
    })
}

/// The primary of a range in `CLUSTER SLOTS`.
struct Endpoint {
    id: String,
    /// `None` stands for the host that was asked.
    host: Option<String>,
    port: u16,
}

impl Endpoint {
    fn of(range: Vec<Value>) -> Option<Endpoint> {
        let mut fields = range.into_iter().nth(2)?.into_sequence().ok()?.into_iter();
        let host = Option::<String>::from_redis_value(fields.next()?).ok()?;
        let host = host.filter(|host| !host.is_empty()).map(|host| match host.contains(':') {
            true => format!("[{}]", printable(&host)),
            false => printable(&host),
        });
        let port = u16::from_redis_value(fields.next()?).ok()?;
        Some(Endpoint { id: String::from_redis_value(fields.next()?).ok()?, host, port })
    }
}

fn ask<T: FromRedisValue>(link: &mut RedisLink, subcommand: &str) -> Result<T, Failure> {
    link.call(cmd("CLUSTER").arg(subcommand).take()).map_err(|error| match error {
        ReadError::Refused(reason) => Failure::new(FailureKind::NotAllowed, reason)
            .at("the source has only a share of a Redis Cluster's keys, and does not name the other primaries")
            .and("the user needs +cluster|nodes and +cluster|slots"),
        other => other.into(),
    })
}

fn unexpected(subcommand: &str) -> Failure {
    Failure::usage(format!("the source sent an unexpected reply to CLUSTER {subcommand}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assignment(slots: &str) -> SlotAssignment {
        let other = "b2 10.0.0.2:6379@16379 master - 0 1 2 connected 7";
        SlotAssignment::parse(&format!(
            "{other}\na1 :6379@16379,cache myself,master - 0 0 1 connected {slots}\n"
        ))
        .unwrap()
    }

    #[test]
    fn every_slot_needs_one_primary_and_must_not_move() {
        let first = assignment("0-99 101");
        let owners_with = |slots| owners([&first, &assignment(slots)].into_iter());
        let found = owners_with("100 102-16383").unwrap();
        assert_eq!(found[99..103], [0, 1, 0, 1]);
        for (slots, kind) in [
            ("102-16383", FailureKind::Unavailable),
            ("", FailureKind::Unavailable),
            ("100-16383", FailureKind::Conflict),
            ("100 102-16383 [101-<-a1]", FailureKind::Conflict),
            ("100 102-16384", FailureKind::Usage),
        ] {
            assert_eq!(owners_with(slots).unwrap_err().kind, kind, "{slots}");
        }
    }
}
