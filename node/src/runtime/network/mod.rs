//! The node's side of networking: addresses, seeds, certificates, authorization and peer tracking.

pub(super) mod advertised;
pub(super) mod authorizer;
pub(super) mod certificates;
pub(super) mod peers;
pub(super) mod seeds;
pub(super) mod udp_buffers;
