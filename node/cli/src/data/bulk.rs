//! The writer behind `load` and `restore`. Files, backups and Redis servers are its [`JobSource`]s.
//!
//! A source reads on a thread of its own, behind a [`queue`]. It turns what it reads into [`BulkJob`]s, and
//! decides what each outcome means for its command. The [`BulkWriter`] runs the jobs against their
//! [`BulkKeyspace`]s.
//!
//! Invariants: the queue and the requests in flight are bounded in bytes; the jobs of one key run one at a
//! time, in the source's order; and SIGINT or SIGTERM ends a run promptly, with every finished job recorded.

mod context_clock;
mod delete;
mod in_flight;
mod job;
pub mod queue;
mod row;
mod target;
mod verify;
mod window;
mod window_write;
mod writer;

pub(super) use job::{BulkJob, JobOutcome};
pub(super) use row::{Content, ImportRow};
pub(super) use target::{BulkKeyspace, JobError, LazyKeyModel};
pub(super) use writer::{BulkWriter, JobSource};
