//! The servers that together hold the source's keys: one, or all primaries of a Redis Cluster.
//!
//! Invariant: a copy counts as complete only if every server had the same share of the keys before and after.

use super::cluster::{self, SlotAssignment};
use super::commands::{self, Strings, on_key};
use super::connection::{ReadError, RedisServer, slots_moved};
use super::info::ReplicationStatus;
use super::link::RedisLink;
use super::survey::ServerSurvey;
use crate::failure::{Failure, FailureKind};
use anser_client::Key;
use redis::cmd;
use redis_protocol::redis_keyslot;

/// The random keys with which a login's access is tested. No pattern but `*` is likely to match them all.
const PROBES: usize = 16;

/// A database whose servers have all been reached.
pub(super) struct RedisDatabase {
    pub shards: Vec<RedisShard>,
    /// For each slot of a cluster, the index of its shard. Otherwise empty.
    owners: Vec<usize>,
}

/// One server.
pub(super) struct RedisShard {
    pub link: RedisLink,
    pub survey: ServerSurvey,
    /// Set in a cluster.
    assignment: Option<SlotAssignment>,
}

impl RedisDatabase {
    pub fn open(server: RedisServer) -> Result<RedisDatabase, Failure> {
        let mut seed = RedisLink::open(server)?;
        if !seed.info.is_cluster() {
            return Ok(RedisDatabase { shards: vec![RedisShard::new(seed, None)?], owners: Vec::new() });
        }
        let open = |server: RedisServer| {
            let name = format!("primary {}", server.url);
            RedisShard::of_primary(server).map_err(|failure| failure.at(name))
        };
        let shards: Vec<RedisShard> =
            cluster::primaries(&mut seed)?.into_iter().map(open).collect::<Result<_, _>>()?;
        let owners = cluster::owners(shards.iter().filter_map(|shard| shard.assignment.as_ref()))?;
        Ok(RedisDatabase { shards, owners })
    }

    /// Runs `action` on each server in turn.
    pub fn each(
        &mut self,
        mut action: impl FnMut(&mut RedisShard) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.shards.iter_mut().try_for_each(|shard| {
            action(shard).map_err(|failure| match shard.assignment {
                Some(_) => failure.at(format_args!("primary {}", shard.link.server.url)),
                None => failure,
            })
        })
    }

    /// Fails if slots have moved since the database was opened, or a replica has begun to sync anew.
    pub fn require_unchanged(&mut self) -> Result<(), Failure> {
        self.each(|RedisShard { link, assignment, .. }| match assignment {
            Some(before) if SlotAssignment::read(link)? != *before => Err(slots_moved()),
            Some(_) => Ok(()),
            None => link.refresh_info()?.require_synced(),
        })
    }

    /// Like [`Self::require_unchanged`], but also fails for a replica that may be stale.
    pub fn require_current(&mut self) -> Result<(), Failure> {
        self.require_unchanged()?;
        if self.shards.iter().all(|shard| shard.link.info.replication() == ReplicationStatus::Current) {
            return Ok(());
        }
        let line = "the source is a replica that is not known to follow its primary; load from the primary";
        Err(Failure::new(FailureKind::Unavailable, line))
    }

    /// Fails if the login is restricted to some keys. Its rules are tried, since only administrators may
    /// read them.
    pub fn require_all_keys_visible(&mut self) -> Result<(), Failure> {
        self.each(|RedisShard { link, assignment, .. }| {
            let is_served =
                |name: &[u8; 16]| assignment.as_ref().is_none_or(|it| it.has(redis_keyslot(name)));
            let names = std::iter::repeat_with(|| fastrand::u128(..).to_le_bytes());
            let names: Vec<_> = names.filter(is_served).take(PROBES).collect();
            let replies = link.pipeline::<String>(names.iter().map(|name| cmd("TYPE").arg(name).take()))?;
            replies.into_iter().try_for_each(|reply| reply.map(drop).map_err(hidden_keys))
        })
    }

    /// Whether no server has a key. Not `DBSIZE`, which some servers lack, and others answer with a scan.
    pub fn is_empty(&mut self) -> Result<bool, Failure> {
        let mut is_empty = true;
        self.each(|shard| {
            let mut next = Some(0);
            while is_empty && let Some(cursor) = next {
                let (following, keys): (u64, Strings) = shard.link.call(commands::scan(cursor))?;
                is_empty = keys.is_empty();
                next = (following != 0).then_some(following);
            }
            Ok(())
        })?;
        Ok(is_empty)
    }

    /// The keys that the source does not have. Unless certainty is needed, they include those that it hides.
    pub fn lacking(&mut self, keys: &[Key], needs_certainty: bool) -> Result<Vec<Key>, Failure> {
        let mut shares = vec![Vec::new(); self.shards.len()];
        for key in keys {
            let owner = self.owners.get(usize::from(redis_keyslot(key.as_bytes()))).copied().unwrap_or(0);
            shares.get_mut(owner).ok_or_else(|| Failure::bug("a slot has no primary"))?.push(key);
        }
        let mut shares = shares.into_iter();
        let mut lacking = Vec::new();
        self.each(|shard| {
            let share = shares.next().unwrap_or_default();
            let replies = shard.link.pipeline::<String>(share.iter().map(|key| on_key("TYPE", key)))?;
            for (key, reply) in share.into_iter().zip(replies) {
                match reply {
                    Ok(name) if name != "none" => {}
                    Err(refusal) if needs_certainty => return Err(hidden_keys(refusal)),
                    Ok(_) | Err(_) => lacking.push(key.clone()),
                }
            }
            Ok(())
        })?;
        Ok(lacking)
    }
}

fn hidden_keys(refusal: ReadError) -> Failure {
    let reason = Failure::from(refusal);
    Failure::new(
        FailureKind::NotAllowed,
        format!("the login cannot see all keys: {reason}; give the user ~*"),
    )
}

impl RedisShard {
    fn of_primary(server: RedisServer) -> Result<RedisShard, Failure> {
        let mut link = RedisLink::open(server)?;
        let assignment = SlotAssignment::read(&mut link)?;
        if !(0..cluster::SLOTS as u16).any(|slot| assignment.has(slot)) {
            return Err(slots_moved());
        }
        RedisShard::new(link, Some(assignment))
    }

    fn new(mut link: RedisLink, assignment: Option<SlotAssignment>) -> Result<RedisShard, Failure> {
        link.info.require_synced()?;
        Ok(RedisShard { survey: ServerSurvey::take(&mut link)?, link, assignment })
    }
}
