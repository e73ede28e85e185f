//! QUIC with mutual TLS: identities, certificates, endpoints, lanes. The only crate that names quinn and
//! rustls.
//!
//! A node holds a [`NodeNetwork`]: one endpoint for control, data and sessions, and one for bulk on a thread
//! of its own. A client holds a [`ClientEndpoint`] and any number of [`ClientConnection`]s. Between two nodes
//! there is at most one connection kept for each purpose; messages travel in frames on long-lived streams
//! (lanes), small gossip in datagrams, frames too large for a lane on a stream of their own. Keeps: whoever
//! speaks is who its certificate says; no queue grows past its bound; a request is only ever answered "not
//! sent" when nothing of it left the process. Deliberately absent: order across streams, retries of requests,
//! and any knowledge of what messages mean beyond their class.
//!
//! A module uses only those before it in this table:
//!
//! | about | modules |
//! |---|---|
//! | who is there, and who may talk to whom | `identity`, `certificates`, `credentials`, `credential_files`, `rejection`, `verify`, `handshake` |
//! | frames on a connection | `queue`, `lane`, `outbox`, `reader` |
//! | a connection, from the socket on | `host_port`, `resets`, `settings`, `dial` |
//! | a client's network | `call`, `client` |
//! | what a node's network knows | `cluster_cell`, `config`, `inbound_sink`, `stats`, `log_limiter`, `fence`, `hearing`, `link`, `peer`, `under_way`, `sessions`, `trust`, `shared` |
//! | what it does | `route`, `gate`, `node_port`, `duplicates`, `install`, `node_dial`, `session`, `accept`, `revalidation`, `start`, `renewal`, `network` |

mod accept;
mod call;
mod certificates;
mod client;
mod cluster_cell;
mod config;
mod credential_files;
mod credentials;
mod dial;
mod duplicates;
mod fence;
mod gate;
mod handshake;
mod hearing;
mod host_port;
mod identity;
mod inbound_sink;
mod install;
mod lane;
mod link;
mod log_limiter;
mod network;
mod node_dial;
mod node_port;
mod outbox;
mod peer;
mod queue;
mod reader;
mod rejection;
mod renewal;
mod resets;
mod revalidation;
mod route;
#[cfg(test)]
mod samples;
mod session;
mod sessions;
mod settings;
mod shared;
mod start;
mod stats;
#[cfg(test)]
mod tests;
mod trust;
mod under_way;
mod verify;

pub use call::{CallError, OUTSTANDING_MAX};
pub use certificates::{
    AUTHORITY_DAYS, CertificateError, LEAF_DAYS, PemPair, cluster_of_authority, create_ca, issue, renew,
    renew_until,
};
pub use client::{ClientConnection, ClientEndpoint};
pub use cluster_cell::ClusterCell;
pub use config::{BindError, Clock, Limits, NetworkConfig};
pub use credential_files::CredentialFiles;
pub use credentials::{Credentials, CredentialsError};
pub use host_port::{BadHostPort, HostPort, Unresolved};
pub use identity::{BadIdentity, Identity, Kind, Passport, is_name};
pub use inbound_sink::{InboundSink, Source};
pub use log_limiter::LogLimiter;
pub use network::{NetworkHandle, NodeNetwork};
pub use rejection::{ConnectError, Rejection};
pub use settings::SOCKET_BUFFER_BYTES;
pub use stats::{Direction, Stats, Traffic};
