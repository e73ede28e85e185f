//! A run whose host holds back its commit, until other transactions have their locks too.
//!
//! Invariant (I-410): a held run has staged all its writes, and keeps its locks without its copies. Only a
//! lost lock or a fault can still fail its commit.

use super::{BatchAttempt, CONFIRMATION_TIMEOUT_MIN, FOLLOW_UP_TIMEOUT_MIN, Waiting};
use crate::batch::host::{BatchHost, CallFailure, HoldOrder};
use crate::batch::interruption::Interruption;
use anser_model::Key;
use anser_model::types::operation::{Command, PieceCommand, Reply};
use std::rc::Rc;

impl<H: BatchHost, W: Waiting<H::Ticket>> BatchAttempt<'_, H, W> {
    /// Stages the last writes, and returns once the host wants the commit.
    pub(super) async fn hold(
        &mut self,
        primary: &Key,
        writes: Vec<(Key, Command)>,
    ) -> Result<(), Interruption<H::Error>> {
        self.driver.stage(writes);
        for reply in self.drive(CONFIRMATION_TIMEOUT_MIN).await? {
            if let Reply::Rejected(why) = reply {
                return Err(CallFailure::Rejected(why).into());
            }
        }
        // The other transactions need the memory.
        self.guesses.forget();
        self.host.release_memory();
        let lease = Rc::clone(&self.guesses.lease);
        let mut is_checked = false;
        loop {
            match lease.keep_during(self.host, self.host.await_order(is_checked)).await {
                HoldOrder::Commit => return Ok(()),
                HoldOrder::Cancel => return Err(CallFailure::Expired.into()),
                HoldOrder::Check => {
                    // A run loses its primary before any other key, and then restarts here.
                    self.driver.stage(vec![(primary.clone(), Command::Piece(PieceCommand::Image))]);
                    self.drive(FOLLOW_UP_TIMEOUT_MIN).await?;
                    is_checked = true;
                }
            }
        }
    }
}
