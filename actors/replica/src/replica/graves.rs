//! Finds deleted keys in the memtable and in tables, for runs of forgetting: see [`crate::shard::tombstones`] for what is known of them. Pages are read as
//! other copies read them, one at a time, and only where tables say that something has ended.

use super::Replica;
use super::exchange::address;
use crate::request::operation::{Asker, PagePart, PageRequest};
use crate::request::scans::{Bounds, behind};
use crate::shard::Phase;
use crate::tombstone_gc::run::STEP_MS;
use alloc::vec::Vec;
use anser_machine::{Now, Outbox};
use anser_model::ring::Within;
use anser_model::{Key, KeyState, KeyspaceId, PartitionId, RingVersion};
use anser_proto::replicate::{PageEntry, PagePlace, ReplicaReply};
use anser_proto::{Body, OpId, Tick, Version};
use anser_storage::StoreKey;
use bytes::Bytes;

impl Replica {
    /// A key was found in a table. Whether it may be forgotten.
    fn find_grave(
        &mut self,
        now: Now,
        partition: PartitionId,
        keyspace: KeyspaceId,
        key: &Key,
        state: &Bytes,
    ) -> bool {
        let Some(holdings) = &self.holdings else { return false };
        let dead_from = KeyState::encoded_dead_from_ms(state);
        let is_ending = dead_from.is_some_and(|from| from > now.wall_ms);
        let key = holdings.store_key(partition, keyspace, key);
        if let Some(from) = dead_from {
            self.shard.graves.find(&key, from, is_ending);
        }
        dead_from.is_some() && !is_ending
    }

    /// When tables are looked through for what may be forgotten.
    pub(super) fn looks_at(&self) -> Option<Tick> {
        let can = self.holdings.is_some() && self.cluster_speaks >= Version::TWO;
        self.shard.graves.wakes_at().filter(|_| can)
    }

    /// Goes on with that, if it is time to.
    pub(super) fn look_for_graves(&mut self, now: Now, out: &mut Outbox) {
        if self.shard.phase != Phase::Serving || self.looks_at().is_none() {
            return;
        }
        if let Some(from) = self.shard.graves.recall(now.tick) {
            let (found, rest) = self.shard.engine.dead_in_memory(&from);
            for (key, dead_from_ms) in found {
                self.shard.graves.find(&key, dead_from_ms, dead_from_ms > now.wall_ms);
            }
            self.shard.graves.recalled(rest);
        }
        let Some(from) = self.shard.graves.look(now.tick) else { return };
        let until_ms = now.wall_ms.saturating_add(self.shard.graves.ahead_ms());
        let Some(start) = self.shard.engine.dead_from(&from, until_ms) else {
            return self.shard.graves.looked_through(now.tick);
        };
        let Some((partition, start)) = self.own_from(start) else {
            return self.shard.graves.looked_through(now.tick);
        };
        if self.pages.is_full() {
            return;
        }
        let own = address(partition, self.config.member.node);
        let op = OpId { generation: self.config.generation, seq: self.forgetting.draw() };
        let step =
            self.holdings.as_ref().map_or(RingVersion(0), |holdings| holdings.epoch_of_rows(partition));
        let deadline = now.tick.plus_ms(STEP_MS);
        let asker = Asker { from: own, to: own, op, step, deadline, partition };
        let request = PageRequest {
            asker,
            partition,
            gc_generation: self.gc_generation(),
            part: PagePart::After(None),
        };
        self.shard.graves.wait(op.seq, deadline);
        let bounds = Bounds::from(start, partition);
        let number = self.pages.ask(now.tick, request, bounds, self.config.limits.page_bytes);
        self.gather(now, number, out);
    }

    /// The partition of this shard in which some bytes of a key lie; or the next one, and its beginning. None behind the last.
    fn own_from(&self, from: Bytes) -> Option<(PartitionId, Bytes)> {
        let number = |at: usize| u16::from(from.get(at).copied().unwrap_or_default());
        let partition = number(0) << 8 | number(1);
        let (shard, shards) = (self.config.shard, self.config.shards.max(1));
        let past = (u32::from(partition) + shards - shard % shards) % shards;
        let own = u32::from(partition) + (shards - past) % shards;
        let own = PartitionId(u16::try_from(own).ok()?);
        let is_within = own.0 == partition;
        Some((own, if is_within { from } else { StoreKey::before(own, KeyspaceId(0), Within(0)) }))
    }

    /// A page of that came, or can't be had: then its partition is passed over.
    pub(super) fn looked_through_page(&mut self, now: Now, partition: PartitionId, body: Body) {
        let (entries, more) = match body {
            Body::Replicated(ReplicaReply::Page { entries, more }) => (entries, more),
            _ => {
                self.shard.graves.miss();
                (Vec::new(), false)
            }
        };
        let (mut found, mut last) = (false, None);
        for PageEntry { place: PagePlace { keyspace, key }, state } in entries {
            found |= self.find_grave(now, partition, keyspace, &key, &state);
            last =
                self.holdings.as_ref().map(|holdings| holdings.store_key(partition, keyspace, &key).behind());
        }
        match last.filter(|_| more).or_else(|| behind(partition)) {
            Some(behind) => self.shard.graves.looked(now.tick, behind, found),
            None => self.shard.graves.looked_through(now.tick),
        }
    }
}
