//! The TLS settings for a `rediss://` server. Deliberately absent: an option to skip verification.

use crate::parse;
use anyhow::{Context, Result, ensure};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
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

    pub(super) fn config(&self) -> Result<Arc<ClientConfig>> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &self.source_ca {
            Some(path) => certificates(path)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        ensure!(!roots.is_empty(), "no valid CA certificate was found; name the server's with --source-ca");
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let Some((certificate, key)) = self.source_cert.as_ref().zip(self.source_key.as_ref()) else {
            return Ok(Arc::new(builder.with_no_client_auth()));
        };
        // The parser's error could quote the key.
        let parsed = PrivateKeyDer::from_pem_slice(read_text(key)?.as_bytes()).ok();
        let key = parsed.with_context(|| format!("{} has no unencrypted PEM private key", key.display()))?;
        let config = builder.with_client_auth_cert(certificates(certificate)?, key);
        Ok(Arc::new(config.context("cannot use --source-cert with --source-key")?))
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let found: Vec<_> =
        CertificateDer::pem_slice_iter(read_text(path)?.as_bytes()).map_while(Result::ok).collect();
    ensure!(!found.is_empty(), "{} has no PEM certificate", path.display());
    Ok(found)
}

/// Reads a file as editors save it: with a byte order mark, in UTF-16, or with indented lines.
fn read_text(path: &Path) -> Result<String> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let (text, _, _) = encoding_rs::UTF_8.decode(&bytes);
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}
