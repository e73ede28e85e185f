//! The node's side of networking: addresses, seeds, certificates and socket buffers.

pub(super) mod advertised;
pub(super) mod certificates;
pub(super) mod enrolment;
pub(super) mod seeds;
pub(super) mod udp_buffers;
