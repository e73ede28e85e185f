//! The bytes that QUIC, UDP and IPv4 add to a message. Link-layer headers are not counted.
//!
//! The sizes are upper bounds for quinn: every acknowledgement is counted as a packet of its own, and streams
//! use the smallest packet size. A test in `wire/quic` compares the keep-alives with real connections.

use anser_proto::keep_alive::keep_alive_ms;

/// IPv4 and UDP headers; QUIC's flags, connection ID, packet number and authentication tag.
const PACKET_OVERHEAD_BYTES: u64 = 20 + 8 + 1 + 8 + 2 + 16;
/// A packet with an acknowledgement or a keep-alive.
pub const ACK_BYTES: u64 = PACKET_OVERHEAD_BYTES + 12;
const DATAGRAM_HEADER_BYTES: u64 = 3;
const STREAM_HEADER_BYTES: u64 = 8;
/// The stream data in a UDP payload of 1,200 bytes.
const STREAM_PAYLOAD_BYTES: u64 = 1200 + 28 - PACKET_OVERHEAD_BYTES - STREAM_HEADER_BYTES;
/// Two nodes keep a control and a data connection open.
const CONNECTIONS_PER_PEER: u64 = 2;

/// The size of the packet that carries a datagram.
pub fn datagram_bytes(content_bytes: u64) -> u64 {
    PACKET_OVERHEAD_BYTES + DATAGRAM_HEADER_BYTES + content_bytes
}

/// The number of packets that carry a frame on a stream, and their mean size.
pub fn stream_packets(frame_bytes: u64) -> (u64, u64) {
    let packets = frame_bytes.div_ceil(STREAM_PAYLOAD_BYTES).max(1);
    (packets, frame_bytes.div_ceil(packets) + PACKET_OVERHEAD_BYTES + STREAM_HEADER_BYTES)
}

/// The receiver of a stream acknowledges every second packet.
pub fn stream_ack_bytes(packets: u64) -> u64 {
    packets.div_ceil(2) * ACK_BYTES
}

/// All bytes of a frame on a stream without loss, in both directions.
pub fn stream_bytes(frame_bytes: usize) -> u64 {
    let (packets, packet_bytes) = stream_packets(frame_bytes as u64);
    packets * packet_bytes + stream_ack_bytes(packets)
}

/// The keep-alives, or their acknowledgements, that one node sends if all its connections are otherwise idle.
pub fn keep_alive_bytes_per_s(members: usize) -> f64 {
    let peers = members - 1;
    (peers as u64 * CONNECTIONS_PER_PEER * ACK_BYTES) as f64 * 1000.0 / keep_alive_ms(peers) as f64
}
