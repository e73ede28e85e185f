//! Checks each completed read against the read invariants.

use super::World;
use crate::checks::Invariant;
use crate::clients::owner;
use crate::invariants::{
    Read, blind_writes_supersede_older, one_writer_one_version, quorums_intersect, reads_are_durable,
    reads_see_acked_writes, retries_are_idempotent, sessions_are_monotonic, siblings_are_concurrent,
    strict_reads_are_monotonic, superseded_stays_hidden,
};
use anser_model::Level;

/// Whether a level involves only one data centre.
fn is_local(level: Level) -> bool {
    matches!(level, Level::LocalOne | Level::LocalQuorum)
}

impl World {
    /// Checks one read of client `c`.
    pub(super) fn judge_read(&mut self, c: usize, read: &Read<'_>, slot: usize, level: Level) {
        let results = [
            (Invariant::ReadsSeeAckedWrites, reads_see_acked_writes::check(&self.truth, read)),
            (Invariant::SiblingsAreConcurrent, siblings_are_concurrent::check(&self.truth, &read.shown)),
            (Invariant::RetriesMakeNoSibling, retries_are_idempotent::check(&self.truth, &read.shown)),
            (Invariant::SettledStaysSettled, superseded_stays_hidden::check(&self.truth, read)),
            (
                Invariant::SessionsGoForward,
                sessions_are_monotonic::check(&self.truth, read, &self.clients[c].sessions[slot]),
            ),
            (Invariant::QuorumsIntersect, quorums_intersect::check(&self.truth, read)),
            (Invariant::OlderWritesGo, blind_writes_supersede_older::check(&self.truth, read)),
        ];
        for (invariant, result) in results {
            self.judge(invariant, result);
        }
        if self.truth.slots[slot].supersedes && owner(slot, self.clients.len()).is_some() {
            let result = one_writer_one_version::check(&self.truth, read);
            self.judge(Invariant::OneWriterOneVersion, result);
        }
        let known_strict = self.truth.slots[slot].strict;
        for write in &read.shown {
            let aside = if known_strict { 0 } else { self.truth.fallbacks(slot, *write).len() };
            let holders = self.truth.acknowledgers(slot, *write).len() + aside;
            let result = reads_are_durable::check(&self.truth, read.start, *write, holders);
            self.judge(Invariant::ShownIsDurable, result);
        }
        let known = &self.truth.slots[slot];
        let meets_itself = 2 * read.start.needed > known.sites.len();
        if known.strict && meets_itself && !is_local(level) {
            self.judge(
                Invariant::StrictReadsNeverGoBack,
                strict_reads_are_monotonic::check(&self.truth, read),
            );
            self.clients[c].sessions[slot].saw.clone_from(&read.shown);
            let at = self.now();
            for version in &read.reply.versions {
                self.truth.slots[slot].shown.insert(&version.dot);
            }
            for write in &read.shown {
                self.truth.slots[slot].shown_writes.entry(*write).or_insert(at);
            }
        }
    }
}
