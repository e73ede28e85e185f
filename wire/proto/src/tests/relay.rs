//! Samples of relayed writes.

use super::samples::{key, node, place};
use crate::quorum::relay::{Relay, RelayOrigin};
use crate::{Body, OpId};
use bytes::Bytes;

pub(super) fn samples() -> Vec<Body> {
    let origin = RelayOrigin { node: node(1), op: OpId { generation: 2, seq: 300 } };
    let relay = |origin| Relay {
        place: place(),
        key: key(),
        state: Bytes::from_static(b"state"),
        peers: vec![node(3)],
        origin,
    };
    [Some(origin), None].map(|origin| Body::Relay(Box::new(relay(origin)))).into()
}
