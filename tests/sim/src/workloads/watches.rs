//! Performs the steps of the SDK's [watchers](anser_proto::drivers::watch::WatchSteps), and checks their
//! reports.

use super::env::Env;
use super::{micros, pages};
use crate::clients::{Client, DeliveryPlan, RangeProgress, WatchClient, WatchRound, Watching, Workload};
use crate::invariants::ranges_are_complete::{self, Cursor};
use crate::invariants::scans_are_complete::Requested;
use crate::invariants::{changes_are_reported, reports_are_reads};
use crate::recorder::{Invariant, Situation};
use anser_proto::client::{ClientRequest, GetReply, GetRequest, Outcome};
use anser_proto::drivers::retry::{OpError, RetryKind};
use anser_proto::drivers::watch::{KeyDifference, ReadBy, WatchStep, earliest_expiry_ms};
use anser_proto::queries::range::{LISTED_KEYS_MAX, RangeReply, RangeRequest};
use anser_proto::queries::watch::WaitReply;
use std::collections::BTreeSet;
use std::time::Duration;

/// Probability, per million, that a watch is restarted from its marker after a round during the faults.
const RESUMPTIONS: u64 = 30_000;

fn watch_of(client: &mut Client) -> &mut WatchClient {
    client.watch.as_mut().expect("a client that watches")
}

/// Starts a watch's next request.
pub(super) fn begin(env: &mut Env<'_>) -> DeliveryPlan {
    let at = env.recorder.now();
    let watch = watch_of(env.client);
    let step = watch.steps().next(Duration::from_micros(at));
    let node = match (&step, &watch.watching) {
        (WatchStep::Wait { request, .. }, _) => request.ticket.map(|ticket| ticket.node),
        (_, Watching::Range(watcher)) if !watch.progress.has_left_node => watcher.node(),
        _ => None,
    };
    watch.pinned_to = node.map(|node| env.oracle.node(&node));
    let mut plan = DeliveryPlan { kind: RetryKind::Read, ..pages::plan(env, Workload::Watches) };
    let watch = watch_of(env.client);
    let request = match step {
        WatchStep::Pause(_) => unreachable!("the client wakes after its pause"),
        WatchStep::Wait { request, following, timeout } => {
            plan.timeout_us = micros(timeout);
            if request.ticket.is_some() {
                plan.workload = Workload::ParkedWait;
            }
            let is_patient = following.as_ref().is_some_and(|following| following.is_patient);
            env.recorder.sometimes_if(Situation::ReplicaUnheard, is_patient);
            ClientRequest::wait(request, following)
        }
        WatchStep::Read => match &watch.watching {
            Watching::Key { key, .. } => ClientRequest::Get(GetRequest {
                keyspace: watch.keyspace.clone(),
                key: key.clone(),
                level: None,
            }),
            Watching::Range(watcher) => {
                ClientRequest::ScanRange(Box::new(watcher.request().expect("an unfinished read")))
            }
        },
    };
    watch.request = Some((request, at));
    plan
}

/// The request of the next attempt.
pub(super) fn next_attempt(client: &mut Client) -> ClientRequest {
    let (request, _) = watch_of(client).request.as_ref().expect("a request in flight");
    request.clone()
}

/// Ends a request, and returns the pause before the next one.
pub(super) fn end(env: &mut Env<'_>, result: Result<Outcome, OpError>) -> u64 {
    let now = Duration::from_micros(env.recorder.now());
    let watch = watch_of(env.client);
    let (request, at) = watch.request.take().expect("a request in flight");
    match (request, result) {
        (ClientRequest::Wait(_) | ClientRequest::Follow(_), result) => {
            wait_done(env, result.ok().and_then(Outcome::into_wait_reply), at)
        }
        (_, Ok(Outcome::Get(reply))) => {
            let result = get_done(env, reply, at);
            env.recorder.verify(Invariant::ReportsAreReads, result);
        }
        (ClientRequest::ScanRange(request), Ok(Outcome::Range(page))) => {
            let result = page_done(env, &request, *page, at);
            env.recorder.verify(Invariant::ReportsAreReads, result);
        }
        (_, Ok(other)) => unreachable!("a watch got {other:?}"),
        // Like the SDK, the client tries the other nodes before it reports the failure.
        (_, Err(_)) if watch.pinned_to.is_some() => watch.progress.has_left_node = true,
        (_, Err(_)) => {
            env.recorder.sometimes(Situation::WatchReadFailed);
            watch.steps().on_read_failed(now);
            watch.progress.has_left_node = false;
            watch.progress.unheard_us = 0;
        }
    }
    let watch = watch_of(env.client);
    if watch.idle_since.is_none() && watch.steps().next(now) != WatchStep::Read {
        end_round(env);
    }
    match watch_of(env.client).steps().next(now) {
        WatchStep::Pause(pause) => micros(pause),
        WatchStep::Wait { .. } | WatchStep::Read => 0,
    }
}

