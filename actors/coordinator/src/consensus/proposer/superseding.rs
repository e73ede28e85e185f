//! Supersedes a proposal that a majority has no room for, so that it does not block its key.
//!
//! A proposer usually extends its own replica's proposal, which would repeat the refused data forever. Paxos
//! only requires the highest proposal of some majority that has promised the new ballot. The proposer
//! therefore prepares the refusing replicas alone, and builds on their state, as one of them could.
//!
//! Invariant (I-420): a proposer disregards its replica's proposal only under a ballot that a majority of the
//! other replicas has promised. The superseding proposal adds no data.

use super::{Basis, Proposer, Stage};
use crate::quorum::operation::Cx;
use anser_model::state::register::{Ballot, Register};
use anser_model::{Hlc, KeyState};

impl Basis {
    /// Whether the proposal builds on the state of the refusing replicas.
    pub(super) fn supersedes(&self) -> bool {
        self.prepared.is_some() && !self.refusers.is_empty()
    }
}

impl Proposer {
    /// Starts again with a new ballot, if a majority has refused the current proposal.
    pub(super) fn supersede_if_refused(&mut self, cx: &mut Cx<'_>) {
        let Stage::Accepting(round, _) = &self.stage else { return };
        let Some(refusers) = round.refusing_majority(&self.target) else { return };
        // A higher promise ends the local replica's ownership, so that it prepares.
        let higher = Ballot { time: Hlc(round.ballot.time.0.saturating_add(1)), ..round.ballot };
        let basis = Basis {
            prepared: None,
            learned: Some(KeyState::from(Register::promise(higher)).encode()),
            gc_generation: round.gc_generation,
            expects_ownership: false,
            refusers,
        };
        self.learned = None;
        self.propose_on(basis, cx);
    }
}
