//! The reasons for rejecting a connection, the dialler's errors, and the close codes.
//!
//! A reason is sent as text in the close frame, with TLS alerts as well as with application close codes, so
//! that the rejected side can report it.

use quinn::{ConnectionError, VarInt};
use std::net::SocketAddr;

/// Why one side rejected a connection. It is displayed as [`Rejection::words`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Rejection {
    /// The certificate was not issued by a trusted CA.
    #[error("other authority")]
    OtherAuthority,
    /// No certificate was presented.
    #[error("no certificate")]
    NoCertificate,
    /// The certificate has expired or is not yet valid.
    #[error("expired certificate")]
    Expired,
    /// The certificate is malformed or carries no Anser identity.
    #[error("bad certificate")]
    BadCertificate,
    /// The cluster name in the certificate or hello, or the cluster ID in the hello, differs.
    #[error("other cluster")]
    OtherCluster,
    /// A node's certificate was required, but a client's or operator's was presented.
    #[error("not a node")]
    NotANode,
    /// The node is not the one that was dialled, or its hello names another node than its certificate.
    #[error("other node than expected")]
    OtherNode,
    /// The node dialled itself.
    #[error("oneself")]
    Oneself,
    /// Another running process with the same node key is connected.
    #[error("duplicate node")]
    DuplicateNode,
    /// There is no common protocol version, or the node's version is below the cluster protocol version.
    #[error("other protocol")]
    OtherProtocol,
    /// The hello was malformed, late, or invalid for the kind of certificate.
    #[error("bad hello")]
    BadHello,
    /// The node has reached [`Limits::sessions_max`](crate::Limits::sessions_max).
    #[error("too many sessions")]
    TooManySessions,
    /// The name in the certificate is revoked.
    #[error("revoked certificate")]
    Revoked,
}

impl Rejection {
    /// Every reason.
    pub const ALL: [Rejection; 13] = [
        Rejection::OtherAuthority,
        Rejection::NoCertificate,
        Rejection::Expired,
        Rejection::BadCertificate,
        Rejection::OtherCluster,
        Rejection::NotANode,
        Rejection::OtherNode,
        Rejection::Oneself,
        Rejection::DuplicateNode,
        Rejection::OtherProtocol,
        Rejection::BadHello,
        Rejection::TooManySessions,
        Rejection::Revoked,
    ];

    /// The text in close frames and metric labels. It must not change between releases.
    pub fn words(self) -> &'static str {
        match self {
            Rejection::OtherAuthority => "other authority",
            Rejection::NoCertificate => "no certificate",
            Rejection::Expired => "expired certificate",
            Rejection::BadCertificate => "bad certificate",
            Rejection::OtherCluster => "other cluster",
            Rejection::NotANode => "not a node",
            Rejection::OtherNode => "other node than expected",
            Rejection::Oneself => "oneself",
            Rejection::DuplicateNode => "duplicate node",
            Rejection::OtherProtocol => "other protocol",
            Rejection::BadHello => "bad hello",
            Rejection::TooManySessions => "too many sessions",
            Rejection::Revoked => "revoked certificate",
        }
    }

    /// Recognizes the reason by a close frame's text or, failing that, by its TLS alert (RFC 8446, section
    /// 6).
    fn of_close(code: u64, reason: &str) -> Option<Rejection> {
        const CRYPTO: u64 = 0x100;
        let said = Rejection::ALL.into_iter().find(|known| reason.ends_with(known.words()));
        said.or(match code.checked_sub(CRYPTO)? {
            42 | 43 | 46 => Some(Rejection::BadCertificate),
            45 => Some(Rejection::Expired),
            48 => Some(Rejection::OtherAuthority),
            70 | 120 => Some(Rejection::OtherProtocol),
            116 => Some(Rejection::NoCertificate),
            _ => None,
        })
    }
}

