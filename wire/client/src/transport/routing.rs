//! Chooses the nodes that an operation tries, from the client's view of the cluster.

pub(crate) mod rotation;
pub(crate) mod route;
pub(crate) mod view;
