//! The servers that together hold the source's keys: one, or all primaries of a Redis Cluster.
//!
//! Invariant: a copy counts as complete only if every server had the same share of the keys before and after.

use super::cluster::{self, Assignment};
use super::connection::{Server, slots_moved};
use super::info::Info;
use super::link::Link;
use super::survey::Survey;
use crate::failure::Failure;

/// A database whose servers have all been reached.
pub(super) struct Database {
    pub shards: Vec<Shard>,
}

/// One server.
pub(super) struct Shard {
    pub link: Link,
    pub survey: Survey,
    /// Set in a cluster.
    assignment: Option<Assignment>,
}

impl Database {
    pub fn open(server: Server) -> Result<Database, Failure> {
        let mut seed = Link::open(server)?;
        if !seed.info.is_cluster() {
            return Ok(Database { shards: vec![Shard::new(seed, None)?] });
        }
        let open = |server: Server| {
            let name = format!("primary {}", server.url);
            Shard::of_primary(server).map_err(|failure| failure.at(name))
        };
        let shards: Vec<Shard> =
            cluster::primaries(&mut seed)?.into_iter().map(open).collect::<Result<_, _>>()?;
        cluster::owners(shards.iter().filter_map(|shard| shard.assignment.as_ref()))?;
        Ok(Database { shards })
    }

    /// Runs `action` on each server in turn.
    pub fn each(&mut self, mut action: impl FnMut(&mut Shard) -> Result<(), Failure>) -> Result<(), Failure> {
        self.shards.iter_mut().try_for_each(|shard| {
            action(shard).map_err(|failure| match shard.assignment {
                Some(_) => failure.at(format_args!("primary {}", shard.link.server.url)),
                None => failure,
            })
        })
    }

    /// Fails if slots have moved since the database was opened, or a replica has begun to sync anew.
    pub fn require_unchanged(&mut self) -> Result<(), Failure> {
        self.each(|Shard { link, assignment, .. }| match assignment {
            Some(before) if Assignment::read(link)? != *before => Err(slots_moved()),
            Some(_) => Ok(()),
            None => link.run(Info::read)?.require_synced(),
        })
    }
}

impl Shard {
    fn of_primary(server: Server) -> Result<Shard, Failure> {
        let mut link = Link::open(server)?;
        let assignment = Assignment::read(&mut link)?;
        Shard::new(link, Some(assignment))
    }

    fn new(mut link: Link, assignment: Option<Assignment>) -> Result<Shard, Failure> {
        link.info.require_synced()?;
        Ok(Shard { survey: Survey::take(&mut link)?, link, assignment })
    }
}
