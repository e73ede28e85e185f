//! Refills the tombstone index from the memtables and SSTables when it runs low.
//!
//! A pass over the SSTables reads one page at a time, and only where their metadata lists dead keys. The
//! memtables are scanned only after the index has overflowed, or a key that did not fit has expired.

use super::run::REPLY_TIMEOUT_MS;
use crate::config::ReplicaConfig;
use crate::ids::OpTag;
use crate::request::{Scans, partition_end};
use crate::shard::Shard;
use anser_machine::{Now, Outbox};
use anser_model::ring::KeyPosition;
use anser_model::{KeyState, KeyspaceId, PartitionId, backoff};
use anser_proto::replicate::{PageEntry, ReplicaReply};
use anser_proto::{Body, OpId, Tick};
use anser_storage::StoreKey;
use bytes::Bytes;

/// Interval between passes over the SSTables. It doubles after each pass that finds no new dead key.
const PASS_INTERVAL_MS: u64 = 60_000;
const PASS_INTERVAL_MS_MAX: u64 = 24 * 3_600_000;
/// Interval after a pass that could not read every partition.
const RETRY_INTERVAL_MS: u64 = 5_000;
/// Interval between two checks whether a key that did not fit into the index has expired.
const EXPIRY_CHECK_INTERVAL_MS: u64 = 60_000;
/// Pause between two pages, which leaves time for requests.
const PAGE_PAUSE_MS: u64 = 50;

/// A pass over the SSTables.
#[derive(Debug, Default)]
struct Pass {
    /// The stored key at which the pass continues.
    cursor: Bytes,
    has_found_keys: bool,
    has_skipped_partitions: bool,
}

/// The progress and schedule of the scans.
#[derive(Debug, Default)]
pub(crate) struct TombstoneScan {
    pass: Option<Pass>,
    /// The page request in flight.
    op: Option<OpId>,
    last_pass_ended: Tick,
    /// The number of consecutive passes that found nothing.
    empty_passes: u32,
    next_page_at: Tick,
    next_memtable_scan_at: Tick,
    next_expiry_check_at: Tick,
}

impl TombstoneScan {
    pub(super) fn wakes_at(&self, shard: &Shard) -> Option<Tick> {
        let is_needed = shard.tombstones.is_low() && shard.assignment.is_some();
        let memtable_scan_at = shard.tombstones.has_overflowed().then_some(self.next_memtable_scan_at);
        let expiry_check_at = shard.tombstones.has_refused_expiry().then_some(self.next_expiry_check_at);
        is_needed
            .then(|| memtable_scan_at.into_iter().chain(expiry_check_at).fold(self.next_page_at, Tick::min))
    }

    pub(super) fn on_timeout(&mut self, shard: &mut Shard, scans: &mut Scans, now: Now, out: &mut Outbox) {
        let checks_expiry = shard.tombstones.has_refused_expiry() && self.next_expiry_check_at <= now.tick;
        if self.wakes_at(shard).is_some() && checks_expiry {
            self.next_expiry_check_at = now.tick.plus_ms(EXPIRY_CHECK_INTERVAL_MS);
            shard.tombstones.overflow_if_expired(now.wall_ms);
        }
        if self.wakes_at(shard).is_some() && self.next_memtable_scan_at <= now.tick {
            self.scan_memtables(shard, now);
        }
        if self.wakes_at(shard).is_some() && self.next_page_at <= now.tick {
            self.request_page(shard, scans, now, out);
        }
    }

    fn scan_memtables(&mut self, shard: &mut Shard, now: Now) {
        let Some(from) = shard.tombstones.take_overflow() else { return };
        let (found, rest) = shard.engine.memtable_tombstones(&from);
        for (key, dead_from_ms) in found {
            shard.tombstones.add_scanned(&key, dead_from_ms, dead_from_ms > now.wall_ms);
        }
        shard.tombstones.resume_overflow_at(rest);
        self.next_memtable_scan_at = now.tick.plus_ms(PAGE_PAUSE_MS);
        // The keys that overflowed may have been flushed by now, so the next pass must not be far off.
        self.empty_passes = 0;
        if self.pass.is_none() {
            self.next_page_at = self.next_page_at.min(self.last_pass_ended.plus_ms(PASS_INTERVAL_MS));
        }
    }

