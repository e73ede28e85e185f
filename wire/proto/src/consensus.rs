//! The messages of linearizable keyspaces, and the limits of their transactions.

pub mod limits;
pub mod mismatch;
pub mod register;
