//! Consumers of change feeds. Each sends its driver's requests one at a time, in random order and to random
//! coordinators. During the faults it stalls, and crashes between two requests or within a batch.

mod mirror;

use super::env::Env;
use super::pages;
use crate::clients::{Client, Consumer, DeliveryPlan, RoundStart, Workload};
use crate::kernel::{MS, SECOND};
use crate::recorder::{Invariant, Situation};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::drivers::feed::{
    FeedCursor, FeedDriver, FeedError, FeedOptions, FeedPart, FeedStart, FeedStep, RawBatch,
};
use anser_proto::drivers::retry::OpError;
use anser_proto::feed::read::FeedReply;
use std::time::Duration;

/// The range of the time between the starts of two rounds.
const INTERVAL_MS: (u64, u64) = (100, 700);
/// Mean time between two requests.
const THINK_US: u64 = 3 * MS;
/// The time that a page gets beyond that of a scan, since it may take several round trips.
const EXTRA_TIMEOUT_US: u64 = SECOND;
/// Probability, per million, of a stall after a round and after a request. A stall is often long enough for
/// tombstone GC, a rebuild or a move.
const STALLS_AFTER_ROUND: u64 = 120_000;
const STALLS_AFTER_REQUEST: u64 = 10_000;
const STALL_US: u64 = 2 * SECOND;
/// Probability, per million, of a crash at a reply or at a batch, and the mean time until the restart.
const CRASHES: u64 = 40_000;
const RESTART_US: u64 = 200 * MS;
/// Probability, per million, that the consumer of a whole keyspace restarts as that of a part.
const SPLITS: u64 = 100_000;

/// What a consumer does next.
pub(super) enum ConsumerStep {
    Send(DeliveryPlan),
    Pause { us: u64 },
}

fn state(client: &mut Client) -> &mut Consumer {
    client.consumer.as_mut().expect("a consumer")
}

/// Runs the driver until it waits.
pub(super) fn begin(env: &mut Env<'_>) -> ConsumerStep {
    let mut consumer = env.client.consumer.take().expect("a consumer");
    if consumer.driver.is_none() {
        start(env, &mut consumer);
    }
    let step = drive(env, &mut consumer);
    env.client.consumer = Some(consumer);
    step
}

/// Creates a driver from the saved cursor.
fn start(env: &mut Env<'_>, consumer: &mut Consumer) {
    if consumer.part == FeedPart::WHOLE && happens(env, SPLITS) {
        let (index, count) = [(0, 2), (1, 2), (0, 3), (1, 3), (2, 3)][env.client.rng.index(5)];
        consumer.narrow(env.oracle, index, count);
        env.recorder.sometimes_if(Situation::FeedCursorSplit, consumer.cursor.is_some());
    }
    let start = match &consumer.cursor {
        Some(text) => {
            let cursor: FeedCursor = text.parse().expect("a saved cursor decodes");
            env.recorder.sometimes_if(Situation::FeedResumedRound, cursor.is_within_round());
            FeedStart::After(cursor)
        }
        None if consumer.starts_now => FeedStart::Now,
        None => FeedStart::Beginning,
    };
    let rng = &mut env.client.rng;
    let options = FeedOptions {
        part: consumer.part,
        is_local: consumer.is_local,
        events_max: [1, 3, 100][rng.index(3)],
        interval: Duration::from_millis(rng.between(INTERVAL_MS.0, INTERVAL_MS.1)),
        reads_ahead: rng.chance(500_000),
        ..FeedOptions::default()
    };
    env.log(|| format!("feed of {} starts from {start:?} with {options:?}", consumer.source.keyspace));
    consumer.driver =
        Some(FeedDriver::new(consumer.source.clone(), start, options).expect("a saved cursor is valid"));
}