    fn request_page(&mut self, shard: &mut Shard, scans: &mut Scans, now: Now, out: &mut Outbox) {
        self.next_page_at = now.tick.plus_ms(PAGE_PAUSE_MS);
        // Include the keys that may expire before the next pass.
        let horizon_ms = now.wall_ms.saturating_add(2 * self.interval_ms());
        let start = shard.engine.dead_from(&self.pass.get_or_insert_default().cursor, horizon_ms);
        let Some((partition, start)) = start.and_then(|start| seek_own_partition(&shard.config, start))
        else {
            return self.end_pass(now.tick);
        };
        if let Some(ring) = &shard.assignment
            && !scans.is_full()
        {
            let op = *self.op.insert(shard.ids.op(OpTag::TombstoneScan));
            self.next_page_at = now.tick.plus_ms(REPLY_TIMEOUT_MS);
            let requester =
                shard.requester(partition, op, ring.partition_epoch(partition), self.next_page_at);
            scans.read_from(shard, now, requester, start, out);
        }
    }

    /// Indexes the dead keys of a page. A refusal skips the rest of the partition.
    pub fn on_page(&mut self, shard: &mut Shard, now: Now, op: OpId, partition: PartitionId, reply: Body) {
        let (Some(_), Some(ring)) = (self.op.take_if(|awaited| *awaited == op), &shard.assignment) else {
            return;
        };
        let pass = self.pass.get_or_insert_default();
        let mut next = None;
        if let Body::Replicated(ReplicaReply::Page { entries, more }) = reply {
            for PageEntry { place, state } in entries {
                let key = ring.store_key(partition, place.keyspace, &place.key);
                if let Some(dead_from_ms) = KeyState::encoded_dead_from_ms(&state) {
                    // A key that already awaits GC is no reason to read all listed blocks again soon.
                    let is_new = shard.tombstones.get(&key).is_none();
                    pass.has_found_keys |= is_new && dead_from_ms <= now.wall_ms;
                    shard.tombstones.add_scanned(&key, dead_from_ms, dead_from_ms > now.wall_ms);
                }
                next = more.then(|| key.behind());
            }
        } else {
            pass.has_skipped_partitions = true;
        }
        match next.or_else(|| partition_end(partition)) {
            Some(next) => (pass.cursor, self.next_page_at) = (next, now.tick.plus_ms(PAGE_PAUSE_MS)),
            None => self.end_pass(now.tick),
        }
    }

    fn end_pass(&mut self, now: Tick) {
        let pass = self.pass.take().unwrap_or_default();
        self.empty_passes = if pass.has_found_keys { 0 } else { self.empty_passes.saturating_add(1) };
        let pause_ms = if pass.has_skipped_partitions { RETRY_INTERVAL_MS } else { self.interval_ms() };
        self.last_pass_ended = now;
        self.next_page_at = now.plus_ms(pause_ms);
    }

    fn interval_ms(&self) -> u64 {
        backoff(PASS_INTERVAL_MS, PASS_INTERVAL_MS_MAX, self.empty_passes)
    }
}

