//! Applies the node's authorization decisions to messages and new connections, and logs denials.
//!
//! Invariant: the log is rate-limited per certificate and reason. Deliberately absent: the rules
//! (`anser_proto::access`).

use crate::rejection::Rejection;
use crate::server::old_clients;
use crate::server::shared::NetworkState;
use crate::tls::identity::Identity;
use crate::tls::verify::version_of;
use anser_model::ring::Change;
use anser_proto::access::Denial;
use anser_proto::admin::AdminRequest;
use anser_proto::client::ClientRequest;
use anser_proto::{Body, Envelope, Refusal};
use quinn::Connection;
use std::net::SocketAddr;

/// The authenticated other end of a connection.
pub(crate) struct Remote {
    pub identity: Identity,
    /// The address that the handshake has validated (I-245). Not `Connection::remote_address`, since on an
    /// accepted connection that is the source of the latest packet, which may be forged.
    pub address: SocketAddr,
}

impl Remote {
    /// Decides whether a message from this end may be delivered.
    pub fn authorize(&self, shared: &NetworkState, envelope: &Envelope) -> Result<(), Refusal> {
        shared.inbound.authorize(&self.identity, envelope).map_err(|denial| {
            self.report(shared, denial, Some(&envelope.body));
            denial.refusal()
        })
    }

    /// Decides whether this end may connect.
    pub fn admit(&self, shared: &NetworkState, connection: &Connection) -> Result<(), Rejection> {
        if !shared.inbound.is_revoked(&self.identity) {
            return Ok(());
        }
        self.report(shared, Denial::Revoked, None);
        Err(old_clients::revocation(version_of(connection)))
    }

    /// Counts and logs the denial of a message or, without one, of the connection.
    #[cold]
    fn report(&self, shared: &NetworkState, denial: Denial, body: Option<&Body>) {
        let Some(reason) = denial.reason() else { return };
        shared.inbound.denied(reason);
        let Some(suppressed) = shared.denial_log.admit((self.identity.node, reason)) else { return };
        let (request, keyspace) = match body {
            Some(Body::Client(ClientRequest::Put(put))) => ("write", Some(put.keyspace.as_str())),
            Some(Body::Client(ClientRequest::Get(get))) => ("read", Some(get.keyspace.as_str())),
            Some(Body::Client(ClientRequest::Scan(scan))) => ("scan", Some(scan.keyspace.as_str())),
            Some(Body::Client(ClientRequest::ScanGroups(page))) => {
                ("scan", Some(page.scan.keyspace.as_str()))
            }
            Some(Body::Client(ClientRequest::ScanRange(range))) => ("range", Some(range.keyspace.as_str())),
            Some(Body::Client(ClientRequest::Wait(wait))) => ("watch", Some(wait.keyspace.as_str())),
            Some(Body::Client(ClientRequest::Follow(follow))) => {
                ("watch", Some(follow.wait.keyspace.as_str()))
            }
            Some(Body::Client(ClientRequest::Feed(feed))) => ("feed", Some(feed.keyspace.as_str())),
            Some(Body::Client(ClientRequest::Snapshot(_))) => ("snapshot", None),
            Some(Body::Admin(AdminRequest::ChangeRing { change: Change::Members(_), .. })) => {
                ("change members", None)
            }
            Some(other) => (other.name(), None),
            None => ("connect", None),
        };
        let Identity { kind, name, .. } = &self.identity;
        tracing::warn!(%kind, name, address = %self.address, request, keyspace, reason, suppressed, "access denied");
    }
}