fn drive(env: &mut Env<'_>, consumer: &mut Consumer) -> ConsumerStep {
    let at = env.recorder.now();
    while let Some(driver) = &mut consumer.driver {
        match driver.next(Duration::from_micros(at)) {
            FeedStep::Send(call) => {
                if call.partition.is_none() && consumer.polled.is_none() {
                    let keys = consumer.mirror.keys().map(|slot| (*slot, env.oracle.key_at_start(*slot)));
                    consumer.polled = Some(RoundStart { at, keys: keys.collect() });
                }
                consumer.calls.push(call);
            }
            FeedStep::Wait => {
                assert!(!consumer.calls.is_empty(), "the feed driver waits without a request");
                env.client.rng.shuffle(&mut consumer.calls);
                let mut plan = pages::plan(env, Workload::Feeds);
                plan.timeout_us += EXTRA_TIMEOUT_US;
                return ConsumerStep::Send(plan);
            }
            FeedStep::Pause(pause) => return ConsumerStep::Pause { us: pause.as_micros() as u64 + 1 },
            FeedStep::Batch(batch) => {
                take_batch(env, consumer, &batch);
                if batch.is_caught_up && happens(env, STALLS_AFTER_ROUND) {
                    return ConsumerStep::Pause { us: env.client.rng.wait(STALL_US) };
                }
            }
            FeedStep::Failed(error) => {
                if matches!(error, FeedError::InvalidReply) {
                    let message = format!("the driver of client {} refused a reply", env.number);
                    env.recorder.verify(Invariant::FeedRoundsAreComplete, Err(message));
                }
                consumer.calls.clear();
                consumer.polled = None;
            }
        }
    }
    ConsumerStep::Pause { us: env.client.rng.wait(RESTART_US) }
}

/// Applies a batch and saves its cursor, or crashes after some of its events.
fn take_batch(env: &mut Env<'_>, consumer: &mut Consumer, batch: &RawBatch) {
    let events = batch.changes.len() + batch.resyncs.len();
    let polled = consumer.polled.take();
    let new_round = if batch.begins_round { polled } else { None };
    let started_at = new_round.as_ref().or(consumer.round.as_ref()).map_or(0, |round| round.at);
    let crashes = happens(env, CRASHES);
    let applied = if crashes { env.client.rng.index(events + 1) } else { events };
    mirror::apply(env, consumer, batch, applied, started_at);
    if crashes {
        env.log(|| format!("feed consumer crashes after {applied} of {events} events"));
        return consumer.crash();
    }
    if consumer.starts_now && consumer.cursor.is_none() {
        for (slot, mirrored) in &mut consumer.mirror {
            mirrored.covered_from = Some(env.oracle.next_serial(*slot));
        }
    }
    env.log(|| format!("feed saves {:?}; caught up: {}", batch.cursor, batch.is_caught_up));
    consumer.cursor = Some(batch.cursor.to_string());
    consumer.round = new_round.or(consumer.round.take());
    if batch.is_caught_up {
        mirror::end_round(env, consumer);
        if env.profile.has_snapshots && consumer.part == FeedPart::WHOLE && !consumer.starts_now {
            env.oracle.snapshots.mirror = Some(mirror::copy(env.oracle, consumer, batch));
        }
    }
}

pub(super) fn next_attempt(client: &mut Client) -> ClientRequest {
    ClientRequest::Feed(Box::new(state(client).calls.last().expect("a request in flight").request.clone()))
}

/// Ends a request, and returns the pause before the next one.
pub(super) fn end(env: &mut Env<'_>, result: Result<Outcome, OpError>) -> u64 {
    let call = state(env.client).calls.pop().expect("a request in flight");
    env.log(|| format!("feed {:?} ends with {result:?}", call.request.action));
    if happens(env, CRASHES) {
        env.log(|| "feed consumer crashes".to_owned());
        state(env.client).crash();
        return env.client.rng.wait(RESTART_US);
    }
    let reply = match result {
        Ok(Outcome::Feed(reply)) => Ok(*reply),
        Ok(_) | Err(_) => Err(()),
    };
    let consumer = state(env.client);
    match &reply {
        Ok(FeedReply::Poll(poll)) if poll.site != consumer.site => {
            env.recorder.sometimes_if(Situation::FeedChangedSite, consumer.site.is_some());
            consumer.site.clone_from(&poll.site);
            consumer.mirror.values_mut().for_each(|mirrored| mirrored.seen.clear());
        }
        Ok(FeedReply::Page(_)) => {
            env.recorder.sometimes_if(Situation::FeedPageInMove, !env.oracle.newest.moves.is_empty())
        }
        _ => {}
    }
    consumer.driver.as_mut().expect("a running consumer").on_reply(call.id, reply);
    let stalls = happens(env, STALLS_AFTER_REQUEST);
    env.client.rng.wait(if stalls { STALL_US } else { THINK_US })
}

/// Draws one of the consumer's own faults, which end with those of the cluster.
fn happens(env: &mut Env<'_>, per_million: u64) -> bool {
    !env.is_healed && env.client.rng.chance(per_million)
}
