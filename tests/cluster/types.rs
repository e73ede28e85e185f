//! Counters and collections on real nodes.

mod clients;
mod healing;
mod shutdown;
