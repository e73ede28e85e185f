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
pub(crate) mod runner;
mod target;
mod verify;
mod window;
mod window_write;

pub(crate) use job::{BulkJob, JobOutcome};
pub(crate) use row::{Content, ImportRow};
pub(crate) use runner::{BulkWriter, JobSource};
pub(crate) use target::{BulkKeyspace, JobError, LazyKeyModel};
