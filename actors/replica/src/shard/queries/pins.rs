//! The pins of snapshots: their holds, their data and their leases.
//!
//! Invariant (I-150): while a pin's hold lasts, the pinned replicas keep their epochs and equal the pin. No
//! key of a held keyspace is appended, and any other change to a pinned replica ends the pin.
//!
//! Invariant (I-153): a pin ends after its lease, before the disk's reserve is used, and on corruption.
//!
//! Deliberately absent: persistence, and the queue of the held operations, which belongs to the requests.

mod pauses;

use crate::requester::Requester;
use crate::shard::{Shard, ShardNotice};
use crate::span;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{Count, DiskRequest, FetchId, Now, Outbox, PinEnd};
use anser_model::merkle::TreeId;
use anser_model::{KeyspaceId, RingVersion};
use anser_proto::queries::pin::{PIN_LEASE_US, PinObstacle, PinToken};
use anser_proto::{Address, OpId, Tick};
use anser_storage::{Engine, PinnedData, StoreKey};
use pauses::Pauses;

/// Maximum number of pins of a shard. Each may keep the frozen memtables in memory.
const PINS_MAX: usize = 6;
/// Pins need free disk space beyond the reserve, for what the node writes before it notices a shortage: this
/// many memtables per shard, and the largest SSTable.
const SPARE_MEMTABLES: u64 = 2;
const SPARE_TABLE_BYTES: u64 = 64 << 20;

#[derive(Debug)]
struct Pin {
    /// The sender and the ID of the request that created the pin.
    request: (Address, OpId),
    /// Names the pin at the disk.
    ticket: FetchId,
    /// The replicas that may be read.
    trees: BTreeSet<TreeId>,
    data: PinnedData,
    /// `None` once the hold has been resumed.
    hold: Option<Hold>,
    expires_at: Tick,
}

#[derive(Debug)]
struct Hold {
    keyspaces: BTreeSet<KeyspaceId>,
    /// The epoch of each pinned replica.
    epochs: Vec<(TreeId, RingVersion)>,
}

/// The pins of a shard.
#[derive(Debug, Default)]
pub(crate) struct ShardPins {
    pins: BTreeMap<PinToken, Pin>,
    pauses: Pauses,
    tokens_issued: u64,
}

impl ShardPins {
    pub fn tokens(&self) -> impl Iterator<Item = PinToken> {
        self.pins.keys().copied()
    }

    /// Whether a pin exists, and its hold still lasts.
    pub fn is_holding(&self, token: PinToken) -> bool {
        self.pins.get(&token).is_some_and(|pin| pin.hold.is_some())
    }

    /// Whether changes to a keyspace must wait.
    pub fn holds(&self, keyspace: KeyspaceId) -> bool {
        self.is_paused() && self.unbroken_holds().any(|hold| hold.keyspaces.contains(&keyspace))
    }

    pub(crate) fn holds_key(&self, key: &StoreKey) -> bool {
        self.is_paused() && key.parts().is_some_and(|(_, keyspace, _)| self.holds(keyspace))
    }

    /// Whether any hold may last. This is all that a write checks while none does.
    pub fn is_paused(&self) -> bool {
        self.pauses.deadline().is_some()
    }

    fn unbroken_holds(&self) -> impl Iterator<Item = &Hold> {
        self.pins.values().filter_map(|pin| pin.hold.as_ref())
    }

    /// Ends the pause if its last hold has ended.
    pub fn on_hold_ended(&mut self, now: Now) {
        if self.unbroken_holds().next().is_none() {
            self.pauses.end(now.tick);
        }
    }

    /// Whether this request has created one of the pins.
    pub fn has_pin_for(&self, requester: &Requester) -> bool {
        self.pins.values().any(|pin| pin.request == (requester.from, requester.op))
    }

    /// The replicas of a pin, unless it has ended.
    pub fn trees(&self, token: PinToken) -> Option<&BTreeSet<TreeId>> {
        self.pins.get(&token).map(|pin| &pin.trees)
    }

