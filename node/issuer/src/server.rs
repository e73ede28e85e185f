//! The issuer: accepts connections within fixed bounds, and answers one request on each.
//!
//! Invariant: memory, file descriptors, CPU time and the log all grow at a bounded rate, whatever arrives.

pub(crate) mod admission;
mod authority;
mod contacts;
pub(crate) mod roster;
mod statistics;

pub use contacts::Contacts;
pub use statistics::{IssuerStatistics, RequestLabels};

use crate::protocol::{self, REQUEST_BYTES_MAX, Refusal, Reply, Request};
use crate::tls;
use crate::token::Digest;
use crate::token_store::TokenStore;
use admission::{IssuerAdmission, Overload};
use anser_proto::certificate::CaFingerprint;
use anser_quic::{CertifiedHost, HostPort, LogLimiter, PemPair, ca_validity_s, cluster_of_ca, signing_ca};
use authority::SigningCa;
use roster::Roster;
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{self, JoinSet};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

/// The shortest validity of the issued certificates.
pub const VALIDITY_MIN: Duration = Duration::from_secs(10);
/// Their longest validity.
pub const VALIDITY_MAX: Duration = Duration::from_secs(3650 * 86_400);
/// The most further hosts in a gateway's certificate, which must fit in a reply.
const HOSTS_MAX: usize = 64;
/// The time for the handshake and the request together, and again for the reply.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The settings of an issuer.
pub struct IssuerConfig {
    /// The CAs that nodes should trust, and the key of the one that signs.
    pub ca: PemPair,
    /// The tokens that it accepts.
    pub tokens: TokenStore,
    /// The nodes that it asks for the cluster's members.
    pub seeds: Vec<HostPort>,
    /// The file in which it remembers members, which it asks as well.
    pub contacts_file: PathBuf,
    /// The validity of the issued certificates.
    pub valid_for: Duration,
    /// Whether a node's certificate names the IP address from which its request comes.
    pub names_address: bool,
    /// The further hosts that the certificate of every gateway names.
    pub hosts: Vec<CertifiedHost>,
}

/// Why an issuer cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The CA's certificate or key is unusable.
    #[error("{0}")]
    Ca(String),
    /// The validity is out of range.
    #[error("the validity of certificates must be between 10s and 3650d")]
    Validity,
    /// There are too many further hosts.
    #[error("at most {HOSTS_MAX} hosts can be given; replace some with a wildcard, such as *.db.example.com")]
    Hosts,
}

/// Issues node certificates to the holders of tokens, and renews those of members.
pub struct Issuer {
    acceptor: TlsAcceptor,
    authority: SigningCa,
    fingerprint: CaFingerprint,
    statistics: Arc<IssuerStatistics>,
    broken_connections: LogLimiter<IpAddr>,
}

impl Issuer {
    /// Checks the settings.
    pub fn new(config: IssuerConfig) -> Result<Issuer, StartError> {
        let IssuerConfig { ca, tokens, seeds, contacts_file, valid_for, names_address, hosts } = config;
        if !(VALIDITY_MIN..=VALIDITY_MAX).contains(&valid_for) {
            return Err(StartError::Validity);
        }
        if hosts.len() > HOSTS_MAX {
            return Err(StartError::Hosts);
        }
        let cluster = cluster_of_ca(&ca.certificate).map_err(|error| StartError::Ca(error.to_string()))?;
        let acceptor = tls::acceptor(&ca).map_err(|error| StartError::Ca(error.to_string()))?;
        let signer =
            signing_ca(&ca.certificate, &ca.key).map_err(|error| StartError::Ca(error.to_string()))?;
        let fingerprint = Digest::of(&signer).into();
        let ca_expires_at_s = ca_validity_s(&signer).map_or(0, |validity| validity.end);
        let statistics = Arc::new(IssuerStatistics::new(tokens.clone(), ca_expires_at_s));
        let roster = Roster::new(seeds, contacts_file);
        let authority = SigningCa { ca, cluster, valid_for, names_address, hosts, tokens, roster };
        Ok(Issuer { acceptor, authority, fingerprint, statistics, broken_connections: LogLimiter::default() })
    }

    /// The figures for the issuer's metrics.
    pub fn statistics(&self) -> Arc<IssuerStatistics> {
        Arc::clone(&self.statistics)
    }

    /// Serves until the future is dropped.
    pub async fn serve(self, listener: TcpListener) {
        if let Ok(address) = listener.local_addr() {
            tracing::info!(cluster = self.authority.cluster, %address, ca = %self.fingerprint, "issuer started");
        }
        let issuer = Arc::new(self);
        let SigningCa { roster, ca, cluster, .. } = &issuer.authority;
        tokio::join!(roster.follow_members(ca, cluster), Arc::clone(&issuer).accept(listener));
    }

    async fn accept(self: Arc<Issuer>, listener: TcpListener) {
        let mut admission = IssuerAdmission::default();
        let mut tasks = JoinSet::new();
        let mut open: HashMap<task::Id, IpAddr> = HashMap::new();
        let overloads: LogLimiter<Overload> = LogLimiter::default();
        let accept_failures = LogLimiter::default();
        loop {
            let (socket, from) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    if accept_failures.admit(()).is_some() {
                        tracing::warn!("cannot accept a connection: {error}");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            while let Some(ended) = tasks.try_join_next_with_id() {
                open.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
            }
            let addresses: Vec<IpAddr> = open.values().copied().collect();
            match admission.admit(from.ip(), &addresses, Instant::now()) {
                Ok(()) => {
                    let task = tasks.spawn(Arc::clone(&self).serve_connection(socket, from));
                    open.insert(task.id(), from.ip());
                }
                Err(overload) => {
                    if let Some(suppressed) = overloads.admit(overload) {
                        tracing::warn!(%from, suppressed, "refused a connection: {overload}");
                    }
                }
            }
        }
    }

    async fn serve_connection(self: Arc<Issuer>, socket: TcpStream, from: SocketAddr) {
        // A load balancer's health check connects, and closes without sending anything.
        if let Ok(Ok(0) | Err(_)) = timeout(TRANSFER_TIMEOUT, socket.peek(&mut [0])).await {
            return;
        }
        if let Err(error) = self.exchange(socket, from).await
            && let Some(suppressed) = self.broken_connections.admit(from.ip())
        {
            tracing::warn!(%from, suppressed, "a connection failed: {error}");
        }
    }

    async fn exchange(&self, socket: TcpStream, from: SocketAddr) -> io::Result<()> {
        let receive = async {
            let mut stream = self.acceptor.accept(socket).await?;
            let bytes = protocol::receive(&mut stream, REQUEST_BYTES_MAX).await?;
            io::Result::Ok((stream, bytes))
        };
        let (mut stream, bytes) = timeout(TRANSFER_TIMEOUT, receive).await??;
        let request = bytes.ok_or(Refusal::TooLarge).and_then(|bytes| Request::decode(&bytes));
        let kind = statistics::kind_of(&request);
        let answer = self.authority.answer(request, from).await;
        self.statistics.count(kind, &answer);
        let reply = answer.map_or_else(Reply::Refused, Reply::Issued);
        let send = async {
            protocol::send(&mut stream, &reply).await?;
            // The node may have closed the connection already.
            let _closed = stream.shutdown().await;
            io::Result::Ok(())
        };
        timeout(TRANSFER_TIMEOUT, send).await?
    }
}
