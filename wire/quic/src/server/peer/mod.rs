//! Connections between nodes. Each peer has three links: control, data and bulk.

pub(crate) mod dialler;
pub(crate) mod duplicates;
pub(crate) mod fence;
pub(crate) mod handler;
pub(crate) mod install;
pub(crate) mod link;
pub(crate) mod state;
