//! A member wants this node to refuse what is older than something: all of its shards are asked, and it hears once all do.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_model::{GcGeneration, Hlc, RingVersion};
use anser_proto::sync::SyncReply;
use anser_proto::{Address, OpId, Tick};

/// Most that are under way at once.
const FENCINGS_MAX: usize = 256;

/// One of them.
#[derive(Debug)]
struct Fencing {
    asker: (Address, OpId, Tick),
    left: BTreeSet<u32>,
    gc_generation: GcGeneration,
    floor: Hlc,
    generation: u64,
    since: RingVersion,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Fencings {
    last: u64,
    under_way: Vec<(u64, Fencing)>,
}

impl Fencings {
    /// Somebody wants so. Its number, for the questions to the shards; none if too many do.
    pub fn begin(&mut self, now: Tick, asker: (Address, OpId, Tick), shards: BTreeSet<u32>) -> Option<u64> {
        self.under_way.retain(|(_, fencing)| fencing.asker.2 > now);
        if self.under_way.len() >= FENCINGS_MAX || shards.is_empty() {
            return None;
        }
        self.last += 1;
        let (gc_generation, floor) = (GcGeneration(0), Hlc(u64::MAX));
        let fencing = Fencing {
            asker,
            left: shards,
            gc_generation,
            floor,
            generation: 0,
            since: RingVersion(u64::MAX),
        };
        self.under_way.push((self.last, fencing));
        Some(self.last)
    }

    /// A shard has answered: whom to tell what, once all have.
    pub fn hear(
        &mut self,
        number: u64,
        shard: u32,
        reply: &SyncReply,
    ) -> Option<((Address, OpId, Tick), SyncReply)> {
        let SyncReply::Fenced { gc_generation, floor, generation, since } = reply else { return None };
        let at = self.under_way.iter().position(|(known, _)| *known == number)?;
        let (_, fencing) = self.under_way.get_mut(at)?;
        if !fencing.left.remove(&shard) {
            return None;
        }
        // The least that holds of all, but for the round: none is above the highest.
        fencing.gc_generation = fencing.gc_generation.max(*gc_generation);
        fencing.floor = fencing.floor.min(*floor);
        fencing.since = fencing.since.min(*since);
        fencing.generation = fencing
            .generation
            .wrapping_mul(31)
            .wrapping_add(generation.wrapping_mul(u64::from(shard) * 2 + 1));
        if !fencing.left.is_empty() {
            return None;
        }
        let (_, Fencing { asker, gc_generation, floor, generation, since, .. }) =
            self.under_way.swap_remove(at);
        Some((asker, SyncReply::Fenced { gc_generation, floor, generation, since }))
    }

    /// A shard can't: whom to tell.
    pub fn fail(&mut self, number: u64) -> Option<(Address, OpId, Tick)> {
        let at = self.under_way.iter().position(|(known, _)| *known == number)?;
        Some(self.under_way.swap_remove(at).1.asker)
    }
}
