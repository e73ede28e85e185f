//! Gets of keys too few of whose replicas answer: other members are asked for the rest, which hold what was written meanwhile, or nothing.
//!
//! Those that seem dead are replaced at once. Who is silent may still answer, and knows more than one that never held the key: it is
//! waited for half the time first.

use super::Get;
use crate::view::{Turn, View};
use alloc::vec::Vec;
use anser_model::{Need, NodeId};
use anser_proto::Tick;
use anser_proto::replicate::Want;

/// The part of a get's time after which somebody stands in for who is silent.
const PATIENCE_PARTS: u64 = 2;

impl Get {
    pub(super) fn is_sloppy(&self, view: &View) -> bool {
        self.served.is_sloppy() && view.knows_fallbacks()
    }

    pub(super) fn patience_ends(&self, now: Tick) -> Tick {
        now.plus_us(self.answer_by.since_us(now) / PATIENCE_PARTS)
    }

    /// Adds as many to the candidates as the level lacks. Whether that is enough.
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

    /// Half the time has passed: others are asked for those that have not answered.
    pub(super) fn replace_silent(&mut self, turn: &mut Turn<'_>) {
        if self.repair.is_none() {
            let answered: Vec<NodeId> = self.answers.nodes().collect();
            self.ask_fallbacks(|node| answered.contains(node), turn);
        }
    }

    /// The same for those that refuse to answer, or seem dead. Whether the level can be met with them.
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
            // None of the others may ever send its state.
            self.ask(node, Want::Full, turn);
        }
        is_enough
    }
}