    /// The data of a pin, unless it has ended.
    pub fn data(&mut self, token: PinToken) -> Option<&mut PinnedData> {
        self.pins.get_mut(&token).map(|pin| &mut pin.data)
    }

    /// Extends the lease of a pin. Returns whether the pin exists.
    pub fn renew(&mut self, now: Now, token: PinToken) -> bool {
        let Some(pin) = self.pins.get_mut(&token) else { return false };
        pin.expires_at = now.tick.plus_us(PIN_LEASE_US);
        true
    }

    /// When [`Shard::expire_pins`] is due.
    pub fn due_at(&self) -> Option<Tick> {
        self.pins.values().map(|pin| pin.expires_at).chain(self.pauses.deadline()).min()
    }
}

impl Shard {
    /// Holds keyspaces, and pins some of their replicas. The pin includes the writes that await a sync.
    pub fn hold(
        &mut self,
        now: Now,
        requester: &Requester,
        keyspaces: BTreeSet<KeyspaceId>,
        trees: BTreeSet<TreeId>,
        out: &mut Outbox,
    ) -> Result<PinToken, PinObstacle> {
        if !self.has_space_for_pins() {
            return Err(PinObstacle::LowDiskSpace);
        }
        if self.pins.pins.len() >= PINS_MAX {
            return Err(PinObstacle::TooManyPins);
        }
        if !self.pins.pauses.admits_hold(now.tick) {
            return Err(PinObstacle::Busy);
        }
        let data = self.pin_data(&trees, out).ok_or(PinObstacle::Busy)?;
        let ticket = self.ids.ticket();
        let token = self.next_token();
        out.disk(DiskRequest::PinTables { ticket, tables: data.tables().clone() });
        let epochs = trees.iter().map(|tree| (*tree, self.epoch(*tree))).collect();
        let pin = Pin {
            request: (requester.from, requester.op),
            ticket,
            trees,
            data,
            hold: Some(Hold { keyspaces, epochs }),
            expires_at: now.tick.plus_us(PIN_LEASE_US),
        };
        self.pins.pins.insert(token, pin);
        self.pins.pauses.begin_hold(now.tick);
        Ok(token)
    }

    /// Pins the data of some trees. Returns `None` if that needs a flush, which must wait.
    fn pin_data(&mut self, trees: &BTreeSet<TreeId>, out: &mut Outbox) -> Option<PinnedData> {
        self.engine.pin(trees).or_else(|| {
            self.flush(Engine::freeze_early, out);
            self.engine.pin(trees)
        })
    }

    /// A token that no other pin of any shard has had, and that other tokens do not reveal.
    fn next_token(&mut self) -> PinToken {
        self.pins.tokens_issued += 1;
        let mut hasher = blake3::Hasher::new_keyed(&self.config.token_key);
        hasher.update(&self.minter.author.life.0.to_le_bytes());
        hasher.update(&self.pins.tokens_issued.to_le_bytes());
        let mut token = [0; 16];
        hasher.finalize_xof().fill(&mut token);
        PinToken(token)
    }

    fn has_space_for_pins(&self) -> bool {
        let memtables = SPARE_MEMTABLES * u64::from(self.config.shards);
        let memtable_bytes = memtables.saturating_mul(self.config.limits.engine.memtable_bytes as u64);
        self.disk_space.has_spare(memtable_bytes.saturating_add(SPARE_TABLE_BYTES))
    }

    /// Ends the hold of a pin. Returns whether the pin exists, and so whether its hold was unbroken.
    pub fn resume(&mut self, token: PinToken) -> bool {
        let Some(pin) = self.pins.pins.get_mut(&token) else { return false };
        if pin.hold.take().is_some() {
            self.notify(ShardNotice::HoldEnded);
        }
        true
    }

