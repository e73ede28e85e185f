//! A client's network: request-reply calls over connections to nodes.

pub(crate) mod calls;
pub(crate) mod endpoint;
