//! Runs the block with which Sidekiq adds a job to its dead set, and trims that set.
//!
//! The block holds the job's only copy. It is one request, which waits like the plain write of a
//! [returned job](Sequel::ReturnedJob), even if its client leaves.

use super::failure::Failure;
use super::plan::{ItemAnswer, Plan, Verdict};
use super::request;
use crate::redis::outages::OutageWait;
use crate::redis::session::libraries::buries_sidekiq_job;
use crate::redis::session::removals::Sequel;
use crate::redis::session::workers::WorkerScope;
use crate::redis::session::{Session, unexpected_reply};
use crate::store::StoreError;
use anser_model::Key;
use anser_model::types::operation::Command;
use anser_resp::{Action, Frame, Render};
use tokio::time::Instant;

/// The number of commands in the block.
const COMMANDS: usize = 3;

/// The commands of such a block, each with the form of its reply.
pub(super) struct Burial<'a> {
    dead_set: &'a Key,
    commands: Vec<(&'a Command, &'a Render)>,
}

impl<'a> Burial<'a> {
    /// `None` for any other block.
    pub(super) fn of(actions: &'a [Action]) -> Option<Burial<'a>> {
        let [Action::Key { key: dead_set, .. }, ..] = <&[Action; COMMANDS]>::try_from(actions).ok()? else {
            return None;
        };
        let on_dead_set = |action: &'a Action| match action {
            Action::Key { key, command, render } if key == dead_set => Some((command, render)),
            _ => None,
        };
        let commands: Vec<_> = actions.iter().map(on_dead_set).collect::<Option<_>>()?;
        let buries = buries_sidekiq_job(dead_set, commands.iter().map(|(command, _)| *command));
        buries.then_some(Burial { dead_set, commands })
    }

    /// Returns the reply of an `EXEC` that was read at `arrival`.
    pub(super) async fn run(&self, session: &Session, arrival: Instant) -> Result<Frame, Failure> {
        let attempt = async |start_by| self.attempt(session, start_by).await;
        let start_by = session.waits.start_by(arrival);
        let result = attempt(start_by).await;
        let wait = OutageWait::new(session, WorkerScope::Nothing);
        Ok(wait.repeat(Sequel::ReturnedJob, start_by, result, attempt).await?)
    }

    async fn attempt(&self, session: &Session, start_by: Instant) -> Result<Frame, StoreError> {
        // An earlier burial may still be waiting, without its client.
        session.outwait_abandoned_for_barrier(start_by).await?;
        let commands = self.commands.iter().map(|(command, _)| Command::clone(command)).collect();
        let verdict =
            request::send(&Plan::new(session, &[], start_by), self.dead_set, None, commands).await?;
        let Verdict::Committed { answers, .. } = verdict else { return Err(unexpected_reply()) };
        let frames = answers.into_iter().zip(&self.commands).map(|(answer, (_, render))| match answer {
            ItemAnswer::Reply(reply) => render.frame(reply),
            other => other.into_frame(),
        });
        Ok(Frame::Array(frames.collect()))
    }
}
