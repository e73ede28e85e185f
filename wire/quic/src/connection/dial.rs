//! One outgoing connection attempt by a node or client: TLS handshake, certificate check and exchange of
//! hellos. Deliberately absent: retries.

use crate::connection::handshake::{self, HelloValidator};
use crate::rejection::{DialError, Rejection};
use crate::tls::identity::Identity;
use crate::tls::verify::{SERVER_NAME, identity_of, version_of};
use anser_model::NodeId;
use anser_proto::Version;
use anser_proto::hello::Hello;
use quinn::{ClientConfig, Connection, Endpoint, RecvStream, SendStream};
use std::net::SocketAddr;
use std::time::Duration;

/// The node to dial.
pub(crate) struct DialTarget {
    pub address: SocketAddr,
    /// The ID that the node must have, if known.
    pub expected: Option<NodeId>,
    /// The time limit of the whole dial.
    pub timeout: Duration,
    /// The time limit of the node's first answer.
    pub answer_timeout: Duration,
}

/// The two directions of the stream that carried the hellos.
pub(crate) struct Streams {
    pub send: SendStream,
    pub recv: RecvStream,
}

/// An established connection, with the identity and hello of the remote node.
pub(crate) struct Dialled {
    pub connection: Connection,
    pub streams: Streams,
    pub identity: Identity,
    pub hello: Hello,
}

/// Makes one connection attempt, within the target's timeout.
pub(crate) async fn dial(
    endpoint: &Endpoint,
    config: ClientConfig,
    target: DialTarget,
    hello: &Hello,
    validator: HelloValidator<'_>,
) -> Result<Dialled, DialError> {
    let address = target.address;
    let attempt = attempt(endpoint, config, &target, hello, validator);
    tokio::time::timeout(target.timeout, attempt).await.unwrap_or(Err(DialError::TimedOut { address }))
}

async fn attempt(
    endpoint: &Endpoint,
    config: ClientConfig,
    target: &DialTarget,
    hello: &Hello,
    validator: HelloValidator<'_>,
) -> Result<Dialled, DialError> {
    let address = target.address;
    let mut connecting = endpoint
        .connect_with(config, address, SERVER_NAME)
        .map_err(|error| DialError::Socket { address, why: error.to_string() })?;
    // Any other failure is also the result of the handshake.
    if tokio::time::timeout(target.answer_timeout, connecting.handshake_data()).await.is_err() {
        return Err(DialError::TimedOut { address });
    }
    let connection = connecting.await.map_err(|error| DialError::of_connection(address, &error))?;
    let refuse = |why| {
        handshake::refuse(&connection, why);
        DialError::RefusedByUs { address, why }
    };
    let identity = identity_of(&connection).map_err(refuse)?;
    let version = version_of(&connection);
    if let Err(why) = validator.check_version(&identity, version) {
        let error = refuse(why);
        return Err(if version < Version::OLDEST {
            DialError::RetiredRelease { address, version }
        } else {
            error
        });
    }
    if target.expected.is_some_and(|expected| expected != identity.node) {
        return Err(refuse(Rejection::OtherNode));
    }
    let lost = |error: &quinn::ConnectionError| DialError::of_connection(address, error);
    let (mut send, mut recv) = connection.open_bi().await.map_err(|error| lost(&error))?;
    let failure = |error| handshake::dial_failure(&connection, error);
    handshake::send_hello(&mut send, hello).await.map_err(failure)?;
    let theirs = handshake::receive_hello(&mut recv).await.map_err(failure)?;
    validator.check_acceptor(&identity, &theirs, hello.purpose).map_err(refuse)?;
    Ok(Dialled { connection: connection.clone(), streams: Streams { send, recv }, identity, hello: theirs })
}
