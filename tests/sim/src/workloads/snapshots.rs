//! Clients that take one snapshot of all linearizable keyspaces after another, and read each as a backup
//! does. Every request goes to a random coordinator.

mod exact;

use super::env::Env;
use super::pages;
use crate::clients::{Client, DeliveryPlan, Reading, SnapshotClient, Workload};
use crate::invariants::snapshots_are_consistent;
use crate::kernel::{MS, SECOND};
use crate::oracle::Oracle;
use crate::oracle::snapshots::ContentOrigin;
use crate::recorder::{Invariant, Situation};
use anser_model::{KeyspaceId, KeyspaceName, PartitionId};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::drivers::retry::{Cause, OpError};
use anser_proto::drivers::snapshot::{ContentReader, ReadStep, ResolvedKey, WholeContent};
use anser_proto::queries::scan::KeySelection;
use anser_proto::queries::snapshot::{
    Cut, KeyPage, PinQuorum, ReadKeys, ReadPages, SnapshotReply, SnapshotRequest,
};
use bytes::Bytes;

/// The timeout of a cut, which lets its coordinator wait for as long as it would in a real cluster.
const CUT_TIMEOUT_US: u64 = 6 * SECOND;
/// Mean time between two snapshots, and between two requests of one.
const BETWEEN_SNAPSHOTS_US: u64 = 120 * MS;
const THINK_US: u64 = 2 * MS;
/// Probability, per million and request, of a stall, and the same after a cut during a move. A stall is long
/// enough for moves, sweeps and tombstone GC.
const STALLS: u64 = 5_000;
const STALLS_IN_MOVE: u64 = 400_000;
const STALL_US: u64 = SECOND;
/// Probability, per million and snapshot, that the client dies instead of releasing the pins.
const DEATHS: u64 = 20_000;
const RENEWAL_US: u64 = SECOND;
/// A snapshot is given up after this many consecutive failures.
const FAILURES_MAX: u32 = 3;

fn state(client: &mut Client) -> &mut SnapshotClient {
    client.snapshots.as_mut().expect("a client of snapshots")
}

fn name_of(oracle: &Oracle, keyspace: KeyspaceId) -> KeyspaceName {
    oracle.newest.keyspace_by_id(keyspace).expect("a keyspace under test").name.clone()
}

/// Starts a client's next request. Random snapshots end with the faults.
pub(super) fn begin(env: &mut Env<'_>) -> Option<DeliveryPlan> {
    let request = continue_reading(env).or_else(|| {
        let keyspaces = env.oracle.newest.linearizable.iter().map(|id| (*id, name_of(env.oracle, *id)));
        (!env.is_healed || state(env.client).is_asked).then(|| SnapshotRequest::Take(keyspaces.collect()))
    })?;
    let mut plan = pages::plan(env, Workload::Snapshots);
    if matches!(request, SnapshotRequest::Take(_)) {
        plan.timeout_us = CUT_TIMEOUT_US;
        state(env.client).mirror = if env.is_healed { None } else { env.oracle.snapshots.mirror.clone() };
    }
    state(env.client).request = Some(request);
    Some(plan)
}

pub(super) fn next_attempt(client: &mut Client) -> ClientRequest {
    ClientRequest::Snapshot(Box::new(state(client).request.clone().expect("a request in flight")))
}

/// The next request for the current snapshot. Checks the snapshot once it has been read.
fn continue_reading(env: &mut Env<'_>) -> Option<SnapshotRequest> {
    let mut reading = state(env.client).reading.take()?;
    let now = env.recorder.now();
    if !reading.has_ended {
        let request = if now - reading.renewed_at > RENEWAL_US {
            reading.renewed_at = now;
            Some(SnapshotRequest::Renew(reading.cut.pins.clone()))
        } else {
            next_read(env.oracle, &mut reading).or_else(|| exact::next_read(env, &mut reading))
        };
        if request.is_some() {
            state(env.client).reading = Some(reading);
            return request;
        }
        check(env, &reading);
    }
    let dies = !env.is_healed && env.client.rng.chance(DEATHS);
    (!dies && !state(env.client).leaves_pins).then_some(SnapshotRequest::Release(reading.cut.pins))
}

/// The request for the next page of a collection or of keys; `None` if the snapshot is complete.
fn next_read(oracle: &Oracle, reading: &mut Reading) -> Option<SnapshotRequest> {
    loop {
        let keyspace_id = *reading.keyspaces.front()?;
        let keyspace = name_of(oracle, keyspace_id);
        let quorum =
            |partition| pins_to_read(&reading.cut, keyspace_id, partition, reading.has_fixed_quorums);
        if let Some((key, reader)) = reading.unread.front_mut() {
            let key = key.clone();
            match reader.whole().expect("valid content") {
                ReadStep::Load(pages) => {
                    let partition = oracle.initial.partition_of(keyspace_id, &key);
                    let quorum = quorum(partition);
                    let read = ReadPages { keyspace, keyspace_id, partition, key, pages, quorum };
                    return Some(SnapshotRequest::ReadPages(read));
                }
                ReadStep::Done(WholeContent::Entry(entry)) => {
                    reading.unread.pop_front();
                    let earlier = reading.contents.insert((keyspace_id, key), entry);
                    assert!(earlier.is_none(), "a snapshot has a key twice");
                }
                ReadStep::Done(WholeContent::Large(_)) => unreachable!("simulated collections are small"),
            }
        } else if reading.partition.0 < oracle.initial.partitions {
            let keys = KeySelection {
                keyspace: keyspace_id,
                partition: reading.partition,
                first: reading.from.position,
                last: u32::MAX,
                prefix: Bytes::new(),
                has_values: true,
                defers_large: false,
            };
            let from = reading.from.key.clone();
            let quorum = quorum(reading.partition);
            return Some(SnapshotRequest::ReadKeys(ReadKeys { keyspace, keys, from, quorum }));
        } else if let Some(resolved) = reading.resolver.next_deferred().expect("valid content") {
            add(reading, resolved);
        } else {
            reading.end_keyspace();
        }
    }
}

