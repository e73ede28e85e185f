//! Recognizes the block with which a worker records the job that it has popped.
//!
//! Celery stores the job in a hash and indexes it in a sorted set, under one name. It drops the job if that
//! fails, so the block waits for disk space. The block alone must identify it, since a load balancer may send
//! it to another node than the pop.
//!
//! It is deliberately not a move. The worker would then take the whole backlog, and acknowledge tasks that
//! fail because they cannot store their states, retries or successors.

use anser_model::types::operation::{Command, MapCommand, SortedSetCommand};
use anser_resp::Action;

/// A property of each message of Celery. It stands behind the message's body.
const MESSAGE_PROPERTY: &[u8] = br#""delivery_tag""#;

/// Whether the commands of a block are such a record.
pub(super) fn records_job(actions: &[Action]) -> bool {
    let [
        Action::Key { command: Command::SortedSet(SortedSetCommand::Add { members, .. }), .. },
        Action::Key { command: Command::Map(MapCommand::Set(fields)), .. },
    ] = actions
    else {
        return false;
    };
    let ([(member, _)], [(field, value)]) = (&members[..], &fields[..]) else { return false };
    member == field && value.windows(MESSAGE_PROPERTY.len()).rev().any(|text| text == MESSAGE_PROPERTY)
}
