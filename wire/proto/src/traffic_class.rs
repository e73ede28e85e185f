//! Chooses the transport for each message between nodes.

use crate::envelope::Body;
use crate::frame::LANE_FRAME_BYTES_MAX;
use crate::queries::pin::PinReply;
use crate::quorum::sync;
use crate::replicate::ReplicaReply;

/// Maximum payload size of a message on the control lane.
const CONTROL_PAYLOAD_BYTES_MAX: usize = LANE_FRAME_BYTES_MAX / 2;

/// The transport that carries a message between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrafficClass {
    /// A datagram, whose loss is a signal for failure detection.
    Datagram,
    /// The control connection's lane.
    Control,
    /// A data lane, or the bulk endpoint for frames over [`LANE_FRAME_BYTES_MAX`].
    Data,
    /// The backlog connection, for replication that no request waits for. Its queue drops the excess.
    Backlog,
}

impl Body {
    /// The transport for this message.
    pub fn class(&self) -> TrafficClass {
        match self {
            Body::Gossip(gossip) if gossip.fits_datagram() => TrafficClass::Datagram,
            // The record of a ring with many partitions is too large for the control lane.
            Body::Gossip(gossip) if gossip.record_bytes() > CONTROL_PAYLOAD_BYTES_MAX => TrafficClass::Data,
            Body::Gossip(_) | Body::Admin(_) | Body::AdminReply(_) => TrafficClass::Control,
            // These must not wait behind a backlog of data.
            Body::Synced(sync::SyncReply::PageInTransit | sync::SyncReply::PageCancelled) => {
                TrafficClass::Control
            }
            // Goes to every member, and only the control connection is open to all of them.
            Body::Synced(
                sync::SyncReply::Condition(_)
                | sync::SyncReply::Risks(_)
                | sync::SyncReply::ExpiringClients(_)
                | sync::SyncReply::Cut(_)
                | sync::SyncReply::FullKeyspaces(_)
                | sync::SyncReply::Damage(_),
            ) => TrafficClass::Control,
            // These go between any two members too, but grow with the numbers of keyspaces and members.
            Body::Synced(sync::SyncReply::UsageReport(report))
                if report.encoded_bytes_max() <= CONTROL_PAYLOAD_BYTES_MAX =>
            {
                TrafficClass::Control
            }
            Body::Synced(sync::SyncReply::UsageSummary(summary))
                if summary.encoded_bytes_max() <= CONTROL_PAYLOAD_BYTES_MAX =>
            {
                TrafficClass::Control
            }
            // Writes wait while a cut lasts, so it must wait neither behind data nor for a connection.
            Body::Replicate(_) if self.is_urgent() => TrafficClass::Control,
            Body::Replicated(ReplicaReply::Pin(PinReply::States(_))) => TrafficClass::Data,
            Body::Replicated(ReplicaReply::Pin(reply))
                if reply.payload_bytes() <= CONTROL_PAYLOAD_BYTES_MAX =>
            {
                TrafficClass::Control
            }
            Body::Relay(relay) if relay.origin.is_none() => TrafficClass::Backlog,
            _ => TrafficClass::Data,
        }
    }
}
