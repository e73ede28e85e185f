//! Suspects: parts of SSTables that the disk fails to read, even after retries.
//!
//! An I/O error may be transient, and may affect all replicas if they share a storage system.
//!
//! Invariant: a suspect is not treated as corrupt until the other replicas have been read in full, for all
//! keys that this would cost. Until then the shard serves the keys that it can read, and refuses the rest.
//! The block is then read again, and counts as corrupt only if that fails too.
//!
//! Deliberately absent: persistence. A restart clears all suspicions.

use super::holes::{on_corruption, spans_of};
use crate::shard::{Shard, ShardNotice};
use alloc::collections::{BTreeMap, BTreeSet};
use anser_machine::{Damage, FetchId, Now, Outbox};
use anser_proto::Tick;
use anser_proto::replicate::KeySpan;

/// How long a full read of the other replicas remains valid as evidence.
const VERIFIED_MS: u64 = 600_000;
/// Maximum number of suspects. Further ones are found again by later reads.
const SUSPECTS_MAX: usize = 256;

#[derive(Debug)]
struct Suspect {
    /// The keys whose other replicas have not been read in full yet.
    unverified: BTreeSet<KeySpan>,
    /// When the last of them were verified.
    verified_at: Tick,
    /// The ticket of the final attempt to read the part.
    retry: Option<FetchId>,
}

/// The suspects of a shard.
#[derive(Debug, Default)]
pub(crate) struct Suspects(BTreeMap<Damage, Suspect>);

impl Suspects {
    /// Records a read error, and treats it as corruption if the other replicas are verified. Returns whether
    /// lookups now avoid the part.
    pub fn add(&mut self, shard: &mut Shard, now: Now, damage: Damage, out: &mut Outbox) -> bool {
        let at_stake = shard.engine.extent_of(&damage).and_then(|extent| spans_of(shard, &extent));
        let (Ok(ring), Some(spans)) = (shard.serving(), at_stake) else {
            return false;
        };
        self.0
            .retain(|_, old| !old.unverified.is_empty() || now.tick <= old.verified_at.plus_ms(VERIFIED_MS));
        if self.0.len() >= SUSPECTS_MAX && !self.0.contains_key(&damage) {
            return false;
        }
        // A replica that is being rebuilt is incomplete anyway.
        let is_intact = |keys: &KeySpan| ring.holds(keys.partition) && shard.status.serves(keys.partition);
        let suspect = self.0.entry(damage.clone()).or_insert_with(|| Suspect {
            unverified: spans.into_iter().filter(is_intact).collect(),
            verified_at: now.tick,
            retry: None,
        });
        shard.notify(ShardNotice::StatusChanged);
        if !suspect.unverified.is_empty() {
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

    /// A block read has ended. If it was a retry, its block is no longer suspect.
    pub fn on_fetched(&mut self, ticket: FetchId) {
        self.0.retain(|_, suspect| suspect.retry != Some(ticket));
    }
}