    /// Ends a pin and its hold, if the pin exists.
    pub fn end_pin(&mut self, token: PinToken, cause: PinEnd, out: &mut Outbox) {
        let Some(pin) = self.pins.pins.remove(&token) else { return };
        out.disk(DiskRequest::UnpinTables { ticket: pin.ticket, memtables: pin.data.into_memtables() });
        out.count(Count::PinEnded { shard: self.config.shard, cause });
        if pin.hold.is_some() {
            self.notify(ShardNotice::HoldEnded);
        }
    }

    fn end_pins(&mut self, cause: PinEnd, out: &mut Outbox, matches: impl Fn(&Shard, &Pin) -> bool) {
        let matching = self.pins.pins.iter().filter(|(_, pin)| matches(self, pin));
        let tokens: Vec<PinToken> = matching.map(|(token, _)| *token).collect();
        for token in tokens {
            self.end_pin(token, cause, out);
        }
    }

    pub(crate) fn end_all_pins(&mut self, cause: PinEnd, out: &mut Outbox) {
        self.end_pins(cause, out, |_, _| true);
    }

    /// Ends the pins whose holds still last.
    pub fn break_holds(&mut self, cause: PinEnd, out: &mut Outbox) {
        self.end_pins(cause, out, |_, pin| pin.hold.is_some());
    }

    /// Breaks the holds that have pinned any of these trees.
    pub(crate) fn break_holds_of(&mut self, trees: &BTreeSet<TreeId>, out: &mut Outbox) {
        self.end_pins(PinEnd::ReplicaChanged, out, |_, pin| {
            pin.hold.is_some() && !pin.trees.is_disjoint(trees)
        });
    }

    /// After a ring change, breaks the holds with a replica that has a new epoch or is no longer intact. In a
    /// later epoch, a quorum without any held replica could decide writes.
    pub fn break_outdated_holds(&mut self, out: &mut Outbox) {
        self.end_pins(PinEnd::ReplicaChanged, out, |shard, pin| {
            let Some(hold) = &pin.hold else { return false };
            hold.epochs.iter().any(|(tree, epoch)| shard.epoch(*tree) != *epoch || !shard.can_pin(*tree))
        });
    }

    /// Whether a replica may vote on all its keys.
    pub fn can_pin(&self, tree: TreeId) -> bool {
        self.serving().is_ok_and(|ring| ring.accepts_writes(tree.keyspace, tree.partition))
            && self.status.fence().is_some()
            && self.status.serves_tree(tree)
            && (self.status.holes.is_empty() || !self.status.holes.lacks_part_of(&span::of_tree(tree)))
    }

    /// Ends the holds and the leases whose time is over.
    pub fn expire_pins(&mut self, now: Now, out: &mut Outbox) {
        if self.pins.pauses.deadline().is_some_and(|deadline| deadline <= now.tick) {
            self.break_holds(PinEnd::HoldExpired, out);
            self.pins.pauses.end(now.tick);
        }
        self.end_pins(PinEnd::LeaseExpired, out, |_, pin| pin.expires_at <= now.tick);
    }

    /// Ends all pins if the disk is about to use its reserve.
    pub fn check_space_for_pins(&mut self, out: &mut Outbox) {
        if !self.has_space_for_pins() {
            self.end_all_pins(PinEnd::LowDiskSpace, out);
        }
    }

    /// If `ticket` names a pin, a compaction had dropped one of its tables before the disk learned of it.
    /// During the hold, the tables that replaced it have the same data.
    pub fn on_pinned_table_gone(&mut self, ticket: FetchId, out: &mut Outbox) {
        let Some((&token, pin)) = self.pins.pins.iter_mut().find(|(_, pin)| pin.ticket == ticket) else {
            return;
        };
        match pin.hold.as_ref().and_then(|_| self.engine.pin(&pin.trees)) {
            Some(data) => {
                out.disk(DiskRequest::PinTables { ticket, tables: data.tables().clone() });
                pin.data = data;
            }
            None => self.end_pin(token, PinEnd::TableDropped, out),
        }
    }
}
