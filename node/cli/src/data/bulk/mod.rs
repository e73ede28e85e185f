//! The parts that `load` and `restore` share.

pub mod in_flight;
pub mod row;
pub mod target;
pub mod verify;
