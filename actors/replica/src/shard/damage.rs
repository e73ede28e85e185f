//! The state that a shard keeps about damage: its [`bad_blocks`], and the consequences of a [`loss`].

pub(crate) mod bad_blocks;
pub(crate) mod loss;
