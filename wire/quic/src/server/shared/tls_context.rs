//! A node's credentials, and the dial and accept configurations built from them.

use crate::connection::settings::{self, ConnectionSide};
use crate::server::config::BindError;
use crate::tls::credentials::Credentials;
use crate::tls::identity::Kind;
use anser_model::NodeId;

/// The TLS state of a node. A renewal replaces it as a unit.
pub(crate) struct TlsContext {
    pub credentials: Credentials,
    pub dialler: quinn::ClientConfig,
}

impl TlsContext {
    /// Fails unless `credentials` belong to the node `me`.
    pub fn new(credentials: Credentials, me: NodeId) -> Result<TlsContext, BindError> {
        let identity = credentials.identity();
        if identity.kind != Kind::Node {
            return Err(BindError::NotThisNode("it is a client or operator certificate"));
        }
        if identity.node != me {
            return Err(BindError::NotThisNode("its key belongs to another node"));
        }
        let dialler = settings::client_config(&credentials, ConnectionSide::NodeDials).map_err(unusable)?;
        Ok(TlsContext { credentials, dialler })
    }

    /// The configuration for accepting connections.
    pub fn acceptor(&self) -> Result<quinn::ServerConfig, BindError> {
        settings::server_config(&self.credentials).map_err(unusable)
    }
}

fn unusable(error: rustls::Error) -> BindError {
    BindError::Credentials(error.to_string())
}
