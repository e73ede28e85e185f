//! Suspects: parts of SSTables that the disk fails to read, even after retries.
//!
//! An I/O error may be transient, and may affect all replicas if they share a storage system.
//!
//! Invariant: a suspect is not treated as corrupt until the other replicas have been read in full, for all
//! keys that this would cost. Until then the shard serves the keys that it can read, and refuses the rest.
//! The block is then read again, and counts as corrupt only if that fails too.
//!
//! A sole replica has no other. Its suspects are reported, and count as corrupt once an operator accepts the
//! loss.
//!
//! Deliberately absent: persistence. A restart clears all suspicions.

use super::extents;
use super::holes::{self, LostPart, on_corruption};
use crate::shard::{Shard, ShardNotice};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{Damage, FetchId, Now, Outbox};
use anser_model::merkle::TreeId;
use anser_proto::Tick;
use anser_proto::replicate::{KeySet, KeySpan};

/// How long a full read of the other replicas remains valid as evidence.
const VERIFIED_MS: u64 = 600_000;
/// Maximum number of suspects. Further ones are found again by later reads.
const SUSPECTS_MAX: usize = 256;

#[derive(Debug)]
struct Suspect {
    /// The keys whose other replicas have not been read in full yet.
    unverified: BTreeSet<KeySpan>,
    /// The trees at stake that have no other replica.
    sole_replicas: BTreeSet<TreeId>,
    /// When the last of them were verified.
    verified_at: Tick,
    /// The ticket of the final attempt to read the part.
    retry: Option<FetchId>,
}

impl Suspect {
    /// Whether it waits for other replicas or for an operator.
    fn is_waiting(&self) -> bool {
        !self.unverified.is_empty() || !self.sole_replicas.is_empty()
    }
}

/// The suspects of a shard.
#[derive(Debug, Default)]
pub(crate) struct Suspects(BTreeMap<Damage, Suspect>);

impl Suspects {
    /// Records a read error, and treats it as corruption if the other replicas are verified. Returns whether
    /// lookups now avoid the part.
    pub fn add(&mut self, shard: &mut Shard, now: Now, damage: Damage, out: &mut Outbox) -> bool {
        let at_stake = shard
            .engine
            .extent_of(&damage)
            .and_then(|extent| extents::of_damage(shard, &extent, &KeySet::all()));
        let (Ok(ring), Some(holes)) = (shard.serving(), at_stake) else {
            return false;
        };
        let mut spans: Vec<KeySpan> =
            holes.into_iter().filter(|hole| !hole.keys.is_empty()).map(|hole| hole.span).collect();
        let sole_replicas: BTreeSet<TreeId> =
            spans.iter().flat_map(|keys| ring.sole_replicas_in(keys)).collect();
        spans.retain(|keys| !ring.has_sole_replica_in(keys));
        self.0.retain(|_, old| old.is_waiting() || now.tick <= old.verified_at.plus_ms(VERIFIED_MS));
        if self.0.len() >= SUSPECTS_MAX && !self.0.contains_key(&damage) {
            return false;
        }
        // A replica that is being rebuilt is incomplete anyway.
        let is_intact = |keys: &KeySpan| ring.holds(keys.partition) && shard.status.serves(keys.partition);
        let suspect = self.0.entry(damage.clone()).or_insert_with(|| Suspect {
            unverified: spans.into_iter().filter(is_intact).collect(),
            sole_replicas,
            verified_at: now.tick,
            retry: None,
        });
        shard.notify(ShardNotice::StatusChanged);
        if suspect.is_waiting() {
            return false;
        }
        self.0.remove(&damage);
        on_corruption(shard, &[damage], out)
    }

    /// The keys whose other replicas must be read in full.
    pub fn unverified(&self) -> impl Iterator<Item = &KeySpan> {
        self.0.values().flat_map(|suspect| &suspect.unverified)
    }

    /// The other replicas of some keys were read in full. Retries each block that waited only for those.
    pub fn on_verified(&mut self, shard: &mut Shard, now: Now, keys: &KeySpan, out: &mut Outbox) {
        for (damage, suspect) in &mut self.0 {
            if suspect.unverified.remove(keys) && suspect.unverified.is_empty() {
                suspect.verified_at = now.tick;
                let ticket = *suspect.retry.insert(shard.ids.ticket());
                damage.request(ticket).into_iter().for_each(|request| out.disk(request));
            }
        }
    }

    /// The part that `ticket` reads, if it is a retry.
    pub fn damage_of(&self, ticket: FetchId) -> Option<Damage> {
        self.0.iter().find(|(_, suspect)| suspect.retry == Some(ticket)).map(|(damage, _)| damage.clone())
    }

    /// The sole replicas with a suspect part.
    pub fn sole_replicas(&self) -> impl Iterator<Item = TreeId> + '_ {
        self.0.values().flat_map(|suspect| &suspect.sole_replicas).copied()
    }

    /// Opens the holes of the suspects that waited only for the loss of these sole replicas to be accepted.
    /// They need no hashes, since the acceptance restores every readable key of their ranges.
    pub fn on_loss_accepted(&mut self, shard: &mut Shard, accepted: &BTreeSet<TreeId>, out: &mut Outbox) {
        let accepted = self.0.extract_if(.., |_, suspect| {
            suspect.unverified.is_empty() && !suspect.sole_replicas.is_disjoint(accepted)
        });
        let extents = accepted.filter_map(|(damage, _)| shard.engine.extent_of(&damage));
        let parts = extents.map(|extent| LostPart { extent, keys: KeySet::all() }).collect();
        holes::open(shard, parts, out);
    }

    /// A block read has ended. Its block is no longer suspect if the read was a retry. Any read clears the
    /// suspect of a sole replica, and `part` tells which one it was.
    pub fn on_fetched(&mut self, shard: &mut Shard, ticket: FetchId, part: impl FnOnce() -> Option<Damage>) {
        if self.0.is_empty() {
            return;
        }
        let part = part();
        let reported = self.sole_replicas().count();
        self.0.retain(|damage, suspect| {
            let is_cleared =
                part.as_ref() == Some(damage) || shard.engine.group_of_table(damage.sstable).is_none();
            suspect.retry != Some(ticket) && (suspect.sole_replicas.is_empty() || !is_cleared)
        });
        if self.sole_replicas().count() < reported {
            shard.notify(ShardNotice::StatusChanged);
        }
    }
}
