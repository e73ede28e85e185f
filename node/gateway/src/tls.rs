//! The TLS side of the listener: its certificates, handshakes, and the verification of client certificates.
//!
//! Invariant: a client certificate is accepted only if the cluster's CA issued it to a client or operator of
//! this cluster. Only TLS 1.3 is used, without resumption, which would reuse an old certificate.

mod certificates;
mod link;
mod stream;

pub(crate) use certificates::{CertificateReloader, Certificates};
pub use link::{AdoptedTls, TlsLink};
pub(crate) use stream::ClientStream;

use crate::lock::lock;
use crate::stalls::WatchedSocket;
use anser_quic::{CertificateInfo, CertificateUse, Kind};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::Acceptor;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use tokio_rustls::LazyConfigAcceptor;

/// The time limit of a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The mean time between two handshakes. Their signatures are computed on the request threads, which a flood
/// of connections must not occupy. Not a limit on concurrent handshakes, since silent clients could exhaust
/// that.
const HANDSHAKE_INTERVAL: Duration = Duration::from_millis(2);
/// The number of handshakes that may start together.
const HANDSHAKE_BURST: u32 = 64;
/// A handshake that would wait longer for its turn fails immediately.
const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The verified certificate of a connected client.
pub(crate) struct ClientCertificate {
    pub(crate) name: String,
    chain: Vec<CertificateDer<'static>>,
    expires_at_s: i64,
    /// The [`GatewayTls::renewals`] at the last verification.
    verified_at: AtomicU64,
    _in_use: CertificateUse,
}

/// Accepts TLS connections with the current certificates.
pub(crate) struct GatewayTls {
    cluster: String,
    link: Arc<TlsLink>,
    certificates: Mutex<Certificates>,
    /// Changes only while `certificates` is locked.
    renewals: AtomicU64,
    /// The time at which the handshakes so far would have ended at the mean rate.
    paced_until: Mutex<Instant>,
}

impl GatewayTls {
    pub(crate) fn new(cluster: String, certificates: Certificates, link: Arc<TlsLink>) -> GatewayTls {
        let certificates = Mutex::new(certificates);
        let paced_until = Mutex::new(Instant::now());
        GatewayTls { cluster, link, certificates, renewals: AtomicU64::new(0), paced_until }
    }

    /// Uses these certificates for new connections.
    pub(crate) fn renew(&self, certificates: Certificates) {
        let mut current = lock(&self.certificates);
        *current = certificates;
        self.renewals.fetch_add(1, SeqCst);
    }

    /// The certificates, and the number of their renewal. If those were read apart, a verification by a
    /// removed CA could count as current.
    fn current(&self) -> (Certificates, u64) {
        let certificates = lock(&self.certificates);
        (certificates.clone(), self.renewals.load(SeqCst))
    }

    /// Performs the handshake. Returns the client's certificate, if it presented one.
    pub(crate) async fn accept(
        &self,
        socket: WatchedSocket,
    ) -> io::Result<(ClientStream, Option<ClientCertificate>)> {
        let handshake = async {
            let hello = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
            let wait = reserve_turn(&self.paced_until, Instant::now());
            let wait = wait.ok_or_else(|| io::Error::other("too many handshakes are waiting"))?;
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
            }
            let (certificates, renewals) = self.current();
            let stream = hello.into_stream(certificates.config).await?;
            let chain = stream.get_ref().1.peer_certificates();
            let certificate = chain.map(|chain| self.identify(chain, renewals)).transpose()?;
            Ok((ClientStream::Tls(Box::new(stream)), certificate))
        };
        tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await?
    }

    /// Checks the identity in a chain that the handshake has verified.
    fn identify(&self, chain: &[CertificateDer<'static>], renewals: u64) -> io::Result<ClientCertificate> {
        let leaf = chain.first().ok_or_else(|| io::Error::other("the certificate chain is empty"))?;
        let CertificateInfo { identity, valid_from_s, expires_at_s } =
            CertificateInfo::of_certificate(leaf).map_err(io::Error::other)?;
        if identity.cluster != self.cluster {
            return Err(io::Error::other("the certificate belongs to another cluster"));
        }
        match identity.kind {
            Kind::Node => Err(io::Error::other("a node's certificate cannot be used by a client")),
            Kind::Client | Kind::Operator => Ok(ClientCertificate {
                _in_use: self.link.clients.track(&identity.name, valid_from_s..expires_at_s),
                name: identity.name,
                chain: chain.to_vec(),
                expires_at_s,
                verified_at: AtomicU64::new(renewals),
            }),
        }
    }

    /// Whether a connection's certificate has not expired, and its CA is still trusted.
    pub(crate) fn is_valid(&self, certificate: &ClientCertificate) -> bool {
        let now = UnixTime::now();
        if i128::from(now.as_secs()) > i128::from(certificate.expires_at_s) {
            return false;
        }
        if certificate.verified_at.load(SeqCst) != self.renewals.load(SeqCst) {
            let Some((leaf, intermediates)) = certificate.chain.split_first() else { return false };
            let (certificates, renewals) = self.current();
            if certificates.verifier.verify_client_cert(leaf, intermediates, now).is_err() {
                return false;
            }
            certificate.verified_at.store(renewals, SeqCst);
        }
        true
    }
}

/// Reserves the next turn for a handshake, and returns the time until then; `None` if that is too long.
fn reserve_turn(paced_until: &Mutex<Instant>, now: Instant) -> Option<Duration> {
    let mut paced_until = lock(paced_until);
    let until = now.max(*paced_until) + HANDSHAKE_INTERVAL;
    let wait = (until - now).saturating_sub(HANDSHAKE_INTERVAL * HANDSHAKE_BURST);
    (wait <= HANDSHAKE_WAIT_MAX).then(|| {
        *paced_until = until;
        wait
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshakes_are_paced_after_a_burst_and_their_queue_is_bounded() {
        let now = Instant::now();
        let paced_until = Mutex::new(now);
        let waits: Vec<Duration> = (0..10_000).map_while(|_| reserve_turn(&paced_until, now)).collect();
        assert_eq!(waits.iter().filter(|wait| wait.is_zero()).count(), HANDSHAKE_BURST as usize);
        assert_eq!(waits.last(), Some(&HANDSHAKE_WAIT_MAX));
        assert_eq!(reserve_turn(&paced_until, now + HANDSHAKE_TIMEOUT), Some(Duration::ZERO));
    }
}
