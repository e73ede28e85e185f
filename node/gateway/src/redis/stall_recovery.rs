//! Repeats the commands that a brief [stall](crate::stalls) has made fail. Redis would answer them late.
//!
//! Invariant (I-365): only a command without effect is repeated, and only while its client is known to wait.

use super::session::Session;
use crate::store::{ClientPresence, StoreError};
use tokio::time::Instant;

/// This library closes its connection at a command's timeout, so an open one shows that it still waits. Other
/// libraries and proxies may keep theirs. A framework may append its own name.
const CLOSING_LIBRARY: &[u8] = b"redis-py";

impl Session {
    /// Whether the client may have given up on a command without closing its connection.
    pub(crate) fn may_give_up_silently(&self) -> bool {
        !self.client.details().library_name.starts_with(CLOSING_LIBRARY)
    }

    /// Whether the client certainly still waits for its replies, so that a command may run late.
    pub(crate) fn is_known_waiting(&self) -> bool {
        self.is_known_connected() && !self.may_give_up_silently()
    }

    pub(crate) fn presence(&self) -> ClientPresence {
        if !self.is_known_connected() {
            ClientPresence::Unknown
        } else if self.may_give_up_silently() {
            ClientPresence::Connected
        } else {
            ClientPresence::Waiting
        }
    }

    /// Returns the latest start of another attempt, if a stall explains the temporary failure of the last.
    pub(crate) async fn restart_after_stall(&self) -> Option<Instant> {
        if self.may_give_up_silently() || !self.store().outwait_stall().await || !self.is_known_connected() {
            return None;
        }
        self.waits.restart();
        Some(self.waits.start_by(Instant::now()))
    }

    /// Replaces a failed `result` with that of further attempts, as long as a stall explains each error.
    pub(crate) async fn repeat_after_stall<T>(
        &self,
        mut result: Result<T, StoreError>,
        mut attempt: impl AsyncFnMut(Instant) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        while result.as_ref().is_err_and(StoreError::is_temporary)
            && let Some(start_by) = self.restart_after_stall().await
        {
            result = attempt(start_by).await;
        }
        result
    }
}
