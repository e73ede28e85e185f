//! The requests with which a shard has its node's coordinator remove the data of dead registers and
//! collections. Neither has stubs, so only a write frees their space, and it must precede their erasure.

use super::run::REPLY_TIMEOUT_MS;
use crate::requester::Requester;
use crate::shard::Shard;
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use anser_machine::{Now, Outbox};
use anser_model::state::register::{Register, Request};
use anser_model::types::operation::{Command, KeyCommand};
use anser_model::{Hlc, Key, KeyState, KeyspaceId, PartitionId, RequestId};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::{Address, Body, Envelope, OpId, Role};

/// The request that a dead state needs, if any.
///
/// Cells need a purge. A register needs a read, if it is an expired value, a tombstone under a higher
/// promise, or only a promise. The read also finishes its transactions, flushes and sweeps.
pub(super) fn of(
    shard: &Shard,
    keyspace: KeyspaceId,
    key: &Key,
    state: &KeyState,
) -> Option<Box<ExecuteRequest>> {
    let keyspace = shard.assignment.as_ref()?.keyspace_name(keyspace)?.clone();
    if state.needs_purge() {
        return Some(Box::new(ExecuteRequest::purge(keyspace, key.clone())));
    }
    let request = register_request(state.register()?);
    Some(Box::new(ExecuteRequest {
        keyspace,
        key: key.clone(),
        request,
        read_level: None,
        write_level: None,
    }))
}

fn register_request(register: &Register) -> Request {
    // Any proposal ends overdue replies, so this request goes to the key's usual proposer. A read would be
    // proposed here, and void the rounds in which the receivers are asking.
    let has_replies = register.accepted().is_some_and(|proposal| proposal.kept_requests() > 0);
    if has_replies && register.pending().is_none() {
        return Request::confirming(Vec::new());
    }
    let read = if register.backing().is_some() { Command::Key(KeyCommand::Kind) } else { Command::Get };
    // A read is not recorded, so it needs no identity.
    let rid = RequestId { writer: 0, seq: 0 };
    Request { rid, issued: Hlc::default(), retry: false, commands: vec![read], extension: None }
}

/// Sends the request to this node's coordinator.
pub(super) fn send(
    shard: &Shard,
    now: Now,
    op: OpId,
    partition: PartitionId,
    request: Box<ExecuteRequest>,
    out: &mut Outbox,
) {
    let deadline = now.tick.plus_ms(REPLY_TIMEOUT_MS);
    let Requester { from, ring_version, .. } = shard.requester(partition, op, shard.ring_version(), deadline);
    let to = Address { role: Role::Coordinator, slot: 0, ..from };
    out.send(Envelope { from, to, op, ring_version, deadline, body: Body::ForwardExecute(request) });
}
