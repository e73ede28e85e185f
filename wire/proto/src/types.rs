//! The messages of data types in available keyspaces.

pub mod update;
