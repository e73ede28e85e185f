//! Remembers the UUIDs by which the writes of a worker are known: Huey's tasks, and Dramatiq's processes.
//!
//! A load balancer may give a worker's new connection to another node. That node asks its peers for the UUID
//! before it refuses a write for lack of space.

use super::{RedisService, Session};
use crate::lock::lock;
use anser_proto::Capability;
use anser_proto::gateway::{GatewayReply, GatewayRequest};
use foldhash::HashSet;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::future::ready;

/// An ID is remembered until at least this many of its kind have followed its reply.
const GENERATION_IDS: usize = 1 << 15;
/// The wait for the other nodes. The libraries give up a write after 5 s.
const PEER_TIMEOUT_MS: u64 = 1_000;

/// Two generations of IDs. Each holds at most [`GENERATION_IDS`], and those of one further reply.
#[derive(Default)]
pub(super) struct RecentIds {
    current: HashSet<u128>,
    previous: HashSet<u128>,
}

impl RecentIds {
    pub(super) fn add(&mut self, ids: Vec<u128>) {
        if self.current.len() >= GENERATION_IDS {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.extend(ids);
    }

    pub(super) fn contains(&self, id: u128) -> bool {
        self.current.contains(&id) || self.previous.contains(&id)
    }
}

impl RedisService {
    /// Answers the question of [`Session::does_peer_know`].
    pub(super) fn knows_worker_id(&self, id: u128) -> bool {
        self.held_tasks.contains(id) || lock(&self.dramatiq_workers).contains(id)
    }
}

impl Session {
    /// Whether another node remembers an ID.
    pub(super) async fn does_peer_know(&self, id: u128) -> bool {
        let store = self.store();
        if !self.is_linearizable() || !store.cluster_version().supports(Capability::WorkerIds) {
            return false;
        }
        let ask =
            |peer| store.ask_peer(peer, GatewayRequest::FindWorkerId(id.to_be_bytes()), PEER_TIMEOUT_MS);
        let replies: FuturesUnordered<_> = store.peers().into_iter().map(ask).collect();
        replies.any(|reply| ready(reply == Some(GatewayReply::WorkerIdFound(true)))).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_is_kept_until_a_generation_of_ids_has_followed() {
        let generation = GENERATION_IDS as u128;
        let backlog = 3 * generation;
        let mut ids = RecentIds::default();
        ids.add((0..backlog).collect());
        for id in backlog..backlog + generation {
            ids.add(vec![id]);
        }
        assert!((0..backlog + generation).all(|id| ids.contains(id)));
        ids.add(Vec::new());
        assert_eq!([backlog - 1, backlog].map(|id| ids.contains(id)), [false, true]);
    }
}
