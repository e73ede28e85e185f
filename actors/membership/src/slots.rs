//! The disk formats of the three membership slots: ring, incarnation and peers.
//!
//! A slot is a format byte followed by postcard. The incarnation slot holds a `u64`.
//!
//! Invariant: any input decodes to a value or an error, in memory bounded by its length.

use alloc::vec::Vec;
use anser_model::ring::Record;
use anser_model::{DirectoryId, NodeId};
use anser_proto::quorum::gossip::RingBallot;
use bytes::Bytes;
use core::net::SocketAddr;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const FORMAT: u8 = 2;
/// The format of a ring slot that holds more than the genesis record.
const RING_FORMAT: u8 = 3;

/// A slot that is corrupt or has an unknown format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BadSlot;

/// The encoded ring records, and this node's Paxos acceptor state for the next record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RingSlot {
    /// The first record, if this data directory existed when the cluster was initialized.
    pub genesis: Option<Bytes>,
    pub newest: Option<Bytes>,
    /// Lower ballots are rejected.
    pub promised: Option<RingBallot>,
    /// The proposal that this node accepted last.
    pub accepted: Option<(RingBallot, Bytes)>,
    /// Whether this node was permanently removed from the cluster, or has withdrawn before it had a record.
    pub removed: bool,
}

impl RingSlot {
    /// The slot of a node that knows only the genesis record.
    pub fn with_genesis(genesis: Bytes) -> RingSlot {
        RingSlot { genesis: Some(genesis.clone()), newest: Some(genesis), ..RingSlot::default() }
    }

    /// Until the first vote, uses the shorter format: a list of one record.
    pub fn encode(&self) -> Bytes {
        match &self.genesis {
            Some(genesis) if *self == RingSlot::with_genesis(genesis.clone()) => {
                encode(&[genesis].as_slice())
            }
            Some(_) | None => encode_as(RING_FORMAT, self),
        }
    }

    pub fn decode(bytes: &[u8]) -> Result<RingSlot, BadSlot> {
        if bytes.first() == Some(&RING_FORMAT) {
            return decode_as(RING_FORMAT, bytes);
        }
        let records: Vec<Bytes> = decode(bytes)?;
        let [genesis] = records.as_slice() else { return Err(BadSlot) };
        Ok(RingSlot::with_genesis(genesis.clone()))
    }
}

/// The newest ring record in a ring slot, also in that of a removed node.
pub fn saved_record(ring_slot: &[u8]) -> Option<Record> {
    Record::decode(&RingSlot::decode(ring_slot).ok()?.newest?).ok()
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeersSlot {
    pub addresses: Vec<(NodeId, SocketAddr)>,
    pub directories: Vec<(NodeId, DirectoryHistory)>,
}

/// The data directories that one peer has used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DirectoryHistory {
    /// The most recent directory.
    pub directory: DirectoryId,
    /// The highest count of log records that the peer has reported for it.
    pub records: u64,
    /// Earlier directories, oldest first.
    pub replaced: Vec<DirectoryId>,
}

/// Encodes the incarnation slot or the peers slot.
pub(crate) fn encode<T: Serialize>(content: &T) -> Bytes {
    encode_as(FORMAT, content)
}

/// Decodes the incarnation slot or the peers slot.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BadSlot> {
    decode_as(FORMAT, bytes)
}

fn encode_as<T: Serialize>(format: u8, content: &T) -> Bytes {
    // Serializing plain values to memory cannot fail. If it did, the empty slot would fail to decode.
    postcard::to_extend(content, Vec::from([format])).unwrap_or_default().into()
}

fn decode_as<T: DeserializeOwned>(expected: u8, bytes: &[u8]) -> Result<T, BadSlot> {
    let (format, rest) = bytes.split_first().ok_or(BadSlot)?;
    match postcard::take_from_bytes(rest) {
        Ok((content, [])) if *format == expected => Ok(content),
        Ok(_) | Err(_) => Err(BadSlot),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_match_golden_bytes_and_round_trip() {
        let mut ring = RingSlot::with_genesis(Bytes::from_static(b"one"));
        assert_eq!(ring.encode()[..], *b"\x02\x01\x03one");
        assert_eq!(RingSlot::decode(&ring.encode()), Ok(ring.clone()));
        let ballot = RingBallot { number: 9, proposer: NodeId([7; 16]), draw: 300 };
        ring.promised = Some(ballot);
        ring.accepted = Some((ballot, Bytes::from_static(b"two")));
        let encoded = [&[9][..], &[7; 16], &[0xac, 2]].concat();
        let golden =
            [b"\x03\x01\x03one\x01\x03one\x01", &encoded[..], b"\x01", &encoded, b"\x03two\0"].concat();
        assert_eq!(ring.encode()[..], golden);
        assert_eq!(RingSlot::decode(&ring.encode()), Ok(ring));

        assert_eq!(encode(&300u64)[..], [2, 0xac, 2]);
        assert_eq!(decode::<u64>(&encode(&300u64)), Ok(300));

        let replaced = [DirectoryId([3; 16])].to_vec();
        let history = DirectoryHistory { directory: DirectoryId([4; 16]), records: 300, replaced };
        let addresses = [(NodeId([7; 16]), "127.0.0.1:4100".parse().unwrap())].to_vec();
        let peers = PeersSlot { addresses, directories: [(NodeId([7; 16]), history)].to_vec() };
        let address = [&[1][..], &[7; 16], &[0, 127, 0, 0, 1, 0x84, 0x20]].concat();
        let directory = [&[1][..], &[7; 16], &[4; 16], &[0xac, 2, 1], &[3; 16]].concat();
        assert_eq!(encode(&peers)[..], [&[2][..], &address, &directory].concat());
        assert_eq!(decode(&encode(&peers)), Ok(peers));
    }

    #[test]
    fn malformed_ring_slots_are_rejected() {
        for bytes in [
            &b""[..],
            b"\x01\x00",
            b"\x02\x00",
            b"\x03\x00",
            b"\x02\x05",
            b"\x02\x00\x00",
            b"\x02\xff\xff\xff\xff\x0f",
        ] {
            assert_eq!(RingSlot::decode(bytes), Err(BadSlot), "{bytes:?}");
        }
    }
}