/// Advances a stored key to the first position in a partition of this shard, if there is one.
pub(super) fn seek_own_partition(config: &ReplicaConfig, key: Bytes) -> Option<(PartitionId, Bytes)> {
    let byte = |at: usize| key.get(at).copied().unwrap_or_default();
    let first = u16::from_be_bytes([byte(0), byte(1)]);
    let own = (first..=u16::MAX).map(PartitionId).find(|partition| config.owns(*partition))?;
    Some((own, if own.0 == first { key } else { StoreKey::before(own, KeyspaceId(0), KeyPosition(0)) }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Bench, KEYSPACE, WALL_MS, key, write};
    use anser_model::state::{Supersedes, Write};
    use anser_proto::replicate::PageKey;

    #[test]
    fn passes_back_off_while_they_find_only_indexed_tombstones() {
        let Bench { replica, now, .. } = &mut Bench::new();
        let shard = &mut replica.shard;
        let delete = Write { body: anser_model::VersionBody::Tombstone, ..write(1, "", Supersedes::Nothing) };
        let mut state = KeyState::default();
        state.mint(shard.minter.author, 1, &delete).unwrap();
        now.wall_ms = state.dead_from_ms().unwrap();
        let entry = PageEntry { place: PageKey { keyspace: KEYSPACE, key: key("k") }, state: state.encode() };
        let mut scan = TombstoneScan::default();
        for interval_ms in [PASS_INTERVAL_MS, 2 * PASS_INTERVAL_MS, 4 * PASS_INTERVAL_MS] {
            let op = *scan.op.insert(shard.ids.op(OpTag::TombstoneScan));
            let page = ReplicaReply::Page { entries: vec![entry.clone()], more: false };
            scan.on_page(shard, *now, op, PartitionId(1), Body::Replicated(page));
            scan.end_pass(now.tick);
            assert_eq!(scan.interval_ms(), interval_ms);
            assert_eq!(shard.tombstones.len(), 1);
        }
    }

    #[test]
    fn short_expiry_is_found_although_long_ones_fill_the_index() {
        let mut bench = Bench::new();
        let far_ms = WALL_MS + PASS_INTERVAL_MS_MAX;
        let at =
            |number: u32| StoreKey::new(PartitionId(1), KEYSPACE, KeyPosition(0), &key(&number.to_string()));
        (0..50_000).for_each(|number| bench.replica.shard.tombstones.update(&at(number), Some(far_ms), true));
        let names = ["expires first", "expires later"];
        for (name, after_ms) in names.into_iter().zip([1_000, 2_000]) {
            bench.mint(
                name,
                Write { expires: Some(WALL_MS + after_ms), ..write(1, "v", Supersedes::Nothing) },
            );
        }
        let Bench { replica, now, .. } = &mut bench;
        let shard = &mut replica.shard;
        let mut scan = TombstoneScan { empty_passes: 20, next_page_at: Tick(u64::MAX), ..Default::default() };
        let dead_keys_at = |scan: &mut TombstoneScan, shard: &mut Shard, ms: u64| {
            let now = Now { tick: now.tick.plus_ms(ms), wall_ms: WALL_MS + ms };
            scan.on_timeout(shard, &mut Scans::default(), now, &mut Outbox::new());
            shard.tombstones.dead_keys(now.wall_ms).count()
        };
        assert_eq!(dead_keys_at(&mut scan, shard, 1_000), 1);
        assert_eq!(scan.interval_ms(), PASS_INTERVAL_MS, "the key may have been flushed");
        scan.next_page_at = Tick(u64::MAX);
        assert_eq!(scan.wakes_at(shard), Some(now.tick.plus_ms(1_000 + EXPIRY_CHECK_INTERVAL_MS)));
        assert_eq!(dead_keys_at(&mut scan, shard, 2_000), 1, "scans are a minute apart");
        assert_eq!(dead_keys_at(&mut scan, shard, 1_000 + EXPIRY_CHECK_INTERVAL_MS), 2);
    }

    #[test]
    fn passes_back_off_while_they_find_nothing_and_resume_after_an_overflow() {
        let Bench { replica, now, .. } = &mut Bench::new();
        let shard = &mut replica.shard;
        let scans = &mut Scans::default();
        let out = &mut Outbox::new();
        let mut scan = TombstoneScan::default();
        assert_eq!(scan.wakes_at(shard), Some(Tick(0)));

        let op = shard.ids.op(OpTag::TombstoneScan);
        let partition = PartitionId(1);
        scan.op = Some(op);
        scan.pass = Some(Pass { has_found_keys: true, ..Pass::default() });
        let page = ReplicaReply::Page { entries: vec![], more: false };
        scan.on_page(shard, *now, op, partition, Body::Replicated(page));
        scan.on_timeout(shard, scans, *now, out);
        assert_eq!(scan.pass.as_ref().map(|pass| pass.cursor.clone()), partition_end(partition));
        assert_eq!(scan.wakes_at(shard), Some(now.tick.plus_ms(PAGE_PAUSE_MS)), "pages are throttled");
        for interval_ms in [PASS_INTERVAL_MS, 2 * PASS_INTERVAL_MS, 4 * PASS_INTERVAL_MS] {
            now.tick = scan.next_page_at;
            scan.on_timeout(shard, scans, *now, out);
            assert!(scan.pass.is_none(), "the next pass starts at the first key");
            assert_eq!(scan.wakes_at(shard), Some(now.tick.plus_ms(interval_ms)));
        }

        let at = |number: u32| StoreKey::new(partition, KEYSPACE, KeyPosition(0), &key(&number.to_string()));
        (0..120_000).for_each(|number| shard.tombstones.update(&at(number), Some(1), false));
        assert_eq!(scan.wakes_at(shard), None, "a full index needs no scan");
        (0..120_000).for_each(|number| shard.tombstones.update(&at(number), None, false));
        assert_eq!(scan.wakes_at(shard), Some(Tick(0)));
        scan.on_timeout(shard, scans, *now, out);
        assert_eq!(scan.wakes_at(shard), Some(now.tick.plus_ms(PASS_INTERVAL_MS)));
    }
}
