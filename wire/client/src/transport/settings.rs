//! The hosts, credentials, routing options and default timeout with which a client starts.

use crate::profile::HostProfile;
use anser_quic::{HostPort, RoutingOptions};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// The source of the CA certificate, and of the client's certificate and private key.
#[derive(Clone)]
pub(crate) enum Tls {
    Files { ca: PathBuf, cert: PathBuf, key: PathBuf },
    Pem { ca: String, cert: String, key: String },
}

/// The complete settings of a client.
pub(crate) struct ClientSettings {
    pub hosts: Vec<HostPort>,
    pub tls: Tls,
    pub routing: RoutingOptions,
    pub timeout: Option<Duration>,
}

impl From<HostProfile> for ClientSettings {
    fn from(HostProfile { hosts, ca, cert, key }: HostProfile) -> ClientSettings {
        let routing = RoutingOptions::of(&hosts);
        ClientSettings { hosts, routing, tls: Tls::Files { ca, cert, key }, timeout: None }
    }
}

/// Omits PEM text, which includes the private key.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Tls::Files { ca, cert, key } => f.debug_tuple("Files").field(ca).field(cert).field(key).finish(),
            Tls::Pem { .. } => f.debug_tuple("Pem").finish_non_exhaustive(),
        }
    }
}
