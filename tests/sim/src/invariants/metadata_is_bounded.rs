//! I-46: restarts add no writer, removed entries leave nothing, and with all members up absent keys are
//! collected. Like any put, a plain `SET` in timestamp order can add its minter to the context.

use crate::oracle::{Expected, Oracle, WriterHistory};
use anser_model::state::CellBody;
use anser_model::{Hlc, KeyState};
use std::collections::BTreeMap;

/// Checks a new writer ID against the earlier ones.
pub(crate) fn check_writer(
    new: &WriterHistory,
    earlier: &BTreeMap<u64, WriterHistory>,
) -> Result<(), String> {
    let is_kept = |old: &WriterHistory| {
        (old.node, old.partition) == (new.node, new.partition) && old.is_durable && !old.may_be_discarded
    };
    match earlier.iter().find(|(_, old)| is_kept(old)) {
        None => Ok(()),
        Some((id, old)) => Err(format!("writer ID {id:x} is replaced without a loss of data: {old:?}")),
    }
}

/// Checks the number of cells in a state. `expected` must not apply expiry.
pub(crate) fn check_cells(state: &KeyState, expected: &Expected) -> Result<(), String> {
    let is_share = |body: CellBody<'_>| matches!(body, CellBody::Share { .. });
    let mut shares: Vec<_> =
        state.cells().filter(|cell| is_share(cell.body)).map(|it| (it.kind, it.name, it.writer)).collect();
    shares.sort_unstable();
    if shares.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err(format!("a writer has two shares of one element: {shares:?}"));
    }
    if state.cells().count() - shares.len() > expected.cells_max {
        let cells: Vec<_> = state.cells().collect();
        return Err(format!("at most {} entries and deadlines remain, not {cells:?}", expected.cells_max));
    }
    Ok(())
}

/// Checks that a writer's batch has dropped its spent shares. On a key with cells, it must also have added no
/// author to the context besides the writer.
pub(crate) fn check_batch(writer: u64, before: &KeyState, after: &KeyState) -> Result<(), String> {
    let mut own = after.cells().filter(|cell| cell.writer == writer);
    if let Some(share) = own.find(|cell| matches!(cell.body, CellBody::Share { is_spent: true, .. })) {
        return Err(format!("a writer has kept its spent share {share:?}"));
    }
    let mut added = after.context().entries().iter().filter(|(author, _)| before.context().get(author) == 0);
    match added.find(|(author, _)| before.has_cells() && author.life.0 != writer) {
        None => Ok(()),
        Some((author, _)) => Err(format!("writer {writer:x} has added {author:?} to the context")),
    }
}

/// Checks that no replica stores a key that is absent at the true time `now`. Timestamps in the future are
/// exempt, as for tombstones. So is a stub whose expiry a concurrent command has removed: it counts as a
/// value.
pub(crate) fn check_collected(oracle: &Oracle, slot: usize, now: Hlc) -> Result<(), String> {
    let is_renewed = |state: &KeyState| state.has_stubs() && state.dead_from_ms().is_none();
    let is_garbage = |state: &KeyState| {
        !state.is_empty() && state.newest() <= now && state.view(now.ms()).is_none() && !is_renewed(state)
    };
    match oracle.intact_replicas(slot).find(|node| is_garbage(oracle.stores[*node].durable(slot))) {
        None => Ok(()),
        Some(node) => {
            Err(format!("node {node} still stores key {slot}: {:?}", oracle.stores[node].durable(slot)))
        }
    }
}
