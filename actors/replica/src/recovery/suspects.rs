//! Suspects: parts of SSTables that the disk fails to read, even after retries.
//!
//! An I/O error may be transient, and may affect all replicas if they share a storage system. Until every
//! member supports holes, a corrupt block is a suspect too, since it would cost its entire partition group.
//!
//! Invariant: a suspect is not treated as corrupt until the other replicas have been read in full, for all
//! keys that this would cost. Until then the shard serves the keys that it can read, and refuses the rest.
//! The block is then read again, and counts as corrupt only if that fails too.
//!
//! Deliberately absent: persistence. A restart clears all suspicions.

use super::holes::{on_corruption, spans_of};
use super::wipes::may_discard;
use crate::shard::{Notice, Shard};
use crate::span;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{Damage, Group, Now, Outbox, Ticket};
use anser_proto::Tick;
use anser_proto::replicate::KeySpan;
use anser_storage::partitions_of;

/// How long a full read of the other replicas remains valid as evidence.
const VERIFIED_MS: u64 = 600_000;
/// Maximum number of suspects. Further ones are found again by later reads.
const SUSPECTS_MAX: usize = 256;

/// A group, and the part of it that would be lost. That is `None` while corruption costs the entire group.
type SuspectId = (Group, Option<Damage>);

#[derive(Debug)]
struct Suspect {
    /// The keys whose other replicas have not been read in full yet.
    unverified: BTreeSet<KeySpan>,
    /// When the last of them were verified.
    verified_at: Tick,
    /// The part that failed last.
    damage: Damage,
    /// The ticket of the final attempt to read it.
    retry: Option<Ticket>,
}

/// The suspects of a shard.
#[derive(Debug, Default)]
pub(crate) struct Suspects(BTreeMap<SuspectId, Suspect>);

/// The keys that the shard would lose if a part were corrupt, or `None` if it must keep them.
fn at_stake(shard: &Shard, group: Group, damage: &Damage) -> Option<Vec<KeySpan>> {
    if shard.can_keep_holes {
        spans_of(shard, &shard.engine.extent_of(damage)?)
    } else {
        may_discard(shard, group).then(|| partitions_of(group).map(span::of_partition).collect())
    }
}

impl Suspects {
    /// Records a read error, and treats it as corruption if the other replicas are verified. Returns whether
    /// lookups now avoid the part.
    pub fn add(
        &mut self,
        shard: &mut Shard,
        now: Now,
        group: Group,
        damage: Damage,
        out: &mut Outbox,
    ) -> bool {
        let (Ok(ring), Some(spans)) = (shard.serving(), at_stake(shard, group, &damage)) else {
            return false;
        };
        self.0
            .retain(|_, old| !old.unverified.is_empty() || now.tick <= old.verified_at.plus_ms(VERIFIED_MS));
        let id = (group, shard.can_keep_holes.then(|| damage.clone()));
        if self.0.len() >= SUSPECTS_MAX && !self.0.contains_key(&id) {
            return false;
        }
        // A replica that is being rebuilt is incomplete anyway.
        let is_intact = |keys: &KeySpan| ring.holds(keys.partition) && shard.status.serves(keys.partition);
        let suspect = self.0.entry(id.clone()).or_insert_with(|| Suspect {
            unverified: spans.into_iter().filter(is_intact).collect(),
            verified_at: now.tick,
            damage: damage.clone(),
            retry: None,
        });
        if damage.block().is_some() {
            suspect.damage = damage.clone();
        }
        shard.notify(Notice::StatusChanged);
        if !suspect.unverified.is_empty() {
            return false;
        }
        self.0.remove(&id);
        on_corruption(shard, group, &[damage], out)
    }

    /// Forgets the suspects of a group that was discarded.
    pub(super) fn remove(&mut self, group: Group) {
        self.0.retain(|(of, _), _| *of != group);
    }

    /// The keys whose other replicas must be read in full.
    pub fn unverified(&self) -> impl Iterator<Item = &KeySpan> {
        self.0.values().flat_map(|suspect| &suspect.unverified)
    }

    /// The other replicas of some keys were read in full. Retries each block that waited only for those.
    pub fn on_verified(&mut self, shard: &mut Shard, now: Now, keys: &KeySpan, out: &mut Outbox) {
        for suspect in self.0.values_mut() {
            if suspect.unverified.remove(keys) && suspect.unverified.is_empty() {
                suspect.verified_at = now.tick;
                let ticket = *suspect.retry.insert(shard.ids.ticket());
                suspect.damage.request(ticket).into_iter().for_each(|request| out.disk(request));
            }
        }
    }

    /// The part that `ticket` reads, if it is a retry.
    pub fn damage_of(&self, ticket: Ticket) -> Option<Damage> {
        self.0.values().find(|suspect| suspect.retry == Some(ticket)).map(|suspect| suspect.damage.clone())
    }

    /// A block read has ended. If it was a retry, its block is no longer suspect.
    pub fn on_fetched(&mut self, ticket: Ticket) {
        self.0.retain(|_, suspect| suspect.retry != Some(ticket));
    }
}
