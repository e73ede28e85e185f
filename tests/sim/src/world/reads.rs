//! Checks each completed read against the read invariants.

use super::World;
use crate::clients::owner;
use crate::invariants::{
    Read, blind_writes_supersede_older, one_writer_one_version, quorums_intersect, reads_are_durable,
    reads_see_acked_writes, retries_are_idempotent, sessions_are_monotonic, siblings_are_concurrent,
    strict_reads_are_monotonic, superseded_stays_hidden,
};
use crate::recorder::checks::Invariant;
use anser_model::Level;

/// Whether a level involves only one data centre.
fn is_local(level: Level) -> bool {
    matches!(level, Level::LocalOne | Level::LocalQuorum)
}

impl World {
    /// Checks one read of client `c`.
    pub(super) fn verify_read(&mut self, c: usize, read: &Read<'_>, slot: usize, level: Level) {
        let results = [
            (Invariant::ReadsSeeAckedWrites, reads_see_acked_writes::check(&self.oracle, read)),
            (Invariant::SiblingsAreConcurrent, siblings_are_concurrent::check(&self.oracle, &read.shown)),
            (Invariant::RetriesAreIdempotent, retries_are_idempotent::check(&self.oracle, &read.shown)),
            (Invariant::SupersededStaysHidden, superseded_stays_hidden::check(&self.oracle, read)),
            (
                Invariant::SessionsAreMonotonic,
                sessions_are_monotonic::check(&self.oracle, read, &self.clients[c].sessions[slot]),
            ),
            (Invariant::QuorumsIntersect, quorums_intersect::check(&self.oracle, read)),
            (Invariant::BlindWritesSupersedeOlder, blind_writes_supersede_older::check(&self.oracle, read)),
        ];
        for (invariant, result) in results {
            self.verify(invariant, result);
        }
        if self.oracle.slots[slot].supersedes && owner(slot, self.clients.len()).is_some() {
            self.verify(Invariant::OneWriterOneVersion, one_writer_one_version::check(&self.oracle, read));
        }
        let known_strict = self.oracle.slots[slot].strict;
        for write in &read.shown {
            let fallback_holders = if known_strict { 0 } else { self.oracle.fallbacks(slot, *write).len() };
            let holders = self.oracle.acknowledgers(slot, *write).len() + fallback_holders;
            let result = reads_are_durable::check(&self.oracle, read, *write, holders);
            self.verify(Invariant::ReadsAreDurable, result);
        }
        let known = &self.oracle.slots[slot];
        let meets_itself = 2 * read.start.needed > known.sites.len();
        if known.strict && meets_itself && !is_local(level) {
            self.verify(
                Invariant::StrictReadsAreMonotonic,
                strict_reads_are_monotonic::check(&self.oracle, read),
            );
            self.clients[c].sessions[slot].saw.clone_from(&read.shown);
            let at = self.now();
            for version in &read.reply.versions {
                self.oracle.slots[slot].shown.insert(&version.dot);
            }
            for write in &read.shown {
                self.oracle.slots[slot].shown_writes.entry(*write).or_insert(at);
            }
        }
    }
}
