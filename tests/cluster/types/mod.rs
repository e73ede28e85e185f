//! Counters and collections in available keyspaces.

mod healing;
