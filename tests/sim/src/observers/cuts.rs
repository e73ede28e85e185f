//! Records the true state of the cluster at the cut of a snapshot.

use super::View;
use crate::linearizability::{CheckedOutcome, CheckedReply, Event};
use crate::oracle::Oracle;
use crate::oracle::collections::Collections;
use crate::oracle::snapshots::{Allowed, ContentOrigin, CutHistory, PinId};
use anser_model::state::register::{Proposal, ProposalId, Register};
use anser_model::types::operation::{Entry, Revision, TransactionId};
use anser_model::{Key, KeyspaceId};
use std::collections::{BTreeMap, BTreeSet};

/// The cluster now, at which the coordinator of node `n` makes a cut.
pub(super) fn record(view: &View<'_>, n: usize) -> CutHistory {
    let oracle = &*view.oracle;
    let time_ms = view.nodes[n].now(view.recorder.now()).wall_ms;
    let replicas = (0..view.nodes.len()).flat_map(|n| oracle.register_slots().map(move |slot| (n, slot)));
    let intact = replicas.filter(|(n, slot)| !oracle.is_missing(*n, *slot));
    let mut allowed = allowed_in_slots(oracle, time_ms);
    if let Some(collections) = &oracle.collections {
        let twins =
            |key: Key| ((collections.keyspace, key.clone()), allowed_in_collection(collections, &key));
        allowed.extend(collections.keys.iter().cloned().map(twins));
    }
    let ledgers = view.callers.keyspace.as_ref().and_then(|name| oracle.newest.keyspace(name));
    CutHistory {
        time_ms,
        ring_version: oracle.newest.ring_version,
        holding: holding(view),
        states: intact.map(|(n, slot)| ((n, slot), oracle.stores[n].memory(slot).clone())).collect(),
        allowed,
        ledgers: ledgers.expect("a profile with calls").id,
        calls: view.callers.record.borrow().calls.clone(),
    }
}

fn holding(view: &View<'_>) -> BTreeSet<PinId> {
    let mut holding = BTreeSet::new();
    for (n, node) in view.nodes.iter().enumerate().filter(|(_, node)| node.up) {
        for replica in (0..node.hosts.len()).filter_map(|actor| node.replica(actor)) {
            holding.extend(replica.pins().filter(|token| replica.is_holding(*token)).map(|token| (n, token)));
        }
    }
    holding
}

fn allowed_in_slots(oracle: &Oracle, time_ms: u64) -> BTreeMap<(KeyspaceId, Key), Vec<Allowed>> {
    let proposals = oracle.register_slots().flat_map(|slot| recoverable(oracle, slot));
    let recorded: BTreeSet<TransactionId> =
        proposals.flat_map(|(proposal, _)| proposal.records()).map(|record| record.id).collect();
    let allowed = |slot: usize| {
        let seen = seen_revision(oracle, slot);
        let mut allowed = Vec::new();
        let lineage = oracle.registers.lineages.get(&slot);
        if lineage.is_none_or(|lineage| lineage.decided.is_empty()) && seen == Revision(0) {
            allowed.push(Allowed { entry: None, origin: ContentOrigin::Decided });
        }
        for (proposal, origin) in recoverable(oracle, slot) {
            let contents = contents_of(oracle, proposal, origin, &recorded);
            let recent = contents.into_iter().filter(|(entry, _)| entry.is_none_or(|it| it.revision >= seen));
            allowed.extend(recent.map(|(entry, origin)| match entry {
                Some(entry) if entry.is_expired(time_ms) => {
                    Allowed { entry: None, origin: ContentOrigin::Expired }
                }
                entry => Allowed { entry: entry.cloned(), origin },
            }));
        }
        ((oracle.slots[slot].keyspace, oracle.slots[slot].key.clone()), allowed)
    };
    oracle.register_slots().map(allowed).collect()
}

/// The last decided proposal of a key and all later ones, any of which a recovery could adopt.
fn recoverable(oracle: &Oracle, slot: usize) -> impl Iterator<Item = (&Proposal, ContentOrigin)> {
    oracle.registers.lineages.get(&slot).into_iter().flat_map(|lineage| {
        let decided = lineage.decided.last().copied().unwrap_or_default();
        let origin = move |id: &ProposalId| {
            if *id == decided { ContentOrigin::Decided } else { ContentOrigin::Undecided }
        };
        lineage.proposals.range(decided..).map(move |(id, proposal)| (&proposal.content, origin(id)))
    })
}

/// The contents that a proposal can yield. `recorded` has the transactions that some recoverable proposal
/// commits.
fn contents_of<'a>(
    oracle: &Oracle,
    proposal: &'a Proposal,
    origin: ContentOrigin,
    recorded: &BTreeSet<TransactionId>,
) -> Vec<(Option<&'a Entry>, ContentOrigin)> {
    let without_draft = (proposal.entry(), origin);
    let with_draft = (proposal.tentative_entry(), ContentOrigin::Draft);
    let intent = proposal.intent().filter(|intent| intent.claim.primary.is_some() && intent.draft.is_some());
    match intent.map(|intent| intent.claim.id) {
        Some(id) if oracle.registers.runs.get(&id).is_some_and(|run| run.is_committed) => vec![with_draft],
        Some(id) if recorded.contains(&id) => vec![without_draft, with_draft],
        Some(_) | None => vec![without_draft],
    }
}

/// The greatest revision of a key that a client has received. A fast read needs no decided proposal.
fn seen_revision(oracle: &Oracle, slot: usize) -> Revision {
    let revision = |event: &Event| match event.outcome {
        CheckedOutcome::Replied {
            reply: CheckedReply::Value { revision, .. } | CheckedReply::Written { revision },
            ..
        } => revision,
        _ => 0,
    };
    let events = oracle.registers.history.iter().filter(|event| event.key == slot as u64);
    Revision(events.map(revision).max().unwrap_or(0))
}

fn allowed_in_collection(collections: &Collections, key: &Key) -> Vec<Allowed> {
    let decided = collections.decided.get(key).map(Register::accepted_id).unwrap_or_default();
    let later = collections.twins.range((key.clone(), decided)..).take_while(|((of, _), _)| of == key);
    let mut entries: Vec<Option<Entry>> = later.map(|(_, twin)| twin.register.entry().cloned()).collect();
    if decided == ProposalId::default() {
        entries.push(None);
    }
    entries.into_iter().map(|entry| Allowed { entry, origin: ContentOrigin::Twin }).collect()
}
