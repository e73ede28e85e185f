//! Starts the flushes and sweeps of paged collections.
//!
//! Invariant (I-71, I-72): a task starts only from a decided register.

mod task;

use crate::consensus::runner::Runner;
use crate::consensus::target::Target;
use crate::quorum::operation::Cx;
use alloc::boxed::Box;
use anser_model::Hlc;
use anser_model::state::register::{Backing, Register};
use anser_model::types::pages::Flush;
use bytes::Bytes;
use task::{Goal, PageTask, UpkeepWork};

/// The shortest delay of a sweep is the usual one divided by this number.
const DELAY_PARTS_MAX: usize = 4;

pub(in crate::consensus) type Upkeep = Runner<PageTask>;

/// The pending work in a proposal.
#[derive(Debug)]
pub(in crate::consensus) struct DueUpkeep {
    backing: Backing,
    /// A time before the proposal's decision. It is above the GC floor even if this node's clock is behind.
    pending_at: Hlc,
    state_bytes: usize,
}

impl DueUpkeep {
    /// The work in a register that the local replica has just proposed.
    pub fn of(state: &Bytes, wall_ms: u64) -> Option<Box<DueUpkeep>> {
        let register = Register::decode_if_backed(state)?;
        let backing = register.backing().filter(|backing| backing.pending_since_ms().is_some())?.clone();
        let pending_at = Hlc::from_ms(wall_ms).max(register.latest_clock());
        Some(Box::new(DueUpkeep { backing, pending_at, state_bytes: state.len() }))
    }

    /// Starts the tasks of a decided proposal, unless they are running. `round_us` is the duration of its
    /// round.
    pub fn start(&self, target: &Target, round_us: u64, upkeep: &mut Upkeep, cx: &mut Cx<'_>) {
        // Preparing a flush copies its edits, and most proposals find it running.
        if let Some(frozen) = &self.backing.frozen
            && !upkeep.is_running(&(target.id(), Goal::Install(frozen.flush)))
        {
            let flush = Flush::new(self.backing.tree, frozen);
            let work = UpkeepWork::Flush { id: frozen.flush, flush, pending_at: self.pending_at };
            upkeep.start(PageTask::new(target, work, self.state_bytes), 0, round_us, cx);
        }
        if let Some((retired, sweep)) = self.backing.next_sweep() {
            let task = PageTask::new(target, UpkeepWork::Sweep { root: retired.tree.id, sweep }, 0);
            // A time far in the future comes from a wrong clock, and ends the delay too.
            let age_ms = cx.now.wall_ms.abs_diff(retired.time_ms);
            let delay_ms = sweep_delay_ms(cx.view.config.sweep_delay_ms, self.backing.retired.len());
            upkeep.start(task, delay_ms.saturating_sub(age_ms), round_us, cx);
        }
    }
}

/// The time for which readers can still use a retired tree. It shrinks as those trees accumulate, since every
/// proposal logs and sends their references.
fn sweep_delay_ms(usual_ms: u64, retired: usize) -> u64 {
    usual_ms / retired.div_ceil(2).clamp(1, DELAY_PARTS_MAX) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sweeps_start_sooner_while_retired_trees_accumulate() {
        let delays_ms = [1, 2, 3, 6, 7, 256].map(|retired| sweep_delay_ms(1_000, retired));
        assert_eq!(delays_ms, [1_000, 1_000, 500, 333, 250, 250]);
    }
}
