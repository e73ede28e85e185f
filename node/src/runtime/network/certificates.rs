//! Reloads the node's certificate and the CA when their files change, and checks for expiry.
//!
//! Invariant: the key never changes, since it is the node's identity. Unusable files are reported once, and
//! the previous certificates stay in use.

use crate::config::Config;
use anser_quic::{CredentialFiles, Credentials, Identity, Kind, NetworkHandle};
use anyhow::{Result, bail};
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

fn reload(config: &Config, network: &NetworkHandle, credentials: Credentials) -> Result<()> {
    check_name(config, credentials.identity())?;
    Ok(network.renew(credentials)?)
}

/// Polls the files until the task is aborted.
pub(crate) async fn watch(config: Arc<Config>, mut files: CredentialFiles, network: NetworkHandle) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let poll = tokio::task::spawn_blocking(move || {
            let found = files.poll();
            (files, found)
        });
        let Ok((looked, found)) = poll.await else { return };
        files = looked;
        let Some(found) = found else { continue };
        match found.map_err(Into::into).and_then(|found| reload(&config, &network, found)) {
            Ok(()) => {
                let days = days_left(network.certificate_expires_at_s());
                tracing::info!(days, "loaded new certificates; connections switch to them within minutes");
            }
            Err(error) => {
                tracing::warn!(
                    "cannot use the changed certificate files, keeping the previous certificates: {error:#}"
                );
            }
        }
    }
}

/// Fails with the reason for `/ready` if the node's certificate has expired.
pub(crate) fn check_expiry(network: Option<&NetworkHandle>, name: &str) -> Result<(), String> {
    if network.is_some_and(NetworkHandle::is_certificate_expired) {
        return Err(format!(
            "this node's certificate has expired, so every new connection fails; renew it with `anser certs renew {name}` and \
             replace the file named by [tls] cert; no restart is needed"
        ));
    }
    Ok(())
}

fn days_left(expires_at_s: i64) -> i64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let now_s = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    expires_at_s.saturating_sub(now_s) / (24 * 3600)
}

/// Checks that the certificate belongs to the configured node.
pub(crate) fn check_name(config: &Config, identity: &Identity) -> Result<()> {
    if identity.kind == Kind::Node && identity.name == config.name.as_str() {
        return Ok(());
    }
    bail!(
        "{} is the certificate of {} {}, but this is node {}; create one with `anser certs node {}`",
        config.cert.display(),
        identity.kind,
        identity.name,
        config.name,
        config.name
    )
}
