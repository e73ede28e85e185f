//! Requests of typed commands, such as those on counters and collections.
//!
//! In an available keyspace, a write is an [`update`], which the key's executor runs. The [`dispatcher`], the
//! [`queue`] and the [`tracker`] bring requests to one worker per key. Linearizable keyspaces use them too.

pub(crate) mod commands;
pub(crate) mod dispatcher;
pub(crate) mod precedence;
pub(crate) mod queue;
pub(crate) mod read;
pub(crate) mod table;
pub(crate) mod tracker;
pub(crate) mod update;
