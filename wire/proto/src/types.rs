//! The messages of data types in available keyspaces, and the condition of the command that a put becomes.

pub mod condition;
pub mod update;
