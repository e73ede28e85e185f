//! Performs the steps of the SDK's [`Watcher`](anser_proto::watch::Watcher), and checks its reports.

use super::env::Env;
use super::{micros, pages};
use crate::clients::{Client, Plan, WatchClient, Workload};
use crate::invariants::ranges_are_complete::{self, Cursor};
use crate::invariants::scans_are_complete::Requested;
use crate::invariants::{changes_are_reported, reports_are_reads};
use crate::recorder::{Invariant, Situation};
use anser_proto::client::{ClientRequest, GetReply, GetRequest, Outcome};
use anser_proto::range::RangeReply;
use anser_proto::retry::{Kind, OpError};
use anser_proto::watch::{Difference, RangeRead, Selection, WatchStep, earliest_expiry_ms};
use std::time::Duration;

/// Probability, per million, that a watch is restarted from its marker after a read during the faults.
const RESUMPTIONS: u64 = 30_000;

fn watch_of(client: &mut Client) -> &mut WatchClient {
    client.watch.as_mut().expect("a client that watches")
}

/// Starts a watch's next request.
pub(super) fn begin(env: &mut Env<'_>) -> Plan {
    let at = env.recorder.now();
    let mut plan = Plan { kind: Kind::Read, ..pages::plan(env, Workload::Watches) };
    let watch = watch_of(env.client);
    let request = match watch.watcher.next(Duration::from_micros(at)) {
        WatchStep::Pause(_) => unreachable!("the client wakes after its pause"),
        WatchStep::Wait { request, timeout } => {
            plan.timeout_us = micros(timeout);
            if let Some(ticket) = request.ticket {
                plan.workload = Workload::ParkedWait;
                plan.candidates = vec![env.oracle.node(&ticket.node)];
            }
            ClientRequest::Wait(Box::new(request))
        }
        WatchStep::Read => {
            if let Some(since) = watch.idle_since.take() {
                env.recorder
                    .verify(Invariant::ChangesAreReported, changes_are_reported::check_interval(at - since));
            }
            read_request(watch)
        }
    };
    watch.request = Some((request, at));
    plan
}

fn read_request(watch: &mut WatchClient) -> ClientRequest {
    let keyspace = watch.keyspace.clone();
    match &watch.selection {
        Selection::Key(key) => ClientRequest::Get(GetRequest { keyspace, key: key.clone(), level: None }),
        Selection::Range(keys) => {
            let start =
                || (RangeRead::new(keyspace, keys.clone(), None), Cursor::new(watch.slots.clone(), false));
            let (read, _) = watch.range_read.get_or_insert_with(start);
            ClientRequest::ScanRange(Box::new(read.request().expect("an unfinished read")))
        }
    }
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
    match result {
        Ok(Outcome::Ticket(ticket)) => watch.watcher.on_ticket(ticket, now),
        Ok(Outcome::Get(reply)) => {
            let result = get_done(env, reply, at);
            env.recorder.verify(Invariant::ReportsAreReads, result);
        }
        Ok(Outcome::Range(page)) => {
            let result = page_done(env, *page, at);
            env.recorder.verify(Invariant::ReportsAreReads, result);
        }
        Ok(other) => unreachable!("a watch got {other:?}"),
        Err(_) if matches!(request, ClientRequest::Wait(_)) => {
            env.recorder.sometimes(Situation::WaitFailed);
            watch.watcher.on_wait_failed(now);
        }
        Err(_) => {
            env.recorder.sometimes(Situation::WatchReadFailed);
            watch.watcher.on_read_failed(now);
            end_read(env);
        }
    }
    match watch_of(env.client).watcher.next(now) {
        WatchStep::Pause(pause) => micros(pause),
        WatchStep::Wait { .. } | WatchStep::Read => 0,
    }
}

fn get_done(env: &mut Env<'_>, reply: GetReply, at: u64) -> Result<(), String> {
    let GetReply { versions, receipt, .. } = reply;
    let watch = watch_of(env.client);
    watch.watcher.on_read(earliest_expiry_ms(&versions));
    let key = watch.selection.routing_key().clone();
    let contents = vec![(watch.slots[0], versions.clone())];
    let report = watch.marker.record_key(&key, &versions).then_some(Difference { key, versions });
    reports_are_reads::check(env.oracle, &mut watch.reported, &contents, report.as_slice())?;
    end_read(env);
    pages::check_keys(env, contents, Requested { at, level: None, has_fallbacks: receipt.fallbacks > 0 })
}

fn page_done(env: &mut Env<'_>, page: RangeReply, at: u64) -> Result<(), String> {
    let watch = watch_of(env.client);
    let (read, cursor) = watch.range_read.as_mut().expect("a read in progress");
    let contents = ranges_are_complete::check(env.oracle, cursor, &page)?;
    let reports = read.advance(page, &watch.marker).map_err(|error| error.to_string())?;
    for report in &reports {
        watch.marker.record(report);
        env.recorder.sometimes_if(Situation::RemovalReported, report.versions.is_empty());
    }
    reports_are_reads::check(env.oracle, &mut watch.reported, &contents, &reports)?;
    if read.request().is_none() {
        ranges_are_complete::check_end(cursor, u64::MAX)?;
        watch.watcher.on_read(read.expires_at_ms());
        end_read(env);
    }
    pages::check_keys(env, contents, Requested { at, level: None, has_fallbacks: false })
}

fn end_read(env: &mut Env<'_>) {
    let resumes = !env.is_healed && env.client.rng.chance(RESUMPTIONS);
    let watch = watch_of(env.client);
    watch.range_read = None;
    watch.reads += 1;
    watch.idle_since = Some(env.recorder.now());
    if resumes {
        env.recorder.sometimes(Situation::WatchResumed);
        watch.resume();
    }
}
