//! Security of a running node: authorization, certificate renewal, and revalidation of open connections.

pub(crate) mod authorization;
pub(crate) mod renewal;
pub(crate) mod revalidation;
pub(crate) mod tls_context;
