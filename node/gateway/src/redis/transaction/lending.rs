//! Decides whether a script of a block gets the block's values, or a copy of them.
//!
//! With a copy for each script, a block that fills a collection would take quadratic time. A stopped script
//! aborts its block, so the values from before a script are needed only if its run is interrupted. The block
//! then returns to a checkpoint, and gives that script a copy, from which it can start again.

use anser_evaluator::Workspace;

/// After this many interruptions, all further scripts get copies.
const REWINDS_MAX: u32 = 8;

/// The way in which a script gets the values. Its result is the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handover {
    /// See [`Workspace::fork`].
    Copy,
    /// See [`Workspace::lend`].
    Lend,
}

/// The handovers of one evaluation.
pub(super) struct Lending {
    /// The position of an item, and the workspace before it.
    checkpoint: Option<(usize, Box<Workspace>)>,
    /// The position of the script that was interrupted last.
    interrupted: Option<usize>,
    rewinds_left: u32,
}

impl Lending {
    /// A single script gains nothing, since the checkpoint shares its values too.
    pub(super) fn new(scripts: usize) -> Lending {
        let rewinds_left = if scripts > 1 { REWINDS_MAX } else { 0 };
        Lending { checkpoint: None, interrupted: None, rewinds_left }
    }

    /// The handover for the script at `position`, which is about to run in `workspace`.
    pub(super) fn choose(&mut self, position: usize, workspace: &Workspace) -> Handover {
        if self.rewinds_left == 0 || self.interrupted == Some(position) {
            // The next checkpoint follows this script, so that it never runs again.
            self.checkpoint = None;
            return Handover::Copy;
        }
        self.checkpoint.get_or_insert_with(|| (position, Box::new(workspace.clone())));
        Handover::Lend
    }

    /// Restores the checkpoint after the interruption of the script at `position`. Returns the position at
    /// which the evaluation continues, or `None` if that script had a copy.
    pub(super) fn rewind(&mut self, position: usize, workspace: &mut Workspace) -> Option<usize> {
        let (start, checkpoint) = self.checkpoint.take()?;
        *workspace = *checkpoint;
        self.interrupted = Some(position);
        self.rewinds_left -= 1;
        Some(start)
    }
}

#[cfg(test)]
mod tests {
    use super::{Handover, Lending, REWINDS_MAX, Workspace};
    use anser_evaluator::{LoadedKeys, WorkspaceLimits};
    use anser_model::types::operation::{Environment, Revision};

    /// Evaluates scripts, of which the long ones are interrupted unless they have a copy. Returns the numbers
    /// of runs and of copies.
    fn evaluate(scripts: usize, is_long: fn(usize) -> bool) -> (usize, usize) {
        let environment = Environment {
            next_revision: Revision(1),
            now_ms: 0,
            default_ttl_ms: None,
            writer: 0,
            value_bytes_max: 1000,
            can_page: false,
        };
        let mut workspace = Workspace::new(&LoadedKeys::default(), environment, WorkspaceLimits::default());
        let mut lending = Lending::new(scripts);
        let mut position = 0;
        let mut runs = 0;
        let mut copies = 0;
        while position < scripts {
            assert_eq!(workspace.seed(), position as u64, "the workspace belongs to another position");
            let handover = lending.choose(position, &workspace);
            let fork = workspace.fork();
            runs += 1;
            copies += usize::from(handover == Handover::Copy);
            if handover == Handover::Lend && is_long(position) {
                position = lending.rewind(position, &mut workspace).unwrap();
            } else {
                workspace.join(fork);
                position += 1;
            }
        }
        (runs, copies)
    }

    #[test]
    fn only_interrupted_scripts_get_copies_and_none_runs_three_times() {
        assert_eq!(evaluate(1, |_| true), (1, 1));
        assert_eq!(evaluate(100, |_| false), (100, 0));
        assert_eq!(evaluate(100, |position| position % 50 == 49), (200, 2));
        assert_eq!(evaluate(100, |_| true), (100 + REWINDS_MAX as usize, 100));
    }
}
