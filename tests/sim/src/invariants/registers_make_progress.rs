//! I-37: once faults stop, requests to registers succeed, and with all members up, tombstones, expired values
//! and bare promises are collected. Registers with future timestamps, from a skewed clock, are exempt from
//! collection.

use crate::oracle::Oracle;
use anser_model::Hlc;
use anser_model::state::register::Register;
use anser_proto::retry::OpError;
use std::fmt::Debug;

/// Checks the end of an operation on a healed cluster.
pub(crate) fn check_request(intent: &impl Debug, error: Option<&OpError>) -> Result<(), String> {
    error.map_or(Ok(()), |error| Err(format!("{intent:?} ended with {error:?}")))
}

/// Checks one key at the true time `now`.
pub(crate) fn check_collected(oracle: &Oracle, slot: usize, now: Hlc) -> Result<(), String> {
    let is_garbage = |register: &Register| {
        register.newest() <= now && register.entry().is_none_or(|entry| entry.is_expired(now.ms()))
    };
    let holds_garbage = |node: &usize| oracle.stores[*node].durable(slot).register().is_some_and(is_garbage);
    match oracle.intact_replicas(slot).find(holds_garbage) {
        None => Ok(()),
        Some(node) => Err(format!("node {node} still holds a register without a live value for key {slot}")),
    }
}
