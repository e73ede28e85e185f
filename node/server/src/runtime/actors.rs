//! The node's actors: their threads, memory limits and clock, and how they are addressed.

pub(super) mod budget;
pub(super) mod clock;
pub(super) mod coordinators;
pub(super) mod registry;
pub(super) mod threads;
