//! Decides on a request, and signs the certificate.
//!
//! Invariant: a name follows from the requested key alone. With a token it is the token's prefix and the
//! start of the node's ID; in a renewal it is the name of the member with that key. The issuer therefore
//! keeps no record of names, and a repeated request has the same result.
//!
//! The only IP address in a node's certificate is that of its connection, which the handshake has proved.
//! A request cannot ask for a host, since a stolen token could then pose as any gateway.

use super::roster::Roster;
use crate::files::off_thread;
use crate::protocol::{Issued, Proof, Refusal, Request};
use crate::signing_request::SigningRequest;
use crate::tls;
use crate::token::Secret;
use crate::token_store::{NamePrefix, TokenState, TokenStore};
use anser_model::NodeId;
use anser_quic::{
    CertificateError, CertificateInfo, CertifiedHost, Identity, Kind, PemPair, certify_addresses,
    certify_gateway, certify_node,
};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

/// The digits of the node's ID in a name.
const NAME_DIGITS: usize = 12;
/// A certificate is backdated by this fraction of its validity (1/10), up to a limit, to tolerate clock skew.
/// A fixed time would put the middle of a short validity in the past.
const BACKDATING_DIVISOR: u32 = 10;
const BACKDATING_MAX: Duration = Duration::from_secs(3600);
/// The most characters of a forbidden name in the log.
const LOGGED_CHARS_MAX: usize = 160;

pub(super) struct SigningCa {
    pub(super) ca: PemPair,
    pub(super) cluster: String,
    pub(super) valid_for: Duration,
    pub(super) names_address: bool,
    pub(super) hosts: Vec<CertifiedHost>,
    pub(super) tokens: TokenStore,
    pub(super) roster: Roster,
}

/// What the log says about a request, as far as it has been examined.
#[derive(Default)]
struct Subject {
    token: Option<String>,
    node: Option<String>,
    /// What a forbidden request has asked for.
    requested: Option<String>,
}

impl SigningCa {
    /// Answers a request, and logs the outcome.
    pub(super) async fn answer(
        &self,
        request: Result<Request, Refusal>,
        from: SocketAddr,
    ) -> Result<Issued, Refusal> {
        let mut subject = Subject::default();
        let outcome = match request {
            Ok(request) => self.issue(request, from.ip(), &mut subject).await,
            Err(refusal) => Err(refusal),
        };
        let Subject { token, node, requested } = subject;
        match &outcome {
            Ok(_) if token.is_some() => tracing::info!(%from, token, node, "issued a certificate"),
            Ok(_) => tracing::info!(%from, node, "renewed a certificate"),
            Err(refusal) => tracing::warn!(%from, token, node, requested, "refused a request: {refusal}"),
        }
        outcome
    }

    async fn issue(&self, request: Request, from: IpAddr, subject: &mut Subject) -> Result<Issued, Refusal> {
        let signing_request = SigningRequest::verify(&request.signing_request)?;
        let node = signing_request.node();
        let name = match request.proof {
            Proof::Token(secret) => {
                subject.token = Some(secret.id().to_string());
                let prefix = self.check_token(secret).await?;
                let digits: String = node.to_string().chars().take(NAME_DIGITS).collect();
                format!("{}-{digits}", prefix.as_str())
            }
            // The token replaces a certificate of the retired CA. The name is still that of the member whose
            // key signed the request (I-215).
            Proof::MemberToken(secret) => {
                subject.token = Some(secret.id().to_string());
                self.check_token(secret).await?;
                self.roster.name_of(node, &self.ca, &self.cluster).await?
            }
            Proof::Certificate(certificate) => {
                subject.node = Some(self.holder_of(&certificate, node).ok_or(Refusal::ForeignCertificate)?);
                self.roster.name_of(node, &self.ca, &self.cluster).await?
            }
        };
        subject.node = Some(name.clone());
        let holder = Identity { cluster: self.cluster.clone(), kind: Kind::Node, name, node };
        if let Some(excess) = signing_request.excess(&holder) {
            subject.requested = Some(excess.chars().take(LOGGED_CHARS_MAX).collect());
            return Err(Refusal::ForbiddenName);
        }
        self.sign(&holder.name, &signing_request.public_key, from).map_err(failed)
    }

    fn sign(&self, name: &str, public_key: &[u8], from: IpAddr) -> Result<Issued, CertificateError> {
        let now = SystemTime::now();
        let start = now - (self.valid_for / BACKDATING_DIVISOR).min(BACKDATING_MAX);
        let validity = start..now + self.valid_for;
        let mut certificate = certify_node(&self.ca, name, public_key, validity)?;
        if self.names_address {
            certificate = certify_addresses(&self.ca, &certificate, &[from])?;
        }
        let gateway = (!self.hosts.is_empty()).then(|| certify_gateway(&self.ca, &certificate, &self.hosts));
        Ok(Issued { certificate, ca: self.ca.certificate.clone(), gateway: gateway.transpose()? })
    }

    /// The prefix of a token, if the token is valid.
    async fn check_token(&self, secret: Secret) -> Result<NamePrefix, Refusal> {
        let tokens = self.tokens.clone();
        let record = off_thread(move || tokens.find(&secret)).await.map_err(failed)?;
        let record = record.ok_or(Refusal::UnknownToken)?;
        match record.state(SystemTime::now()) {
            TokenState::Revoked => Err(Refusal::RevokedToken),
            TokenState::Expired => Err(Refusal::ExpiredToken),
            TokenState::Valid => Ok(record.prefix),
        }
    }

    /// The name in a certificate, if a trusted CA has issued it to this node. It may have expired: a member
    /// that was down for long is still a member. It may be early, if the issuer's clock was ahead.
    fn holder_of(&self, certificate: &str, node: NodeId) -> Option<String> {
        let leaf = tls::certificates_in(certificate).into_iter().next()?;
        let info = CertificateInfo::of_certificate(&leaf).ok()?;
        tls::verify_chain(&leaf, tls::certificates_in(&self.ca.certificate), info.nearest_valid_time())
            .ok()?;
        let identity = info.identity;
        let is_own = identity.kind == Kind::Node && identity.cluster == self.cluster && identity.node == node;
        is_own.then_some(identity.name)
    }
}

fn failed(error: impl std::fmt::Display) -> Refusal {
    tracing::error!("{error}");
    Refusal::Failed
}
