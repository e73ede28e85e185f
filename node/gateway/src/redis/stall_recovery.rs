//! Repeats the commands that a brief [stall](crate::stalls) has made fail. Redis would answer them late.
//!
//! Invariant (I-365): only a command without effect is repeated, and only while its client is known to wait.

use super::session::Session;
use crate::store::StoreError;
use tokio::time::Instant;

/// These libraries keep their connection open after a command's timeout, so it does not show that they still
/// wait. They reconnect by themselves. A framework may append its own name.
const LINGERING_LIBRARIES: [&[u8]; 3] = [b"SE.Redis", b"Lettuce", b"redis-rs"];

impl Session {
    /// Whether the client may have given up on a command without closing its connection.
    pub(crate) fn may_give_up_silently(&self) -> bool {
        let library = &self.client.details().library_name;
        LINGERING_LIBRARIES.iter().any(|name| library.starts_with(name))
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
