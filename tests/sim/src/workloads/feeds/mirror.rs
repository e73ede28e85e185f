//! Applies the events of a change feed to a mirror as an application would, and checks the result.

use crate::clients::Consumer;
use crate::invariants::{feed_rounds_are_complete, feeds_never_go_back, no_phantom_values};
use crate::oracle::Oracle;
use crate::oracle::snapshots::{RevisedValue, RoundMirror};
use crate::recorder::{Invariant, Situation};
use crate::workloads::env::Env;
use crate::workloads::history;
use anser_proto::client::ShownVersion;
use anser_proto::drivers::feed::{RawBatch, RawChange};
use anser_proto::feed::read::FeedPosition;
use anser_proto::queries::scan::KeyContent;

/// Applies the first `events` events of a batch, whose round began at `started_at`.
pub(super) fn apply(
    env: &mut Env<'_>,
    consumer: &mut Consumer,
    batch: &RawBatch,
    events: usize,
    started_at: u64,
) {
    if events > 0 {
        consumer.rounds_since_event = 0;
    }
    let mut unreported: Vec<usize> = consumer.mirror.keys().copied().collect();
    for change in batch.changes.iter().take(events) {
        let Some((slot, versions)) = parse(env.oracle, &unreported, change) else {
            let message = format!("client {} got a repeated, misplaced or malformed {change:?}", env.number);
            return env.recorder.verify(Invariant::FeedRoundsAreComplete, Err(message));
        };
        unreported.retain(|other| *other != slot);
        consumer.changes += 1;
        if env.oracle.slots[slot].is_register {
            history::record_scanned(env.oracle, env.recorder, slot, versions, started_at);
        } else {
            let is_erased = |serial: &u64| env.oracle.writes[*serial as usize].must_stay_deleted;
            let was_erased = versions.is_empty() && consumer.mirror[&slot].serials.iter().any(is_erased);
            env.recorder.sometimes_if(Situation::FeedReportedErased, was_erased);
        }
        store(env, consumer, slot, versions);
    }
    for range in batch.resyncs.iter().take(events.saturating_sub(batch.changes.len())) {
        env.log(|| format!("feed resynchronizes {} to {}", range.start, range.end));
        consumer.resyncs += 1;
        for &slot in &unreported {
            if range.contains(&position_of(env.oracle, slot)) {
                env.recorder
                    .sometimes_if(Situation::FeedResyncDeleted, !consumer.mirror[&slot].versions.is_empty());
                store(env, consumer, slot, &[]);
            }
        }
    }
}

/// The slot and the versions of a change. `None` unless it is a valid report of one of `slots`.
fn parse<'a>(oracle: &Oracle, slots: &[usize], change: &'a RawChange) -> Option<(usize, &'a [ShownVersion])> {
    let slot = slots.iter().copied().find(|slot| oracle.slots[*slot].key == change.key)?;
    let versions: &[ShownVersion] = match &change.content {
        None => &[],
        Some(KeyContent::Values(versions)) if !versions.is_empty() => versions,
        Some(_) => return None,
    };
    (change.position == position_of(oracle, slot)).then_some((slot, versions))
}

fn position_of(oracle: &Oracle, slot: usize) -> FeedPosition {
    let known = &oracle.slots[slot];
    let (partition, hash) = oracle.initial.position_of(known.keyspace, &known.key);
    FeedPosition::of_key(partition, hash.0, &known.key, oracle.initial.is_grouped(known.keyspace))
}

/// Checks and stores the new state of a key.
fn store(env: &mut Env<'_>, consumer: &mut Consumer, slot: usize, versions: &[ShownVersion]) {
    let serials = match serials_of(env.oracle, slot, versions) {
        Ok(serials) => serials,
        Err(why) => return env.recorder.verify(Invariant::NoPhantomValues, Err(why)),
    };
    env.log(|| format!("feed sets key {slot} to {serials:?}"));
    let is_guaranteed = is_guaranteed(env.oracle, consumer, slot);
    if is_guaranteed {
        let result = feeds_never_go_back::check(env.oracle, slot, &consumer.mirror[&slot], &serials);
        let result = result.map_err(|why| consumer.explain(env.oracle, env.number, slot, &why));
        env.recorder.verify(Invariant::FeedsNeverGoBack, result);
    }
    let mirrored = consumer.mirror.get_mut(&slot).expect("a key of the part");
    if is_guaranteed {
        mirrored.seen.extend(&serials);
    } else {
        mirrored.seen.clear();
    }
    mirrored.serials = serials;
    mirrored.versions = versions.to_vec();
    mirrored.reported_at = env.recorder.now();
}

fn serials_of(oracle: &Oracle, slot: usize, versions: &[ShownVersion]) -> Result<Vec<u64>, String> {
    if oracle.slots[slot].is_typed {
        return Ok(Vec::new());
    }
    if oracle.slots[slot].is_register {
        return Ok(versions.iter().map(|version| version.dot.counter).collect());
    }
    let writes = no_phantom_values::check_versions(oracle, slot, versions)?;
    Ok(writes.into_iter().map(|write| write as u64).collect())
}

/// Whether a key is checked throughout the run. The others are only compared at its end.
fn is_guaranteed(oracle: &Oracle, consumer: &Consumer, slot: usize) -> bool {
    if oracle.slots[slot].is_register {
        return true;
    }
    !oracle.slots[slot].is_typed
        && consumer.site.as_ref().is_none_or(|site| !oracle.has_sole_replica_in(slot, site))
}

/// Copies the mirror of a linearizable keyspace after the last batch of a round.
pub(super) fn copy(oracle: &Oracle, consumer: &Consumer, batch: &RawBatch) -> RoundMirror {
    let value = |version: &ShownVersion| RevisedValue {
        revision: version.dot.counter,
        expires_at_ms: version.expires_at_ms,
    };
    let keys = consumer
        .mirror
        .iter()
        .map(|(slot, mirrored)| (oracle.slots[*slot].key.clone(), mirrored.versions.first().map(value)));
    RoundMirror { keyspace: consumer.source.keyspace_id, cursor: batch.cursor.clone(), keys: keys.collect() }
}

/// Checks the mirror at the end of a round.
pub(super) fn end_round(env: &mut Env<'_>, consumer: &mut Consumer) {
    consumer.rounds_since_event += 1;
    env.recorder.sometimes_if(Situation::FeedRoundInFaults, !env.is_healed);
    let round = consumer.round.take().expect("a round begins before it ends");
    let oracle = &*env.oracle;
    for (&slot, mirrored) in &consumer.mirror {
        if !is_guaranteed(oracle, consumer, slot) {
            continue;
        }
        let start = &round.keys[&slot];
        let result = feed_rounds_are_complete::check(oracle, slot, start, consumer.site.as_ref(), mirrored);
        let result = result.map_err(|why| {
            let states: Vec<String> = start.states().map(|state| oracle.describe_state(state)).collect();
            let why = format!("{why}; the round began at {} us with {states:?}", round.at);
            consumer.explain(oracle, env.number, slot, &why)
        });
        env.recorder.verify(Invariant::FeedRoundsAreComplete, result);
    }
}
