//! Holds back the commit of a transaction that has its locks, until its block releases it.
//!
//! Invariant (I-410): a hold is released at most once. A transaction that restarts after that never commits,
//! since it has been without its locks while other parts of its block were visible.

use anser_evaluator::batch::HoldOrder;
use anser_model::Hlc;
use tokio::sync::watch;

#[derive(Clone, Copy, PartialEq, Eq)]
enum HoldState {
    Locking,
    /// The transaction has got its locks, for the first time or after a restart.
    Locked,
    Checking,
    /// It still had the same locks at the last check.
    Checked,
    Released,
    Cancelled,
}

/// The link between a block and the task of one of its transactions.
#[derive(Clone)]
pub(super) struct CommitHold {
    /// The priority of all transactions of the block. With one each, two blocks could wait for each other.
    pub began: Hlc,
    state: watch::Sender<HoldState>,
}

impl CommitHold {
    pub(super) fn new(began: Hlc) -> CommitHold {
        CommitHold { began, state: watch::Sender::new(HoldState::Locking) }
    }

    /// Reports that the transaction has its locks, and waits for the block's decision.
    pub(super) async fn await_order(&self, is_checked: bool) -> HoldOrder {
        if self.has_ended() {
            return HoldOrder::Cancel;
        }
        self.change(if is_checked { HoldState::Checked } else { HoldState::Locked });
        match self.wait_for(|state| !matches!(state, HoldState::Locked | HoldState::Checked)).await {
            HoldState::Checking => HoldOrder::Check,
            HoldState::Released => HoldOrder::Commit,
            _ => HoldOrder::Cancel,
        }
    }

    /// Waits until the transaction has its locks. Returns whether it has kept them up to a check.
    pub(super) async fn await_locks(&self) -> bool {
        let state = self.wait_for(|state| matches!(state, HoldState::Locked | HoldState::Checked)).await;
        state == HoldState::Checked
    }

    pub(super) fn check(&self) {
        self.change(HoldState::Checking);
    }

    pub(super) fn release(&self) {
        self.change(HoldState::Released);
    }

    /// Has no effect after a release.
    pub(super) fn cancel(&self) {
        self.change(HoldState::Cancelled);
    }

    /// Whether the transaction may not lock its keys again.
    pub(super) fn has_ended(&self) -> bool {
        matches!(*self.state.borrow(), HoldState::Released | HoldState::Cancelled)
    }

    /// Whether only the block can still give the transaction up.
    pub(super) fn has_locked(&self) -> bool {
        !matches!(*self.state.borrow(), HoldState::Locking | HoldState::Cancelled)
    }

    fn change(&self, next: HoldState) {
        self.state.send_modify(|state| {
            if !matches!(state, HoldState::Released | HoldState::Cancelled) {
                *state = next;
            }
        });
    }

    async fn wait_for(&self, is_due: impl FnMut(&HoldState) -> bool) -> HoldState {
        self.state.subscribe().wait_for(is_due).await.map_or(HoldState::Cancelled, |state| *state)
    }
}
