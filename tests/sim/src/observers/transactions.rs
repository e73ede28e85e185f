//! Follows the intents and records of transactions through the decided proposals, and checks their fates.

use super::View;
use crate::invariants::{records_outlive_intents, transactions_are_atomic};
use crate::linearizability::{CheckedOutcome, Event};
use crate::oracle::translation::reply_of;
use crate::recorder::{Invariant, Situation};
use anser_model::state::register::ProposalId;
use anser_model::types::operation::{Reply, TransactionCommand, TransactionId};

/// Observes a proposal that takes effect.
pub(super) fn observe_effective(view: &mut View<'_>, slot: usize, id: ProposalId) {
    let registers = &mut view.oracle.registers;
    let proposals = &registers.lineages[&slot].proposals;
    let proposal = &proposals[&id];
    let parent = proposals.get(&proposal.parent).map(|parent| &parent.content);
    let mut recorded: Vec<TransactionId> =
        parent.iter().flat_map(|parent| parent.records()).map(|record| record.id).collect();
    for (step, replies) in &proposal.steps {
        // An expiry that the primary has not refused is a release.
        let step = &match (step, &replies[0]) {
            (TransactionCommand::Expire { .. }, Reply::Skipped) => continue,
            (TransactionCommand::Expire { id }, _) => TransactionCommand::Release { id: *id, commits: false },
            _ => step.clone(),
        };
        let (TransactionCommand::Commit { id, .. } | TransactionCommand::Release { id, .. }) = step else {
            continue;
        };
        let run = registers.runs.entry(*id).or_default();
        let was_locked = run.locked.remove(&slot);
        match (step, &replies[0]) {
            (TransactionCommand::Commit { .. }, Reply::Committed) => {
                run.is_committed = true;
                if let Some(reply) = reply_of(&replies[1..])
                    && let Some((key, command, at)) = run.last_write.take()
                {
                    run.events.push(Event {
                        key,
                        command,
                        invoked: at,
                        outcome: CheckedOutcome::Replied { at, reply },
                    });
                    view.recorder.sometimes(Situation::CommitCarriedWrite);
                }
                recorded.push(*id);
            }
            (TransactionCommand::Release { commits: true, .. }, _) if was_locked => run.installed.push(slot),
            (TransactionCommand::Release { .. }, _) if was_locked => run.discarded.push(slot),
            (_, Reply::Committed) => view.recorder.sometimes(Situation::ResolvedAsCommitted),
            _ => {}
        }
        view.recorder.verify(Invariant::TransactionsAreAtomic, transactions_are_atomic::check(run));
    }
    if let Some(intent) = proposal.content.intent() {
        registers.runs.entry(intent.claim.id).or_default().locked.insert(slot);
    }
    recorded.retain(|id| proposal.content.records().iter().all(|record| record.id != *id));
    for id in recorded {
        view.recorder.verify(
            Invariant::RecordsOutliveIntents,
            records_outlive_intents::check(slot, registers.run(id)),
        );
    }
}
