//! Loads the listener's certificate, and checks a changed one before it is used.
//!
//! Invariant: after the start, the trusted CAs are those that the node has adopted. A CA file that the node
//! refuses locks out no client, and a faulty certificate of the listener does not delay the removal of a CA.

use super::link::{AdoptedTls, TlsLink};
use crate::config::TlsFiles;
use crate::watched_files::{POLL_INTERVAL, WatchedFiles};
use anser_quic::{check_listener, pem};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{RootCertStore, ServerConfig};
use std::error::Error;
use std::path::Path;
use std::sync::Arc;

const LOG_TARGET: &str = "anser_gateway::watched_files";

/// The TLS configuration for new connections.
#[derive(Clone)]
pub(crate) struct Certificates {
    pub(super) config: Arc<ServerConfig>,
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
}

/// Follows the listener's files and the node's CAs.
pub(crate) struct CertificateReloader {
    files: WatchedFiles<Arc<CertifiedKey>, 2>,
    /// The setting and the path of the certificate, for messages.
    name: String,
    has_passwords: bool,
    roots: Arc<RootCertStore>,
    current: Arc<CertifiedKey>,
    /// What the files hold. It is checked at every poll, since time or a new CA may make it usable.
    latest: Result<Arc<CertifiedKey>, String>,
}

impl CertificateReloader {
    /// Loads the files. Clients need no certificate if `has_passwords`.
    pub(crate) fn load(
        files: &TlsFiles,
        has_passwords: bool,
        adopted: AdoptedTls,
    ) -> Result<(CertificateReloader, Certificates), String> {
        let roots = match adopted.roots {
            Some(roots) => roots,
            None => Arc::new(
                read_roots(&files.ca).map_err(|why| format!("[tls] ca: {}: {why}", files.ca.display()))?,
            ),
        };
        let paths = [("[redis] cert", files.cert.clone()), ("[redis] key", files.key.clone())];
        let names = paths.each_ref().map(|(setting, path)| format!("{setting}: {}", path.display()));
        let [name, _] = names.clone();
        let parse = move |pems: [&[u8]; 2]| parse_pair(pems, &names);
        let (files, current) = WatchedFiles::resume(paths, Box::new(parse), adopted.listener_files)?;
        let latest = Ok(Arc::clone(&current));
        let reloader = CertificateReloader { files, name, has_passwords, roots, current, latest };
        let certificates = reloader.build().map_err(|why| format!("{}: {why}", reloader.name))?;
        Ok((reloader, certificates))
    }

    /// The certificate in the files, unless clients would refuse it.
    pub(crate) fn checked(&self) -> Result<Arc<CertifiedKey>, String> {
        let latest = self.latest.clone()?;
        check_listener(&latest.cert, &self.current.cert, &self.roots, UnixTime::now())
            .map_err(|fault| format!("{}: {fault}", self.name))?;
        Ok(latest)
    }

    /// Calls `apply` after each usable change. The files are read and checked on another thread.
    pub(crate) async fn watch(mut self, link: Arc<TlsLink>, apply: impl Fn(Certificates)) {
        link.set_listener_files(self.files.contents());
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let link = Arc::clone(&link);
            let poll = tokio::task::spawn_blocking(move || (self.poll(&link), self));
            let Ok((renewed, polled)) = poll.await else { return };
            self = polled;
            if let Some(renewed) = renewed {
                apply(renewed);
                tracing::info!(target: LOG_TARGET, "the Redis gateway loaded new certificates");
            }
        }
    }

    fn poll(&mut self, link: &TlsLink) -> Option<Certificates> {
        let mut has_changed = false;
        if let Some(roots) = link.take_roots() {
            has_changed = roots.roots != self.roots.roots;
            self.roots = roots;
        }
        if let Some(latest) = self.files.poll() {
            self.latest = latest;
        }
        let checked = self.checked();
        link.set_problem(checked.as_ref().err().cloned());
        if let Ok(usable) = checked {
            has_changed |= usable.cert != self.current.cert;
            self.current = usable;
            link.set_listener_files(self.files.contents());
        }
        // A build fails only without any CA, and the node adopts no such file.
        if has_changed { self.build().ok() } else { None }
    }

    fn build(&self) -> Result<Certificates, Box<dyn Error>> {
        let provider = Arc::new(default_provider());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&self.roots), Arc::clone(&provider));
        let verifier = if self.has_passwords { verifier.allow_unauthenticated() } else { verifier };
        let verifier = verifier.build()?;
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(Arc::clone(&verifier))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&self.current))));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Certificates { config: Arc::new(config), verifier })
    }
}

fn read_roots(path: &Path) -> Result<RootCertStore, Box<dyn Error>> {
    let mut roots = RootCertStore::empty();
    for root in pem::certificates(&std::fs::read(path)?)? {
        roots.add(root)?;
    }
    Ok(roots)
}

fn parse_pair(pems: [&[u8]; 2], names: &[String; 2]) -> Result<Arc<CertifiedKey>, String> {
    let [cert, key] = pems;
    let [cert_name, key_name] = names;
    let chain = pem::chain(cert).map_err(|why| format!("{cert_name} {why}"))?;
    let key = pem::private_key(key).map_err(|why| format!("{key_name} {why}"))?;
    CertifiedKey::from_der(chain, key, &default_provider())
        .map(Arc::new)
        .map_err(|error| format!("{key_name} is not a usable key for {cert_name} ({error})"))
}
