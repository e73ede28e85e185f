//! I-37: once faults stop, requests finish wherever an intact quorum is up. With all members up, tombstones
//! and expired values are collected. Also checked by the scenarios `register_*`, with a replica down.
//!
//! Checks that once faults stop, requests to registers succeed, and with all members up, tombstones, expired
//! values and bare promises are collected. Registers with future timestamps, from a skewed clock, are exempt
//! from collection. So is a job queue that must remember a dropped reply for its receiver.

use crate::oracle::Oracle;
use anser_model::state::register::Register;
use anser_model::{Hlc, KeyState};
use anser_proto::drivers::retry::OpError;
use std::fmt::Debug;

/// The check waits for the receivers that stop asking within this time.
const ASKING_MS_MIN: u64 = 10_000;

/// Checks the end of an operation on a healed cluster.
pub(crate) fn check_request(intent: &impl Debug, error: Option<&OpError>) -> Result<(), String> {
    error.map_or(Ok(()), |error| Err(format!("{intent:?} ended with {error:?}")))
}

/// Checks one key at the true time `now`.
pub(crate) fn check_collected(oracle: &Oracle, slot: usize, now: Hlc) -> Result<(), String> {
    let is_garbage = |register: &Register| {
        register.newest() <= now && register.entry().is_none_or(|entry| entry.is_expired(now.ms()))
    };
    let awaits_receiver = |state: &KeyState| {
        oracle.job_queues.is_some() && state.dead_from_ms().is_some_and(|ms| ms > now.ms() + ASKING_MS_MIN)
    };
    let holds_garbage = |node: &usize| {
        let state = oracle.stores[*node].durable(slot);
        state.register().is_some_and(is_garbage) && !awaits_receiver(state)
    };
    match oracle.intact_replicas(slot).find(holds_garbage) {
        None => Ok(()),
        Some(node) => Err(format!("node {node} still holds a register without a live value for key {slot}")),
    }
}
