//! `PFMERGE` without a transaction: reads each source separately, and then updates the destination once.
//!
//! Invariant: in a block, the sources are read before any command runs, so no earlier command may use them.

use super::{MultiBlock, refuse};
use crate::cause::Cause;
use crate::config::Multi;
use crate::redis::session::{Session, WatchState};
use crate::store::StoreError;
use anser_evaluator::KeyStep;
use anser_model::Key;
use anser_model::types::operation::{Command, StringCommand};
use anser_model::types::sketch::Sketch;
use anser_resp::{Compound, Frame, Render, SketchMerge, SketchUnion};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::time::Instant;

/// The most sources that one command reads at a time.
const READS_MAX: usize = 16;
const USED_SOURCE: &str = "in an available keyspace, PFMERGE cannot follow a command of its transaction that \
                           uses one of its sources; send it after EXEC, or use a pipeline without MULTI";

/// Runs a merge that was read at `arrival`, outside a block.
pub(crate) async fn run_sketch_merge(
    session: &Session,
    merge: &SketchMerge,
    arrival: Instant,
) -> Result<Frame, StoreError> {
    // A client that may not write is refused before any read. The coordinator checks the actual size.
    session.check(&Command::String(StringCommand::MergeSketch(Bytes::new())))?;
    let (command, render) = read_sources(session, merge, arrival).await?;
    let reply = session.execute_one(&merge.destination, command, session.waits.start_by(arrival)).await?;
    Ok(render.frame(reply))
}

/// Turns a merge in a block without a transaction into a command on its destination. Keeps any other step.
pub(super) async fn resolve(
    session: &Session,
    step: KeyStep,
    arrival: Instant,
) -> Result<KeyStep, StoreError> {
    if let KeyStep::Compound(compound) = &step
        && let Some(merge) = compound.sketch_merge()
    {
        let (command, render) = read_sources(session, merge, arrival).await?;
        return Ok(KeyStep::Key { key: merge.destination.clone(), command, render });
    }
    Ok(step)
}

/// Returns the command on the destination.
async fn read_sources(
    session: &Session,
    merge: &SketchMerge,
    arrival: Instant,
) -> Result<(Command, Render), StoreError> {
    let read = async |source: &Key| {
        session.execute_one(source, SketchUnion::READ, session.waits.start_by(arrival)).await
    };
    let mut replies = stream::iter(merge.sources().map(read)).buffered(READS_MAX);
    let mut union = SketchUnion::default();
    while let Some(reply) = replies.next().await {
        union.include(reply?);
    }
    Ok(union.into_merge())
}

impl MultiBlock {
    /// Admits a command on several keys. Only a merge of sketches can run without a transaction.
    pub(super) fn admit_compound(
        &mut self,
        session: &Session,
        compound: &Compound,
    ) -> Result<(), StoreError> {
        let Some(merge) = compound.sketch_merge() else { return self.admit_spanning(session) };
        let needs_isolation = session.is_linearizable()
            || session.store().config().multi == Multi::Atomic
            || *session.watch.borrow() != WatchState::Nothing;
        if needs_isolation && merge.sources().next().is_some() {
            return self.admit_spanning(session);
        }
        if merge.sources().any(|source| self.stage > 0 || self.keys.contains_key(source)) {
            return refuse(Cause::NotLinearizable, USED_SOURCE);
        }
        // The union is not known yet, so the limits assume the largest.
        self.bytes += Sketch::BYTES_MAX;
        let largest = StringCommand::MergeSketch(Bytes::from_static(&[0; Sketch::BYTES_MAX]));
        self.admit_command(session, &merge.destination, &Command::String(largest))
    }
}
