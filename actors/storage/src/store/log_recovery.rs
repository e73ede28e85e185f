//! Recovers a protected commit log and its slots at a start, whatever has damaged their files.
//!
//! 1. A [`LogSurvey`] collects the frames in the raw bytes of all files.
//! 2. A [`RecoveryPlan`] decides what the log holds. A missing record is lost if anything states that it was
//!    durable, and torn otherwise.
//! 3. [`RecoveryPlan::rewrite_tail`] records that outside the log.
//! 4. [`RecoveryPlan::restore`] makes a tree store hold exactly that.
//!
//! The approach follows "Protocol-Aware Recovery for Consensus-Based Storage" (Alagappan and others, FAST
//! 2018). Invariant: a crash at any step leaves files from which the next start recovers the same records
//! and slots. Deliberately absent: the response to a loss, which is up to the shard.

mod damage;
mod plan;
mod restore;
mod slots;
mod survey;
#[cfg(test)]
mod tests;

pub use damage::LogDamage;
pub use plan::RecoveryPlan;
pub use restore::RestoredLog;
pub use slots::SlotValue;
pub use survey::{DurablePosition, LogSurvey};
