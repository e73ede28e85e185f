//! Recovery.

pub(crate) mod suspects;
