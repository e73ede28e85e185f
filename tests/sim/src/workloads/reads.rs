//! Checks each completed read against the read invariants.

use super::env::Env;
use crate::clients::owner;
use crate::invariants::{
    Read, blind_writes_supersede_older, later_blind_writes_win, one_writer_one_version, own_writes_are_read,
    quorums_intersect, reads_are_durable, reads_see_acked_writes, retries_are_idempotent,
    sessions_are_monotonic, siblings_are_concurrent, strict_reads_are_monotonic, superseded_stays_hidden,
};
use crate::recorder::{Invariant, Recorder, Situation};
use anser_model::Level;
use anser_proto::drivers::site::is_local;

/// Checks one read of a client.
pub(super) fn verify_read(env: &mut Env<'_>, read: &Read<'_>, slot: usize, level: Level) {
    let results = [
        (Invariant::ReadsSeeAckedWrites, reads_see_acked_writes::check(env.oracle, read)),
        (Invariant::SiblingsAreConcurrent, siblings_are_concurrent::check(env.oracle, &read.shown)),
        (Invariant::RetriesAreIdempotent, retries_are_idempotent::check(env.oracle, &read.shown)),
        (Invariant::SupersededStaysHidden, superseded_stays_hidden::check(env.oracle, read)),
        (
            Invariant::SessionsAreMonotonic,
            sessions_are_monotonic::check(env.oracle, read, &env.client.sessions[slot].history),
        ),
        (Invariant::QuorumsIntersect, quorums_intersect::check(env.oracle, read)),
        (Invariant::BlindWritesSupersedeOlder, blind_writes_supersede_older::check(env.oracle, read)),
    ];
    for (invariant, result) in results {
        env.recorder.verify(invariant, result);
    }
    if env.oracle.slots[slot].supersedes && owner(slot, env.profile.clients).is_some() {
        env.recorder.verify(Invariant::OneWriterOneVersion, one_writer_one_version::check(env.oracle, read));
    }
    if let Some(operation) = &env.client.site
        && operation.is_guaranteed
    {
        let result = own_writes_are_read::check(env.oracle, read, &operation.own_writes);
        env.recorder.verify(Invariant::OwnWritesAreRead, result);
    }
    if env.profile.has_exact_clocks {
        env.recorder.verify(Invariant::LaterBlindWritesWin, later_blind_writes_win::check(env.oracle, read));
    }
    let known_strict = env.oracle.slots[slot].strict;
    for write in &read.shown {
        let fallback_holders = if known_strict { 0 } else { env.oracle.fallbacks(slot, *write).len() };
        let holders = env.oracle.acknowledgers(slot, *write).len() + fallback_holders;
        let result = reads_are_durable::check(env.oracle, read, *write, holders);
        env.recorder.verify(Invariant::ReadsAreDurable, result);
    }
    let known = &env.oracle.slots[slot];
    let meets_itself = 2 * read.start.needed > known.sites.len();
    if known.strict && meets_itself && !is_local(level) {
        env.recorder
            .verify(Invariant::StrictReadsAreMonotonic, strict_reads_are_monotonic::check(env.oracle, read));
        env.client.sessions[slot].history.saw.clone_from(&read.shown);
        let at = env.recorder.now();
        for version in &read.reply.versions {
            env.oracle.slots[slot].shown.insert(&version.dot);
        }
        for write in &read.shown {
            env.oracle.slots[slot].shown_writes.entry(*write).or_insert(at);
        }
    }
}

/// Counts the coverage situations of a read.
pub(super) fn cover_read(recorder: &mut Recorder, read: &Read<'_>) {
    recorder.sometimes_if(Situation::Siblings, read.shown.len() > 1);
    let deleted = read.shown.is_empty() && !read.context.is_empty();
    recorder.sometimes_if(Situation::Deleted, deleted);
}
