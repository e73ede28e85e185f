//! Has registers keep the replies of a client's pops, and confirms them, as the SDK does.
//!
//! The SDK sends confirmations in the background. A simulated client has one request in flight, so it sends
//! those that are due between its other requests.

use super::env::Env;
use crate::clients::{Client, Delivery, DeliveryPlan, Workload};
use crate::profile::DEFAULT_TIMEOUT_US;
use crate::recorder::Situation;
use anser_model::state::register::{Request, hands_over_data};
use anser_proto::Tick;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::drivers::retry::{ConfirmationQueue, OpError, RetryKind};
use std::time::Duration;

/// The SDK discards a confirmation after this many failed requests.
const FAILURES_MAX: u32 = 360;
/// One in this many clients has an SDK that knows no kept replies.
const OLD_STYLE_ONE_IN: usize = 4;

/// Gives most clients the current SDK, going by their numbers.
pub(crate) fn assign(client: &mut Client, number: usize) {
    if !number.is_multiple_of(OLD_STYLE_ONE_IN) {
        enable(client);
    }
}

/// Starts the current SDK, which owes no confirmations yet.
pub(super) fn enable(client: &mut Client) {
    client.confirmations = Some(ConfirmationQueue::new(FAILURES_MAX));
}

/// Completes the extension of the next attempt.
pub(super) fn extend(client: &mut Client, request: &mut ClientRequest) {
    let Some(confirmations) = &mut client.confirmations else { return };
    let ClientRequest::Execute(execute) = request else { return };
    let delivery = client.delivery.as_mut().expect("a request in flight");
    if delivery.kept_by.is_none() && hands_over_data(&execute.request.commands) {
        let register = (execute.keyspace.clone(), execute.key.clone());
        let timeout = Duration::from_micros(delivery.plan.timeout_us);
        delivery.driver.keep_reply(timeout, confirmations.take(&register));
        delivery.kept_by = Some(register);
    }
    if delivery.kept_by.is_some() {
        execute.request.issued = client.clocks.issued.hlc;
    }
    delivery.driver.extend(&mut execute.request);
}

/// Gives a request in doubt a later timestamp under its ID.
pub(super) fn restamp(env: &mut Env<'_>, node_ms: u64) {
    env.recorder.sometimes(Situation::Restamped);
    let delay = env.restamp(Some(node_ms));
    env.client.delivery.as_mut().expect("a request in flight").driver.delay_reissue(delay);
}

/// Queues the confirmations that a request owes at its end.
pub(super) fn queue_confirmations(
    env: &mut Env<'_>,
    delivery: &mut Delivery,
    result: &Result<Outcome, OpError>,
) {
    let Some(register) = delivery.kept_by.take() else { return };
    let bytes = if let Ok(Outcome::Executed(executed)) = result { executed.payload_bytes() } else { 0 };
    let confirmations = env.client.confirmations.as_mut().expect("a client that confirms");
    confirmations.push(register, (), delivery.driver.take_confirmations(), bytes, Tick(env.recorder.now()));
}

/// Starts the request for the confirmations that are due, if there are any.
pub(super) fn begin(env: &mut Env<'_>) -> Option<DeliveryPlan> {
    let due = env.client.confirmations.as_mut()?.take_due(Tick(env.recorder.now()))?;
    env.client.confirming = Some(due);
    let mut candidates = env.oracle.members();
    env.client.rng.shuffle(&mut candidates);
    Some(DeliveryPlan {
        workload: Workload::Confirmations,
        kind: RetryKind::Linearizable,
        bytes: 0,
        timeout_us: DEFAULT_TIMEOUT_US,
        candidates,
        delay_us: 0,
    })
}

pub(super) fn next_attempt(client: &Client) -> ClientRequest {
    let due = client.confirming.as_ref().expect("confirmations in flight");
    let (keyspace, key) = due.key.clone();
    ClientRequest::Execute(Box::new(ExecuteRequest {
        keyspace,
        key,
        request: Request::confirming(due.confirmations.clone()),
        read_level: None,
        write_level: None,
    }))
}

/// Ends the request for some confirmations, and returns the pause before the client's next one.
pub(super) fn end(env: &mut Env<'_>, has_failed: bool) -> u64 {
    let due = env.client.confirming.take().expect("confirmations in flight");
    if has_failed {
        let confirmations = env.client.confirmations.as_mut().expect("a client that confirms");
        confirmations.put_back(due, Tick(env.recorder.now()));
    }
    1
}
