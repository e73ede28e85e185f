//! Sloppy quorum reads: asks fallback nodes when too few replicas answer.
//!
//! Dead replicas are replaced immediately. A silent replica is awaited for half of the timeout first, because
//! a fallback node holds only the writes that it took during the outage.

use super::Get;
use crate::view::{Turn, View};
use alloc::vec::Vec;
use anser_model::{Need, NodeId};
use anser_proto::Tick;
use anser_proto::replicate::Want;

/// Fallback nodes replace silent replicas after the remaining time divided by this number.
const PATIENCE_PARTS: u64 = 2;

impl Get {
    pub(super) fn is_sloppy(&self, view: &View) -> bool {
        self.served.is_sloppy() && view.knows_fallbacks()
    }

    pub(super) fn patience_ends(&self, now: Tick) -> Tick {
        now.plus_us(self.answer_by.since_us(now) / PATIENCE_PARTS)
    }

    /// Adds the fallback nodes that `need` requires to the candidates. Returns whether they suffice.
    pub(super) fn add_fallbacks(&mut self, need: &Need, view: &View) -> bool {
        if !self.is_sloppy(view) {
            return false;
        }
        let is_there = |node: &NodeId| !view.is_dead(node);
        let hoped = |node: &NodeId| self.candidates.contains(node);
        let (called, is_enough) = self.fallbacks.call(need, &self.plan, hoped, is_there);
        self.candidates.extend(called);
        is_enough
    }

    /// Asks fallback nodes in place of the replicas that have not answered.
    pub(super) fn replace_silent(&mut self, turn: &mut Turn<'_>) {
        if self.repair.is_none() {
            let answered: Vec<NodeId> = self.answers.nodes().collect();
            self.ask_fallbacks(|node| answered.contains(node), turn);
        }
    }

    /// Asks fallback nodes in place of dead and refusing replicas. Returns whether the level can then be met.
    pub(super) fn replace_lost(&mut self, turn: &mut Turn<'_>) -> bool {
        let seats = self.plan.seats.iter().map(|seat| seat.node);
        let hoped: Vec<NodeId> = seats.filter(|node| self.asks.hopes_for(node) == Some(true)).collect();
        self.ask_fallbacks(|node| hoped.contains(node), turn)
    }

    fn ask_fallbacks(&mut self, hoped: impl Fn(&NodeId) -> bool, turn: &mut Turn<'_>) -> bool {
        let plan = self.plan.clone();
        let Some(need) = plan.need.as_ref().ok().filter(|_| self.is_sloppy(turn.view)) else { return false };
        let is_there = |node: &NodeId| !turn.view.is_dead(node) && self.asks.hopes_for(node) != Some(false);
        let may_come = |node: &NodeId| hoped(node) || (plan.has_reserve(node) && is_there(node));
        let (called, is_enough) = self.fallbacks.call(need, &plan, may_come, is_there);
        for node in called {
            // No other node may ever send a full state.
            self.ask(node, Want::Full, turn);
        }
        is_enough
    }
}
