//! The hello: the first message on every connection, which identifies the sender, its cluster and its
//! process.
//!
//! A peer counts as connected only after its hello, because the dialler's TLS handshake completes before the
//! other side has verified its certificate.

use crate::frame::{FRAME_VERSION, FrameError, decode_versioned};
use alloc::string::String;
use alloc::vec::Vec;
use anser_model::{ClusterId, Member};
use serde::{Deserialize, Serialize};

/// Maximum size of an encoded hello.
pub const HELLO_BYTES_MAX: usize = 512;

/// The first message from each side of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The cluster's name, as it appears in certificates.
    pub cluster_name: String,
    /// The cluster's ID; `None` before initialization. Peers with different IDs disconnect immediately, but a
    /// peer without an ID may talk to one that has an ID.
    pub cluster: Option<ClusterId>,
    /// The sender and its data directory, if it is a node.
    pub member: Option<Member>,
    /// Generated randomly at process start. It distinguishes two running processes with the same identity.
    pub boot: u64,
    /// The traffic that the connection carries.
    pub purpose: Purpose,
    /// The port of the sender's bulk endpoint, if it is a node.
    pub bulk_port: Option<u16>,
}

impl Hello {
    /// Encodes the hello: a version byte, then the content in postcard.
    pub fn encode(&self) -> Result<Vec<u8>, FrameError> {
        let bytes =
            postcard::to_extend(self, alloc::vec![FRAME_VERSION]).map_err(|_| FrameError::Malformed)?;
        if bytes.len() > HELLO_BYTES_MAX { Err(FrameError::TooLong(bytes.len())) } else { Ok(bytes) }
    }

    /// Decodes a hello. Never panics, and uses memory bounded by the input's length.
    pub fn decode(bytes: &[u8]) -> Result<Hello, FrameError> {
        if bytes.len() > HELLO_BYTES_MAX {
            return Err(FrameError::TooLong(bytes.len()));
        }
        decode_versioned(bytes)
    }
}

/// The traffic that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Purpose {
    /// Gossip datagrams and the control lane.
    Control,
    /// Data lanes.
    Data,
    /// Large messages and transfers, on the bulk endpoint.
    Bulk,
    /// The requests of a client or an operator.
    Session,
    /// Asynchronous replication to another data centre, on the bulk endpoint.
    Backlog,
}
