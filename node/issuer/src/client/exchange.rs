//! Sends one request to the issuer.
//!
//! Invariant: the request is written only after the handshake has authenticated the issuer.

use crate::protocol::{self, Issued, REPLY_BYTES_MAX, Refusal, Reply, Request};
use crate::tls::{self, IssuerVerifier};
use anser_quic::HostPort;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

/// The time limit for a DNS lookup, and for a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time limit for the handshake and the reply, for which the issuer may have to ask the cluster.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);
/// The most addresses of the issuer's name that are tried.
const ADDRESSES_MAX: usize = 4;

/// Why a request yielded no certificate.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ExchangeError {
    Unreachable(String),
    Untrusted,
    Refused(Refusal),
}

/// Tries the issuer's addresses in turn, until one of them answers.
pub(crate) async fn exchange(
    issuer: &HostPort,
    source: Option<IpAddr>,
    verifier: &IssuerVerifier,
    request: &Request,
) -> Result<Issued, ExchangeError> {
    let addresses = issuer.resolve(CONNECT_TIMEOUT).await;
    let addresses = addresses.map_err(|error| ExchangeError::Unreachable(error.why))?;
    let mut failure = ExchangeError::Unreachable("its name has no address".to_owned());
    for address in addresses.into_iter().take(ADDRESSES_MAX) {
        failure = match exchange_with(address, source, verifier, request).await {
            Ok(Reply::Issued(issued)) => return Ok(issued),
            Ok(Reply::Refused(refusal)) => return Err(ExchangeError::Refused(refusal)),
            Err(error) if tls::is_untrusted(&error) => ExchangeError::Untrusted,
            Err(error) => ExchangeError::Unreachable(error.to_string()),
        };
    }
    Err(failure)
}

async fn exchange_with(
    address: SocketAddr,
    source: Option<IpAddr>,
    verifier: &IssuerVerifier,
    request: &Request,
) -> io::Result<Reply> {
    let socket = connect(address, source).await?;
    let ask = async {
        let mut stream = tls::connect(socket, verifier.clone()).await?;
        protocol::send(&mut stream, request).await?;
        protocol::receive(&mut stream, REPLY_BYTES_MAX).await
    };
    let bytes = timeout(REPLY_TIMEOUT, ask).await??;
    let reply = bytes.and_then(|bytes| Reply::decode(&bytes));
    reply.ok_or_else(|| io::Error::other("its reply is malformed"))
}

/// Prefers a connection from `source`. A certificate with another address is better than none.
async fn connect(address: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
    if let Some(source) = source
        && let Ok(Ok(socket)) = timeout(CONNECT_TIMEOUT, connect_from(source, address)).await
    {
        return Ok(socket);
    }
    timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await?
}

async fn connect_from(source: IpAddr, address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if source.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.bind(SocketAddr::new(source, 0))?;
    socket.connect(address).await
}