fn pins_to_read(cut: &Cut, keyspace: KeyspaceId, partition: PartitionId, is_fixed: bool) -> PinQuorum {
    let mut quorum = cut.quorum(keyspace, partition).expect("a quorum");
    if is_fixed {
        quorum.sets.truncate(1);
        let majority = quorum.needed();
        quorum.sets[0].pins.truncate(majority);
    }
    quorum
}

fn add(reading: &mut Reading, ResolvedKey { key, content }: ResolvedKey) {
    reading.unread.push_back((key, ContentReader::new(content)));
}

/// Ends a request, and returns the pause before the next one.
pub(super) fn end(env: &mut Env<'_>, result: Result<Outcome, OpError>) -> u64 {
    let client = env.client.snapshots.as_mut().expect("a client of snapshots");
    let request = client.request.take().expect("a request in flight");
    if let Err(OpError { cause: Cause::Denied(Failure::Declined(objection)), .. }) = &result {
        let refused = format!("{request:?} was declined: {objection}");
        env.recorder.verify(Invariant::SnapshotsAreConsistent, Err(refused));
    }
    let reply = match result {
        Ok(Outcome::Snapshot(reply)) => Some(*reply),
        Ok(_) | Err(_) => None,
    };
    match (reply, &mut client.reading) {
        (Some(SnapshotReply::Taken(cut)), reading) => {
            let keyspaces = env.oracle.newest.linearizable.iter().copied().collect();
            let reading = reading.insert(Reading::new(cut, keyspaces, env.recorder.now()));
            if let Some(mirror) = client.mirror.take() {
                exact::begin(reading, mirror, &mut env.client.rng);
            }
        }
        (_, None) => return env.client.rng.wait(BETWEEN_SNAPSHOTS_US),
        (None, Some(reading)) => {
            reading.failures += 1;
            reading.has_ended = reading.failures >= FAILURES_MAX;
        }
        (Some(reply), Some(reading)) => {
            env.recorder.sometimes_if(Situation::SnapshotLost, reply == SnapshotReply::Lost);
            env.recorder.sometimes_if(Situation::PinnedPagesRead, matches!(reply, SnapshotReply::Pages(_)));
            take_reply(reading, &request, reply);
        }
    }
    let is_cut_in_move = matches!(request, SnapshotRequest::Take(_)) && !env.oracle.newest.moves.is_empty();
    let stalls =
        !env.is_healed && env.client.rng.chance(if is_cut_in_move { STALLS_IN_MOVE } else { STALLS });
    env.client.rng.wait(if stalls { STALL_US } else { THINK_US })
}

fn take_reply(reading: &mut Reading, request: &SnapshotRequest, reply: SnapshotReply) {
    match (request, reply) {
        (SnapshotRequest::ReadKeys(_), SnapshotReply::Keys(KeyPage { entries, next })) => {
            for pinned in entries {
                if let Some(resolved) = reading.resolver.observe(pinned).expect("valid content") {
                    add(reading, resolved);
                }
            }
            reading.partition.0 += u16::from(next.is_none());
            reading.from = next.unwrap_or_default();
            reading.failures = 0;
        }
        (SnapshotRequest::ReadPages(read), SnapshotReply::Pages(pages)) => {
            let (_, reader) = reading.unread.front_mut().expect("a collection that lacks pages");
            reader.add_pages(&read.pages, pages).expect("the requested pages");
            reading.failures = 0;
        }
        (SnapshotRequest::ReadChanges(read), SnapshotReply::Changes(page)) => {
            exact::take_page(reading, read, page)
        }
        (SnapshotRequest::ReadChanges(_), SnapshotReply::NotContinuous) => reading.exact = None,
        (SnapshotRequest::Renew(_), SnapshotReply::Done) => {}
        (_, SnapshotReply::Lost) => reading.has_ended = true,
        (request, reply) => panic!("{request:?} was answered with {reply:?}"),
    }
}

fn check(env: &mut Env<'_>, reading: &Reading) {
    let history = env.oracle.history_of(&reading.cut);
    let result = snapshots_are_consistent::check(history, &reading.contents);
    let origins = result.as_deref().unwrap_or_default();
    let has_moved =
        env.oracle.register_slots().any(|slot| env.oracle.slots[slot].moved > history.ring_version);
    env.recorder.sometimes(Situation::SnapshotCompleted);
    env.recorder.sometimes_if(Situation::SnapshotSpannedMove, has_moved);
    env.recorder.sometimes_if(Situation::SnapshotHadUndecided, origins.contains(&ContentOrigin::Undecided));
    env.recorder.sometimes_if(Situation::SnapshotInstalledDraft, origins.contains(&ContentOrigin::Draft));
    env.recorder.sometimes_if(Situation::SnapshotOmittedExpired, origins.contains(&ContentOrigin::Expired));
    env.recorder.verify(Invariant::SnapshotsAreConsistent, result.map(drop));
    state(env.client).is_asked = false;
}