fn wait_done(env: &mut Env<'_>, reply: Option<WaitReply>, at: u64) {
    let now = env.recorder.now();
    let watch = watch_of(env.client);
    let progress = &mut watch.progress;
    progress.has_journals = false;
    if let Some(WaitReply::Changes(changes)) = &reply {
        progress.has_journals = true;
        progress.unheard_us += now - at;
        env.recorder
            .verify(Invariant::ChangesAreReported, changes_are_reported::check_unheard(progress.unheard_us));
        env.recorder
            .sometimes_if(Situation::JournalGap, changes.keys.is_none() && !progress.listed.is_empty());
        if changes.replicas.iter().all(|(_, position)| position.is_some()) {
            progress.round = Some(WatchRound { asked_at: at, read: BTreeSet::new() });
            progress.unheard_us = 0;
        }
    } else {
        progress.unheard_us = 0;
    }
    let has_reply = reply.is_some();
    env.recorder.sometimes_if(Situation::WaitFailed, !has_reply);
    watch.steps().on_wait(reply, Duration::from_micros(now));
    if (has_reply || watch.steps().next(Duration::from_micros(now)) == WatchStep::Read)
        && let Some(since) = watch.idle_since.take()
    {
        env.recorder.verify(Invariant::ChangesAreReported, changes_are_reported::check_interval(now - since));
    }
}

fn get_done(env: &mut Env<'_>, reply: GetReply, at: u64) -> Result<(), String> {
    let GetReply { versions, receipt, .. } = reply;
    let watch = watch_of(env.client);
    let Watching::Key { key, watcher, marker } = &mut watch.watching else {
        unreachable!("a range got a key")
    };
    watcher.on_read(earliest_expiry_ms(&versions));
    let contents = vec![(watch.slots[0], versions.clone())];
    let report = marker.record_key(key, &versions).then(|| KeyDifference { key: key.clone(), versions });
    reports_are_reads::check(env.oracle, &mut watch.reported, &contents, report.as_slice())?;
    pages::check_keys(env, contents, Requested { at, level: None, has_fallbacks: receipt.fallbacks > 0 })
}

fn page_done(env: &mut Env<'_>, request: &RangeRequest, page: RangeReply, at: u64) -> Result<(), String> {
    let watch = watch_of(env.client);
    let Watching::Range(watcher) = &mut watch.watching else { unreachable!("a key got a page") };
    let is_requested = |slot: &usize| request.keys.contains(env.oracle.slots[*slot].key.as_bytes());
    let mut cursor = Cursor::new(watch.slots.iter().copied().filter(is_requested).collect(), false);
    let contents = ranges_are_complete::check(env.oracle, &mut cursor, &page)?;
    let read_by = if watch.progress.has_left_node { ReadBy::Other } else { ReadBy::Preferred };
    let page = watcher.compare(page).map_err(|error| error.to_string())?;
    let reports = watcher.advance(page, read_by, Duration::from_micros(env.recorder.now()));
    for report in &reports {
        watcher.record(report);
        env.recorder.sometimes_if(Situation::RemovalReported, report.versions.is_empty());
    }
    reports_are_reads::check(env.oracle, &mut watch.reported, &contents, &reports)?;

    let is_rescan = request.listed_max == LISTED_KEYS_MAX;
    env.recorder.sometimes_if(Situation::ChangesNamed, !is_rescan);
    env.recorder.sometimes_if(Situation::WatchReadElsewhere, read_by == ReadBy::Other);
    note_page(&mut watch.progress, contents.iter().map(|(slot, _)| *slot), is_rescan);
    if watcher.take_listing_end() && watch.progress.listed.len() < watch.slots.len() {
        return Err(format!("the first listing ended after only {:?}", watch.progress.listed));
    }
    pages::check_keys(env, contents, Requested { at, level: None, has_fallbacks: false })
}

fn note_page(progress: &mut RangeProgress, slots: impl Iterator<Item = usize>, is_rescan: bool) {
    let is_doubted = std::mem::take(&mut progress.has_left_node);
    for slot in slots {
        progress.listed.insert(slot);
        if let Some(round) = &mut progress.round {
            round.read.insert(slot);
        }
        if is_doubted {
            progress.doubted.insert(slot);
        } else {
            progress.doubted.remove(&slot);
        }
    }
    progress.pages += 1;
    if is_rescan {
        progress.rescanned_pages += 1;
        progress.unheard_us = 0;
    }
}

fn end_round(env: &mut Env<'_>) {
    let result = check_unread_keys(env);
    env.recorder.verify(Invariant::ChangesAreReported, result);
    let resumes = !env.is_healed && env.client.rng.chance(RESUMPTIONS);
    let watch = watch_of(env.client);
    watch.rounds += 1;
    watch.idle_since = Some(env.recorder.now());
    if resumes {
        env.recorder.sometimes(Situation::WatchResumed);
        watch.resume();
    }
}

/// Checks the reports of the keys that a complete round has not read, as if it had read them (I-83).
fn check_unread_keys(env: &mut Env<'_>) -> Result<(), String> {
    let watch = watch_of(env.client);
    let Some(WatchRound { asked_at, read }) = watch.progress.round.take() else { return Ok(()) };
    if matches!(&watch.watching, Watching::Range(watcher) if watcher.request().is_some()) {
        return Ok(());
    }
    let unread =
        watch.slots.iter().filter(|slot| !read.contains(slot) && !watch.progress.doubted.contains(slot));
    let contents = unread.map(|slot| (*slot, watch.reported.versions(*slot).to_vec())).collect();
    pages::check_keys(env, contents, Requested { at: asked_at, level: None, has_fallbacks: false })
        .map_err(|why| format!("a watch did not read a changed key: {why}"))
}
