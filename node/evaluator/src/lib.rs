//! Evaluates the commands of a `MULTI` block or a script on copies of their keys.
//!
//! 1. The caller loads keys into a [`LoadedKeys`].
//! 2. A [`Workspace`] runs each [`KeyStep`] on it. A script runs in a [fork](Workspace::fork).
//! 3. The evaluation ends with its [`WorkspaceChanges`], which the caller commits if the keys are unchanged
//!    or locked. Or it [halts](Halt) at a limit or at data that its snapshot lacks.
//!
//! In a linearizable keyspace, a [`batch`] does all this for the calls that wait for one key together.
//!
//! Invariant (I-64): an evaluation that meets a limit which Redis lacks has no changes. An evaluation depends
//! only on its snapshot, environment and steps, so it can be abandoned or repeated at any point.
//!
//! Deliberately absent: I/O, clocks and Lua.

pub mod batch;
mod changes;
mod footprint;
mod halt;
mod key_map;
mod listing;
mod snapshot;
mod step;
#[cfg(test)]
mod tests;
mod workspace;

pub use changes::WorkspaceChanges;
pub use halt::{Halt, REPLY_BYTES_MAX, Refusal, WRITTEN_BYTES_MAX};
pub use listing::PatternMatches;
pub use snapshot::LoadedKeys;
pub use step::KeyStep;
pub use workspace::{CommandWork, Workspace, WorkspaceLimits};
