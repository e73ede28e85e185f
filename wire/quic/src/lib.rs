//! Anser's transport: QUIC with mutual TLS, for nodes and clients. No other crate uses quinn.
//!
//! A node owns a [`NodeNetwork`] with two endpoints: the main one for control, data and session connections,
//! and one for bulk and backlog connections on its own thread. Two nodes keep at most one active connection
//! per purpose. A client owns a [`ClientEndpoint`] and any number of [`ClientConnection`]s.
//!
//! Most messages travel as frames on *lanes*, which are long-lived streams. Small gossip messages use
//! datagrams, and a frame that is too large for a lane gets its own stream. Asynchronous replication to other
//! data centres has its own queue and connection, so that no request waits behind it. Traffic between data
//! centres is compressed.
//!
//! Invariants:
//!
//! - Every sender is authenticated by its certificate.
//! - Every queue is bounded.
//! - A request is reported as "not sent" only if no byte of it left the process.
//!
//! Deliberately absent: ordering across streams, retries of requests, and interpreting messages beyond what
//! routing needs.
//!
//! # Layers
//!
//! From the bottom up: `tls`, `connection`, `stream`, then `client` and `server`. The server's tasks keep
//! their common state in `server::shared`.
//!
//! # Cargo features
//!
//! `server` adds the node's side and the issuing of certificates, which the SDK leaves off. `ring` or
//! `aws-lc-rs` selects the crypto provider of rustls.

// The lower layers also hold what only the server calls. The build with the server finds code that is unused.
#![cfg_attr(not(feature = "server"), allow(dead_code))]

#[cfg(not(any(feature = "ring", feature = "aws-lc-rs")))]
compile_error!("no crypto provider is selected; enable the feature `ring` or `aws-lc-rs` of `anser-client`");

mod client;
mod connection;
mod host_port;
mod log_limiter;
mod rejection;
#[cfg(feature = "server")]
mod server;
mod stream;
#[cfg(test)]
mod tests;
mod tls;

pub use client::calls::{CallError, OUTSTANDING_MAX};
pub use client::endpoint::{ClientConnection, ClientEndpoint};
pub use connection::settings::SOCKET_BUFFER_BYTES;
pub use host_port::{BadHostPort, HostPort, RoutingOptions, Unresolved};
pub use log_limiter::LogLimiter;
pub use rejection::{DialError, Rejection, upgrade_advice};
#[cfg(feature = "server")]
pub use server::{
    backlog::Backlog,
    cluster_cell::ClusterCell,
    config::{BindError, Limits, NetworkConfig, TickSource},
    inbound_sink::{InboundOrigin, InboundSink},
    network::{NetworkHandle, NodeNetwork},
    peer_bytes::{ByteCounts, PeerBytes},
    placeholder::Placeholder,
    sampler::RequestSampler,
    shared::sessions::{GATEWAY_THREADS_MAX, LOCAL_SESSION, session_of_thread, thread_of_session},
    stats::{Direction, NetworkStats, Traffic},
};
#[cfg(feature = "server")]
pub use tls::certificates::{
    CA_DAYS, CertificateError, LEAF_DAYS, PemPair, certify, certify_addresses, certify_gateway, certify_node,
    cluster_of_ca, create_ca, generate_key, identity_of, issue, renew, renew_until, share_a_certificate,
    signing_ca,
};
#[cfg(feature = "server")]
pub use tls::check::{CertificateFault, check_listener};
#[cfg(feature = "server")]
pub use tls::client_certificates::{CertificateUse, ClientCertificates};
pub use tls::credential_files::CredentialFiles;
pub use tls::credentials::{Credentials, CredentialsError};
#[cfg(feature = "server")]
pub use tls::hosts::{BadCertifiedHost, CertifiedHost, hosts_of};
pub use tls::identity::{BadIdentity, CertificateInfo, Identity, Kind, is_name};
pub use tls::pem;
#[cfg(feature = "server")]
pub use tls::trusted_cas::{ca_validity_s, signer_of};
