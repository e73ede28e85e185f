//! Recognizes the block with which a worker records the job that it has popped.
//!
//! Celery stores the job in a hash and indexes it in a sorted set, under one name. It drops the job if that
//! fails, so the block waits for disk space.
//!
//! It is deliberately not a move. The worker would then take the whole backlog, and acknowledge tasks that
//! fail because they cannot store their states, retries or successors.

use super::combined::fixed_commands;
use super::plan::Plan;
use crate::redis::session::removals::Sequel;
use anser_model::types::operation::{Command, MapCommand, SortedSetCommand};

/// Whether a plan has that form, and follows the pop of a job by its client.
pub(super) fn records_job(plan: &Plan<'_>) -> bool {
    has_form_of_record(plan) && plan.session.follows_removal(Sequel::JobRecord, plan.start_by)
}

fn has_form_of_record(plan: &Plan<'_>) -> bool {
    if plan.items.len() != 2 {
        return false;
    }
    let commands = plan.items.iter().filter_map(fixed_commands).flatten().map(|(_, command)| command);
    let [Command::SortedSet(SortedSetCommand::Add { members, .. }), Command::Map(MapCommand::Set(fields))] =
        Vec::from_iter(commands)[..]
    else {
        return false;
    };
    matches!((&members[..], &fields[..]), ([(member, _)], [(field, _)]) if member == field)
}
