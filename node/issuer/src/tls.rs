//! TLS 1.3 between a node and the issuer, in which only the issuer presents a certificate.
//!
//! Invariant: a node accepts only a certificate for [`ISSUER_NAME`] from a CA whose fingerprint it knows.
//! Trusting the CA alone would let any node pose as the issuer and collect tokens.

use crate::token::Digest;
use anser_quic::{PemPair, ca_validity_s, signing_ca};
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, PKCS_ED25519};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client::TlsStream};

/// The name in the issuer's certificate. No holder can have it, since their DNS names have two labels. No
/// gateway can, since a `CertifiedHost` is never in its domain.
const ISSUER_NAME: &str = "issuer.anser.invalid";
/// The protocol and its version.
const ALPN: &[u8] = b"anser-issuer/1";

pub(crate) type SetupError = Box<dyn std::error::Error + Send + Sync>;

/// The issuer's side, with a new key that exists only in memory. Its certificate has no practical expiry, so
/// that it does not depend on the clock of a machine that has just booted.
pub(crate) fn acceptor(ca: &PemPair) -> Result<TlsAcceptor, SetupError> {
    let ca_certificate = signing_ca(&ca.certificate, &ca.key)?;
    let signer = rcgen::Issuer::from_ca_cert_der(&ca_certificate, KeyPair::from_pem(&ca.key)?)?;
    let mut params = CertificateParams::new([ISSUER_NAME.to_owned()])?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, ISSUER_NAME);
    params.not_before = std::time::UNIX_EPOCH.into();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let key = KeyPair::generate_for(&PKCS_ED25519)?;
    let leaf = params.signed_by(&key, &signer)?.der().clone();
    Ok(acceptor_with(vec![leaf, ca_certificate.clone()], key.serialize_der().into())?)
}

pub(crate) fn acceptor_with(
    chain: Vec<CertificateDer<'static>>,
    key: PrivatePkcs8KeyDer<'static>,
) -> Result<TlsAcceptor, Error> {
    let mut config = rustls::ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_single_cert(chain, key.into())?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config).into())
}

/// The node's side of the handshake.
pub(crate) async fn connect(socket: TcpStream, verifier: IssuerVerifier) -> io::Result<TlsStream<TcpStream>> {
    let mut config = rustls::ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    let name = ServerName::try_from(ISSUER_NAME).map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(name, socket).await
}

/// Whether [`connect`] failed because the other side is not the issuer of a trusted CA.
pub(crate) fn is_untrusted(error: &io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()),
        Some(Error::InvalidCertificate(_))
    )
}

/// The certificates in a PEM text.
pub(crate) fn certificates_in(pem: &str) -> Vec<CertificateDer<'static>> {
    anser_quic::pem::certificates(pem.as_bytes()).unwrap_or_default()
}

/// Checks that one of `cas` has issued a server's certificate, which was valid at this time.
pub(crate) fn verify_chain<'a>(
    leaf: &CertificateDer<'_>,
    cas: impl IntoIterator<Item = CertificateDer<'a>>,
    at: UnixTime,
) -> Result<(), Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(cas);
    let algorithms = provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(
        &ParsedCertificate::try_from(leaf)?,
        &roots,
        &[],
        at,
        algorithms,
    )
}

/// Checks that a gateway can serve this certificate with `key`, to clients that trust `cas`. All are in PEM.
pub(crate) fn check_gateway(certificate: &str, key: &str, cas: &str, now_s: u64) -> Result<(), SetupError> {
    let key = anser_quic::pem::private_key(key.as_bytes()).map_err(|why| format!("the key {why}"))?;
    let pair = CertifiedKey::from_der(certificates_in(certificate), key, &provider())?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s));
    Ok(verify_chain(pair.end_entity_cert()?, certificates_in(cas), now)?)
}

fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Decides which servers a node accepts as its issuer.
#[derive(Clone, Debug)]
pub(crate) struct IssuerVerifier {
    /// The fingerprints of CAs.
    trusted: Vec<Digest>,
    /// The CA's validity must begin after this Unix time.
    created_after_s: i64,
}

impl IssuerVerifier {
    /// Accepts the issuer of any of these CAs.
    pub(crate) fn trusting(trusted: Vec<Digest>) -> IssuerVerifier {
        IssuerVerifier { trusted, created_after_s: i64::MIN }
    }

    /// Accepts the issuer of a token's CA, if that is one of the node's `own` CAs, or newer than all of them.
    ///
    /// An old token often stays on a machine. It must not lead back to a retired CA, whose key may have
    /// leaked (I-216). The holder of that key cannot alter the CA's date, which the fingerprint covers.
    pub(crate) fn following(token_ca: Digest, own: &[CertificateDer<'_>]) -> IssuerVerifier {
        let trusted = vec![token_ca];
        if own.iter().any(|ca| Digest::of(ca) == token_ca) {
            return IssuerVerifier::trusting(trusted);
        }
        let newest_s = own.iter().filter_map(ca_validity_s).map(|validity| validity.start).max();
        IssuerVerifier { trusted, created_after_s: newest_s.unwrap_or(i64::MAX) }
    }
}

impl ServerCertVerifier for IssuerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest_of_chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let ca = rest_of_chain.iter().find(|ca| self.trusted.contains(&Digest::of(ca)));
        let ca = ca.ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        if ca_validity_s(ca).is_none_or(|validity| validity.start <= self.created_after_s) {
            return Err(Error::InvalidCertificate(CertificateError::UnknownIssuer));
        }
        verify_chain(leaf, [ca.clone()], now)?;
        verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, leaf, signature, &provider().signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, signature, &provider().signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
