//! The TLS settings for a `rediss://` server. Deliberately absent: an option to skip verification.

use crate::parse;
use anser_quic::pem::{self, PemError};
use anyhow::{Context, Result, ensure};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The options for `rediss://`.
#[derive(Debug, clap::Args)]
pub struct TlsArgs {
    /// CA certificates of a rediss:// server, as PEM [default: those of the system]
    #[arg(long, value_name = "FILE", value_parser = parse::path())]
    source_ca: Option<PathBuf>,
    /// Client certificate for a rediss:// server, as PEM
    #[arg(long, value_name = "FILE", value_parser = parse::path(), requires = "source_key")]
    source_cert: Option<PathBuf>,
    /// Private key of --source-cert, as PEM
    #[arg(long, value_name = "FILE", value_parser = parse::path(), requires = "source_cert")]
    source_key: Option<PathBuf>,
}

impl TlsArgs {
    /// Fails if an option is given, which would have no effect without TLS.
    pub fn require_none(&self) -> Result<()> {
        ensure!(
            self.source_ca.is_none() && self.source_cert.is_none(),
            "--source-ca and --source-cert apply only to rediss:// URLs"
        );
        Ok(())
    }

    /// The settings for the server at `host`, and for the other primaries of its cluster.
    pub(super) fn config(&self, host: &str) -> Result<Arc<ClientConfig>> {
        let mut roots = RootCertStore::empty();
        let named = self.source_ca.as_deref().map(|path| read(path, pem::certificates)).transpose()?;
        let of_system = || rustls_native_certs::load_native_certs().certs;
        roots.add_parsable_certificates(named.clone().unwrap_or_else(of_system));
        ensure!(!roots.is_empty(), "no valid CA certificate was found; name the server's with --source-ca");
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let issued = WebPkiServerVerifier::builder_with_provider(roots.into(), provider.clone()).build()?;
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier {
                issued,
                pinned: named.unwrap_or_default(),
                source: ServerName::try_from(host.to_owned()).ok(),
            }));
        let Some((certificate, key)) = self.source_cert.as_ref().zip(self.source_key.as_ref()) else {
            return Ok(Arc::new(builder.with_no_client_auth()));
        };
        let key = read(key, pem::private_key)?;
        let key = provider.key_provider.load_private_key(key).context("cannot use --source-key")?;
        // Only the server parses the certificate. rustls would refuse version 1, which openssl often writes.
        let identity = SingleCertAndKey::from(CertifiedKey::new(read(certificate, pem::chain)?, key));
        Ok(Arc::new(builder.with_client_cert_resolver(Arc::new(identity))))
    }
}

/// Also accepts a server whose own certificate is in `--source-ca`. openssl marks a self-signed certificate
/// as a CA's, and rustls otherwise refuses those from servers.
#[derive(Debug)]
struct Verifier {
    issued: Arc<WebPkiServerVerifier>,
    pinned: Vec<CertificateDer<'static>>,
    /// The host in the user's URL.
    source: Option<ServerName<'static>>,
}

/// Whether a certificate for the user's host `source` also identifies the server at `target`. A Redis Cluster
/// announces its primaries by IP address, although their certificate usually has only the cluster's name.
/// The holder of such a certificate could answer for the URL itself, so this trusts no further party.
fn may_stand_for(source: &ServerName<'_>, target: &ServerName<'_>) -> bool {
    matches!((source, target), (ServerName::DnsName(_), ServerName::IpAddress(_)))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.pinned.contains(leaf) {
            return Ok(ServerCertVerified::assertion());
        }
        let verdict = self.issued.verify_server_cert(leaf, intermediates, name, ocsp, now);
        if verdict.is_err()
            && let Some(source) = &self.source
            && may_stand_for(source, name)
        {
            return self.issued.verify_server_cert(leaf, intermediates, source, ocsp, now);
        }
        verdict
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.issued.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.issued.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.issued.supported_verify_schemes()
    }
}

fn read<T>(path: &Path, decode: fn(&[u8]) -> Result<T, PemError>) -> Result<T> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    decode(&bytes).with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_in_the_url_stands_only_for_ip_addresses() {
        let name = |host: &'static str| ServerName::try_from(host).unwrap();
        assert!(may_stand_for(&name("cache.example"), &name("10.0.0.2")));
        assert!(!may_stand_for(&name("cache.example"), &name("other.example")));
        assert!(!may_stand_for(&name("10.0.0.1"), &name("10.0.0.2")));
    }
}
