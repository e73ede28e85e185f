//! The three slots on disk: the ring, the incarnation, what is kept of the peers. Each begins with a format byte.
//!
//! Keeps: reading is total, in memory bounded by the input's length.

use crate::directories::Remembered;
use alloc::vec::Vec;
use anser_model::NodeId;
use anser_proto::gossip::Ballot;
use bytes::Bytes;
use core::net::SocketAddr;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The format that this build writes and reads.
const FORMAT: u8 = 2;
/// That of a ring with votes in it.
const RING_FORMAT: u8 = 3;

/// Bytes that are no slot of this format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a slot that this build can't read")]
pub(crate) struct BadSlot;

/// What is kept of the ring: records, encoded, and this node's vote on the next one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeptRing {
    /// The first record, if this folder was there when the cluster was founded.
    pub genesis: Option<Bytes>,
    /// The newest.
    pub newest: Option<Bytes>,
    /// Earlier ballots are not heeded.
    pub promised: Option<Ballot>,
    /// The record that was voted for last.
    pub accepted: Option<(Ballot, Bytes)>,
    /// Whether this node was removed for good.
    pub removed: bool,
}

/// The ring. As long as there was no vote, in the format of version 1: all records, which is one.
pub(crate) fn encode_ring(ring: &KeptRing) -> Bytes {
    match ring {
        KeptRing {
            genesis: Some(first),
            newest: Some(newest),
            promised: None,
            accepted: None,
            removed: false,
        } if first == newest => encode(&[first].as_slice()),
        ring => encode_as(RING_FORMAT, ring),
    }
}

/// Reads it back.
pub(crate) fn decode_ring(bytes: &[u8]) -> Result<KeptRing, BadSlot> {
    if bytes.first() == Some(&RING_FORMAT) {
        return decode_as(RING_FORMAT, bytes);
    }
    let mut records: Vec<Bytes> = decode(bytes)?;
    let genesis = records.pop().filter(|_| records.is_empty()).ok_or(BadSlot)?;
    Ok(KeptRing { genesis: Some(genesis.clone()), newest: Some(genesis), ..KeptRing::default() })
}

/// An incarnation.
pub(crate) fn encode_incarnation(incarnation: u64) -> Bytes {
    encode(&incarnation)
}

/// Reads an incarnation back.
pub(crate) fn decode_incarnation(bytes: &[u8]) -> Result<u64, BadSlot> {
    decode(bytes)
}

/// What is kept of peers.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeptPeers {
    /// Where they listen.
    pub addresses: Vec<(NodeId, SocketAddr)>,
    /// How far their folders were.
    pub directories: Vec<(NodeId, Remembered)>,
}

/// What is kept of peers.
pub(crate) fn encode_peers(peers: &KeptPeers) -> Bytes {
    encode(peers)
}

/// Reads it back.
pub(crate) fn decode_peers(bytes: &[u8]) -> Result<KeptPeers, BadSlot> {
    decode(bytes)
}

fn encode<T: Serialize>(content: &T) -> Bytes {
    encode_as(FORMAT, content)
}

fn encode_as<T: Serialize>(format: u8, content: &T) -> Bytes {
    // Serializing plain values into memory has no way to fail; if it ever did, an empty slot reads back as a bad one.
    postcard::to_extend(content, Vec::from([format])).unwrap_or_default().into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BadSlot> {
    decode_as(FORMAT, bytes)
}

fn decode_as<T: DeserializeOwned>(known: u8, bytes: &[u8]) -> Result<T, BadSlot> {
    let (format, rest) = bytes.split_first().ok_or(BadSlot)?;
    match postcard::take_from_bytes(rest) {
        Ok((content, [])) if *format == known => Ok(content),
        Ok(_) | Err(_) => Err(BadSlot),
    }
}

#[cfg(test)]
impl KeptRing {
    /// That of a node that knows the first record alone.
    pub fn founded(genesis: Bytes) -> KeptRing {
        KeptRing { genesis: Some(genesis.clone()), newest: Some(genesis), ..KeptRing::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directories::Directories;
    use anser_model::DirectoryId;
    use anser_proto::gossip::{Mark, Trust};

    #[test]
    fn slots_have_their_golden_bytes_and_read_back() {
        let mut ring = KeptRing::founded(Bytes::from_static(b"one"));
        assert_eq!(encode_ring(&ring)[..], *b"\x02\x01\x03one", "as version 1 reads it");
        assert_eq!(decode_ring(&encode_ring(&ring)), Ok(ring.clone()));
        let ballot = Ballot { number: 9, proposer: NodeId([7; 16]), draw: 300 };
        (ring.promised, ring.accepted) = (Some(ballot), Some((ballot, Bytes::from_static(b"two"))));
        let encoded = [&[9][..], &[7; 16], &[0xac, 2]].concat();
        let golden =
            [b"\x03\x01\x03one\x01\x03one\x01", &encoded[..], b"\x01", &encoded, b"\x03two\0"].concat();
        assert_eq!(encode_ring(&ring)[..], golden);
        assert_eq!(decode_ring(&encode_ring(&ring)), Ok(ring));

        assert_eq!(encode_incarnation(300)[..], [2, 0xac, 2]);
        assert_eq!(decode_incarnation(&encode_incarnation(300)), Ok(300));

        let mut directories = Directories::default();
        for (directory, records) in [(3, 9), (4, 300)] {
            let mark = Mark { directory: DirectoryId([directory; 16]), records, trust: Trust::Sound };
            directories.hear(NodeId([7; 16]), &mark);
        }
        let addresses = [(NodeId([7; 16]), "127.0.0.1:4100".parse().unwrap())].to_vec();
        let peers = KeptPeers { addresses, directories: directories.begin_save() };
        let address = [&[1][..], &[7; 16], &[0, 127, 0, 0, 1, 0x84, 0x20]].concat();
        let directory = [&[1][..], &[7; 16], &[4; 16], &[0xac, 2, 1], &[3; 16]].concat();
        assert_eq!(encode_peers(&peers)[..], [&[2][..], &address, &directory].concat());
        assert_eq!(decode_peers(&encode_peers(&peers)), Ok(peers));
    }

    #[test]
    fn anything_else_is_refused() {
        for bytes in [
            &b""[..],
            b"\x01\x00",
            b"\x02\x00",
            b"\x03\x00",
            b"\x02\x05",
            b"\x02\x00\x00",
            b"\x02\xff\xff\xff\xff\x0f",
        ] {
            assert_eq!(decode_ring(bytes), Err(BadSlot), "{bytes:?}");
        }
    }
}
