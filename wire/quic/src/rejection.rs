//! The reasons for rejecting a connection, the dialler's errors, and the close codes.
//!
//! A reason is sent as text in the close frame, with TLS alerts as well as with application close codes, so
//! that the rejected side can report it.

use anser_proto::Version;
use quinn::{ConnectionError, VarInt};
use std::net::SocketAddr;

/// Why one side rejected a connection. It is displayed as [`Rejection::words`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[error("{}", self.words())]
pub enum Rejection {
    /// The certificate was not issued by a trusted CA.
    OtherAuthority,
    /// No certificate was presented.
    NoCertificate,
    /// The certificate has expired or is not yet valid.
    Expired,
    /// The certificate is malformed or carries no Anser identity.
    BadCertificate,
    /// The cluster name in the certificate or hello, or the cluster ID in the hello, differs.
    OtherCluster,
    /// A node's certificate was required, but a client's or operator's was presented.
    NotANode,
    /// The node is not the one that was dialled, or its hello names another node than its certificate.
    OtherNode,
    /// The node dialled itself.
    Oneself,
    /// Another running process with the same node key is connected.
    DuplicateNode,
    /// There is no common protocol version, or the node's version is below the cluster protocol version.
    OtherProtocol,
    /// The hello was malformed, late, or invalid for the kind of certificate.
    BadHello,
    /// The node has reached [`Limits::sessions_max`](crate::Limits::sessions_max).
    TooManySessions,
    /// The name in the certificate is revoked.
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

    /// Whether a certificate is the cause, so that retrying will not help.
    pub fn is_certificate_error(self) -> bool {
        match self {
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
        }
    }

    /// The reason for a TLS error: from the close frame's text, or else from the alert (RFC 8446, section 6).
    fn of_tls_error(code: u64, reason: &[u8]) -> Option<Rejection> {
        /// QUIC adds this to a TLS alert to form its error code.
        const CRYPTO: u64 = 0x100;
        let named = Rejection::ALL.into_iter().find(|known| reason.ends_with(known.words().as_bytes()));
        named.or(match code.checked_sub(CRYPTO)? {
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
pub enum DialError {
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
    /// The remote node runs a release that this one does not work with.
    #[error("the node at {address} is too old: {}", upgrade_advice(*version))]
    RetiredRelease {
        /// The dialled address.
        address: SocketAddr,
        /// The node's newest protocol version, which precedes [`Version::OLDEST`].
        version: Version,
    },
    /// The handshake did not complete within the timeout.
    #[error("connecting to {address} timed out (QUIC over UDP)")]
    TimedOut {
        /// The dialled address.
        address: SocketAddr,
    },
    /// The node runs, but has refused the connection before the handshake. This is not authenticated.
    #[error("{address} accepts no connections; the node is opening its store, stopping or overloaded")]
    NotAccepting {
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

impl DialError {
    /// The reason, if one side rejected the other.
    pub fn rejection(&self) -> Option<Rejection> {
        match self {
            DialError::RefusedByPeer { why, .. } | DialError::RefusedByUs { why, .. } => Some(*why),
            DialError::RetiredRelease { .. } => Some(Rejection::OtherProtocol),
            DialError::TimedOut { .. }
            | DialError::NotAccepting { .. }
            | DialError::Closed { .. }
            | DialError::Socket { .. } => None,
        }
    }

    /// Whether either side's certificate was rejected, so that retrying will not help.
    pub fn is_not_allowed(&self) -> bool {
        self.rejection().is_some_and(Rejection::is_certificate_error)
    }

    /// Classifies the failure of a connection during its handshake.
    pub(crate) fn of_connection(address: SocketAddr, error: &ConnectionError) -> DialError {
        let by_peer = |why| DialError::RefusedByPeer { address, why };
        let by_us = |why| DialError::RefusedByUs { address, why };
        let classified = match error {
            ConnectionError::TimedOut => Some(DialError::TimedOut { address }),
            ConnectionError::VersionMismatch => Some(by_peer(Rejection::OtherProtocol)),
            ConnectionError::TransportError(error) => {
                Rejection::of_tls_error(error.code.into(), error.reason.as_bytes()).map(by_us)
            }
            ConnectionError::ConnectionClosed(close)
                if close.error_code == quinn::TransportErrorCode::CONNECTION_REFUSED =>
            {
                Some(DialError::NotAccepting { address })
            }
            ConnectionError::ConnectionClosed(close) => {
                Rejection::of_tls_error(close.error_code.into(), &close.reason).map(by_peer)
            }
            ConnectionError::ApplicationClosed(close) if close.error_code == CLOSE_REFUSED => {
                Rejection::ALL.into_iter().find(|known| close.reason == known.words()).map(by_peer)
            }
            ConnectionError::ApplicationClosed(_)
            | ConnectionError::Reset
            | ConnectionError::LocallyClosed
            | ConnectionError::CidsExhausted => None,
        };
        classified.unwrap_or_else(|| DialError::Closed { address, why: error.to_string() })
    }
}

/// The next release to install on a node whose protocol version precedes [`Version::OLDEST`].
pub fn upgrade_advice(version: Version) -> &'static str {
    match version {
        Version::ONE => "0.7.0 needs nodes of 0.6.0 or later, not 0.1.0; first install 0.2.0 on every member",
        Version::TWO => "0.7.0 needs nodes of 0.6.0 or later, not 0.2.0; first install 0.3.0 on every member",
        Version::THREE => {
            "0.7.0 needs nodes of 0.6.0 or later, not 0.3.0; first install 0.4.0 on every member"
        }
        Version::FOUR => {
            "0.7.0 needs nodes of 0.6.0 or later, not 0.4.0; first install 0.5.0 on every member"
        }
        _ => "0.7.0 needs nodes of 0.6.0 or later, not 0.5.0; first install 0.6.0 on every member",
    }
}

/// The reason, for logs and metrics, why an incoming connection failed its handshake.
pub(crate) fn reason_of(error: &ConnectionError) -> &'static str {
    let address = SocketAddr::from(([0, 0, 0, 0], 0));
    DialError::of_connection(address, error).rejection().map_or("handshake failed", Rejection::words)
}

/// The process or client is shutting down.
pub(crate) const CLOSE_SHUTDOWN: VarInt = VarInt::from_u32(0);
/// Another connection replaces this one.
pub(crate) const CLOSE_REPLACED: VarInt = VarInt::from_u32(1);
/// A refusal with this ID announces that a session will close once it is idle. Calls are numbered from 1, so
/// clients before 0.6.0 ignore it.
pub(crate) const RETIREMENT_NOTICE: anser_proto::OpId = anser_proto::OpId { generation: 0, seq: 0 };
/// A malformed frame was received.
pub(crate) const CLOSE_MALFORMED: VarInt = VarInt::from_u32(2);
/// The connection was rejected; the close frame's text is a [`Rejection`] or an [`upgrade_advice`].
pub(crate) const CLOSE_REFUSED: VarInt = VarInt::from_u32(3);
