//! Builds the requests of the SDK's clients on job queues, and reports their results.

use super::env::Env;
use super::{kept_replies, registers};
use crate::clients::job_queues::{QueueClient, QueueRequest, refuses_extension};
use crate::clients::{Client, DeliveryPlan, Workload};
use crate::kernel::MS;
use crate::observers::job_queues::observe_ending;
use crate::oracle::job_queues::{QueueEnding, QueueIntent};
use crate::recorder::Situation;
use anser_model::Hlc;
use anser_model::state::register::Request;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::drivers::retry::{Attempt, OpError, RetryKind};

/// Probability, per million, that a first attempt is delayed.
const DELAYED_ATTEMPTS: u64 = 30_000;
/// The mean of that delay, which often outlasts the retry window.
const DELAY_US: u64 = 1500 * MS;
/// The mean pause before the retry after a lost result.
const LOST_REPLY_US: u64 = 400 * MS;

fn state(client: &mut Client) -> &mut QueueClient {
    client.queues.as_mut().expect("a client of queues")
}

fn current(client: &mut Client) -> &mut QueueRequest {
    state(client).current.as_mut().expect("a request in flight")
}

/// Whether a client has the reply to this request kept.
fn is_kept(client: &Client, intent: &QueueIntent) -> bool {
    client.confirmations.is_some() && intent.command.hands_over_data()
}

/// Starts a client's next request. Random ones end with the faults.
pub(super) fn begin(env: &mut Env<'_>) -> Option<DeliveryPlan> {
    let began = env.recorder.now();
    let mut intent = match state(env.client).script.take() {
        Some(intent) => intent,
        None if env.is_healed => return None,
        None => QueueIntent::random_call(began, &mut env.client.rng),
    };
    let slot = env.oracle.job_queues().slot(intent.queue);
    let is_delayed = !env.is_healed && env.client.rng.chance(DELAYED_ATTEMPTS);
    let plan = DeliveryPlan {
        workload: Workload::Queues,
        kind: RetryKind::Linearizable,
        bytes: intent.command.payload_bytes(),
        timeout_us: intent.timeout_us,
        candidates: registers::proposers(env, slot),
        delay_us: intent.delay_us + if is_delayed { env.client.rng.wait(DELAY_US) } else { 0 },
    };
    let (rid, issued) = env.stamp();
    if !is_kept(env.client, &intent) {
        intent.ahead_ms = 0;
    } else if intent.ahead_ms > 0 {
        env.client.clocks.issued.hlc = Hlc::from_ms(issued.ms() + intent.ahead_ms);
    }
    state(env.client).current = Some(QueueRequest { intent, rid, began, is_extension_refused: false });
    Some(plan)
}

pub(super) fn next_attempt(env: &mut Env<'_>, retry: bool) -> ClientRequest {
    let issued = env.client.clocks.issued.hlc;
    let QueueRequest { intent, rid, .. } = current(env.client);
    let known = &env.oracle.slots[env.oracle.job_queues().slot(intent.queue)];
    let commands = vec![intent.command.clone()];
    ClientRequest::Execute(Box::new(ExecuteRequest {
        keyspace: known.keyspace_name.clone(),
        key: known.key.clone(),
        request: Request { rid: *rid, issued, retry, commands, extension: None },
        read_level: None,
        write_level: None,
    }))
}

/// Replaces a request whose timestamp was refused. `node_ms` is the time that the node asks for.
pub(super) fn reissue(env: &mut Env<'_>, node_ms: Option<u64>) {
    let refused = current(env.client).rid;
    let (rid, _) = registers::reissue(env, refused, node_ms);
    current(env.client).rid = rid;
}

/// Observes a reply. Returns the pause before the retry, if the client treats it as lost.
pub(super) fn observe_reply(env: &mut Env<'_>, attempt: &Attempt) -> Option<u64> {
    let QueueRequest { intent, is_extension_refused, .. } = current(env.client);
    *is_extension_refused |= refuses_extension(attempt);
    if std::mem::take(&mut intent.ahead_ms) > 0 {
        return Some(env.client.rng.wait(LOST_REPLY_US));
    }
    if !attempt.is_decided() || intent.lost_replies == 0 {
        return None;
    }
    intent.lost_replies -= 1;
    Some(env.client.rng.wait(LOST_REPLY_US))
}

/// Ends a request, and returns the pause before the next one.
pub(super) fn end(env: &mut Env<'_>, result: Result<Outcome, OpError>) -> u64 {
    let QueueRequest { intent, rid, began, is_extension_refused } =
        state(env.client).current.take().expect("a request in flight");
    let is_kept = is_kept(env.client, &intent);
    let result = result.map(|outcome| match outcome {
        Outcome::Executed(executed) => executed.replies,
        other => panic!("a request on a queue got {other:?}"),
    });
    let asks_until = (is_kept && !is_extension_refused).then_some(began + intent.timeout_us);
    observe_ending(
        env.oracle,
        env.recorder,
        QueueEnding { queue: intent.queue, rid, began, asks_until, result },
    );
    if is_kept && intent.is_abandoned {
        // Another process takes its place.
        env.recorder.sometimes(Situation::ReceiverDied);
        env.client.writer = env.client.rng.u128();
        kept_replies::enable(env.client);
    }
    env.client.think_us()
}
