//! Connections between nodes. Each peer has four links: control, data, bulk and backlog.

pub(crate) mod dialler;
pub(crate) mod duplicates;
pub(crate) mod handler;
pub(crate) mod install;
pub(crate) mod retired;
pub(crate) mod stalls;
