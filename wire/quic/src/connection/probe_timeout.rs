//! Lengthens QUIC's probe timeout on a client's connections, in both directions.
//!
//! An endpoint sends two probes whenever a packet stays unacknowledged for the round-trip time plus its
//! peer's `max_ack_delay`, which quinn fixes at 25 ms. An overloaded node reads its packets later than that.
//! The probes of thousands of connections then multiply its packets, and sustain the overload after the
//! requests have stopped. The price of a longer timeout is a later retransmission, if no further packet
//! reveals a loss.
//!
//! quinn has no setting for the parameter. So the client's TLS session, which carries the transport
//! parameters, declares a longer delay to the node, and reports the same for the node. Acknowledgements are
//! sent no later than before, and nodes of every release accept the parameter.

use anser_proto::drivers::overload::CLIENT_ACK_DELAY_MS_MAX;
use quinn::crypto::{ClientConfig, ExportKeyingMaterialError, HeaderKey, KeyPair, Keys, PacketKey, Session};
use quinn::{ConnectError, ConnectionId, Side};
use quinn_proto::TransportError;
use quinn_proto::transport_parameters::TransportParameters;
use std::any::Any;
use std::sync::Arc;

/// The ID of the transport parameter `max_ack_delay` (RFC 9000, section 18.2).
const MAX_ACK_DELAY_ID: u8 = 0x0b;
/// Marks a variable-length integer of two bytes.
const TWO_BYTES: u16 = 0x4000;

/// A client's TLS configuration, whose sessions lengthen the probe timeout.
pub(super) struct PatientConfig(pub Arc<dyn ClientConfig>);

/// Adds the delay to the parameters that `reader` receives. Parameters that have their own delay keep it.
fn with_ack_delay(parameters: &TransportParameters, reader: Side) -> TransportParameters {
    let mut encoded = vec![MAX_ACK_DELAY_ID, size_of::<u16>() as u8];
    encoded.extend((TWO_BYTES | CLIENT_ACK_DELAY_MS_MAX).to_be_bytes());
    parameters.write(&mut encoded);
    TransportParameters::read(reader, &mut encoded.as_slice()).unwrap_or(*parameters)
}

impl ClientConfig for PatientConfig {
    fn start_session(
        self: Arc<Self>,
        version: u32,
        server_name: &str,
        parameters: &TransportParameters,
    ) -> Result<Box<dyn Session>, ConnectError> {
        let parameters = with_ack_delay(parameters, Side::Server);
        Ok(Box::new(PatientSession(Arc::clone(&self.0).start_session(version, server_name, &parameters)?)))
    }
}

/// Differs from its inner session only in the node's transport parameters.
struct PatientSession(Box<dyn Session>);

impl Session for PatientSession {
    fn transport_parameters(&self) -> Result<Option<TransportParameters>, TransportError> {
        Ok(self.0.transport_parameters()?.map(|parameters| with_ack_delay(&parameters, Side::Client)))
    }

    fn initial_keys(&self, id: &ConnectionId, side: Side) -> Keys {
        self.0.initial_keys(id, side)
    }

    fn handshake_data(&self) -> Option<Box<dyn Any>> {
        self.0.handshake_data()
    }

    fn peer_identity(&self) -> Option<Box<dyn Any>> {
        self.0.peer_identity()
    }

    fn early_crypto(&self) -> Option<(Box<dyn HeaderKey>, Box<dyn PacketKey>)> {
        self.0.early_crypto()
    }

    fn early_data_accepted(&self) -> Option<bool> {
        self.0.early_data_accepted()
    }

    fn is_handshaking(&self) -> bool {
        self.0.is_handshaking()
    }

    fn read_handshake(&mut self, bytes: &[u8]) -> Result<bool, TransportError> {
        self.0.read_handshake(bytes)
    }

    fn write_handshake(&mut self, bytes: &mut Vec<u8>) -> Option<Keys> {
        self.0.write_handshake(bytes)
    }

    fn next_1rtt_keys(&mut self) -> Option<KeyPair<Box<dyn PacketKey>>> {
        self.0.next_1rtt_keys()
    }

    fn is_valid_retry(&self, id: &ConnectionId, header: &[u8], payload: &[u8]) -> bool {
        self.0.is_valid_retry(id, header, payload)
    }

    fn export_keying_material(
        &self,
        output: &mut [u8],
        label: &[u8],
        context: &[u8],
    ) -> Result<(), ExportKeyingMaterialError> {
        self.0.export_keying_material(output, label, context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `max_ack_delay` that results from encoded parameters. Only `Debug` reveals it.
    fn delay_ms(mut encoded: &[u8], reader: Side) -> u16 {
        let parameters = TransportParameters::read(reader, &mut encoded).unwrap();
        let text = format!("{:?}", with_ack_delay(&parameters, reader));
        let rest = text.split_once(" max_ack_delay: ").unwrap().1;
        rest.split_once(',').unwrap().0.parse().unwrap()
    }

    #[test]
    fn only_the_default_ack_delay_is_lengthened() {
        for reader in [Side::Client, Side::Server] {
            assert_eq!(delay_ms(&[], reader), CLIENT_ACK_DELAY_MS_MAX);
            assert_eq!(delay_ms(&[MAX_ACK_DELAY_ID, 1, 40], reader), 40);
        }
    }
}
