//! Sessions: the connections of clients and operators, as the node sees them.

pub(crate) mod handler;
pub(crate) mod in_flight;
pub(crate) mod table;