/// Why a connection attempt failed. No request was sent.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The remote side rejected this side.
    #[error("{address} rejected the connection: {why}")]
    RefusedByPeer {
        /// The dialled address.
        address: SocketAddr,
        /// The remote side's reason.
        why: Rejection,
    },
    /// This side rejected the remote side.
    #[error("rejected the node at {address}: {why}")]
    RefusedByUs {
        /// The dialled address.
        address: SocketAddr,
        /// This side's reason.
        why: Rejection,
    },
    /// The handshake did not complete within the timeout.
    #[error("connecting to {address} timed out")]
    TimedOut {
        /// The dialled address.
        address: SocketAddr,
    },
    /// The connection closed during the handshake.
    #[error("{address} closed the connection: {why}")]
    Closed {
        /// The dialled address.
        address: SocketAddr,
        /// The reason given by the remote side or by QUIC.
        why: String,
    },
    /// The local socket could not be opened, or the attempt could not be started.
    #[error("cannot connect to {address}: {why}")]
    Socket {
        /// The dialled address.
        address: SocketAddr,
        /// The underlying error.
        why: String,
    },
}

impl ConnectError {
    /// The reason, if one side rejected the other.
    pub fn rejection(&self) -> Option<Rejection> {
        match self {
            ConnectError::RefusedByPeer { why, .. } | ConnectError::RefusedByUs { why, .. } => Some(*why),
            ConnectError::TimedOut { .. } | ConnectError::Closed { .. } | ConnectError::Socket { .. } => None,
        }
    }

    /// Whether either side's certificate was rejected, so that retrying will not help.
    pub fn is_not_allowed(&self) -> bool {
        self.rejection().is_some_and(|why| match why {
            Rejection::OtherAuthority
            | Rejection::NoCertificate
            | Rejection::Expired
            | Rejection::Revoked
            | Rejection::BadCertificate
            | Rejection::OtherCluster
            | Rejection::NotANode
            | Rejection::OtherNode => true,
            Rejection::Oneself
            | Rejection::DuplicateNode
            | Rejection::OtherProtocol
            | Rejection::BadHello
            | Rejection::TooManySessions => false,
        })
    }

    /// Classifies the failure of a connection during its handshake.
    pub(crate) fn of_connection(address: SocketAddr, error: &ConnectionError) -> ConnectError {
        let closed = || ConnectError::Closed { address, why: error.to_string() };
        match error {
            ConnectionError::TimedOut => ConnectError::TimedOut { address },
            ConnectionError::VersionMismatch => {
                ConnectError::RefusedByPeer { address, why: Rejection::OtherProtocol }
            }
            ConnectionError::TransportError(error) => {
                match Rejection::of_close(u64::from(error.code), &error.reason) {
                    Some(why) => ConnectError::RefusedByUs { address, why },
                    None => closed(),
                }
            }
            ConnectionError::ConnectionClosed(close) => {
                match Rejection::of_close(
                    u64::from(close.error_code),
                    &String::from_utf8_lossy(&close.reason),
                ) {
                    Some(why) => ConnectError::RefusedByPeer { address, why },
                    None => closed(),
                }
            }
            ConnectionError::ApplicationClosed(close) => {
                let reason = String::from_utf8_lossy(&close.reason);
                match Rejection::ALL.into_iter().find(|known| reason == known.words()) {
                    Some(why) if close.error_code == CLOSE_REFUSED => {
                        ConnectError::RefusedByPeer { address, why }
                    }
                    Some(_) | None => closed(),
                }
            }
            ConnectionError::Reset | ConnectionError::LocallyClosed | ConnectionError::CidsExhausted => {
                closed()
            }
        }
    }
}

/// The reason, for logs and metrics, why an incoming connection failed its handshake.
pub(crate) fn words_of(error: &ConnectionError) -> &'static str {
    let address = SocketAddr::from(([0, 0, 0, 0], 0));
    ConnectError::of_connection(address, error).rejection().map_or("handshake failed", Rejection::words)
}

/// The process or client is shutting down.
pub(crate) const CLOSE_ENDING: VarInt = VarInt::from_u32(0);
/// Another connection replaces this one.
pub(crate) const CLOSE_REPLACED: VarInt = VarInt::from_u32(1);
/// A malformed frame was received.
pub(crate) const CLOSE_MALFORMED: VarInt = VarInt::from_u32(2);
/// The connection was rejected; the close frame's text is a [`Rejection`].
pub(crate) const CLOSE_REFUSED: VarInt = VarInt::from_u32(3);
