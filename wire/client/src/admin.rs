//! Administrative calls and their results. The public modules `access`, `keyspaces` and `ring` hold the rest.

pub(crate) mod data_centres;
pub(crate) mod differences;
pub(crate) mod disk_space;
pub(crate) mod events;
pub(crate) mod hints;
pub(crate) mod holes;
pub(crate) mod join_policies;
pub(crate) mod keyspace_sizes;
pub(crate) mod losses;
pub(crate) mod maintenance;
pub(crate) mod plan;
pub(crate) mod repair;
pub(crate) mod risks;
pub(crate) mod samples;
pub(crate) mod survey;
