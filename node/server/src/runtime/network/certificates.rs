//! Reloads the node's certificate and the CA when their files change, and warns before they expire.
//!
//! Invariant: the key never changes, since it is the node's identity. While the files are unusable, the
//! previous certificates stay in use, and a warning says that a restart would fail.

use crate::config::NodeConfig;
use crate::runtime::messages::expiry;
use crate::runtime::switchboard::Switchboard;
use anser_host::EffectSink as _;
use anser_machine::Fact;
use anser_proto::risk::CertificateRisks;
use anser_quic::{CredentialFiles, Credentials, Identity, Kind, LogLimiter, NetworkHandle};
use anyhow::{Result, bail, ensure};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const DAY_S: i64 = 24 * 3600;
/// The warning begins this long before an expiry, but only in the last quarter of the node's validity, since
/// automatic issuers renew before that.
const NOTICE_MAX_S: i64 = 30 * DAY_S;
const NOTICE_DIVISOR: i64 = 4;

/// Polls the files until the task is aborted. `current` holds the certificates in use.
pub(crate) async fn watch(
    config: NodeConfig,
    mut files: CredentialFiles,
    mut current: Credentials,
    switchboard: Arc<Switchboard>,
) {
    let Some(network) = switchboard.peers().network() else { return };
    let mut refusal: Option<String> = None;
    let mut published = CertificateRisks::default();
    let reminders = LogLimiter::default();
    loop {
        let mut warnings = expiry_warnings(&config, &current);
        warnings.extend(refusal.clone());
        if !warnings.is_empty() && reminders.admit(()).is_some() {
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        }
        switchboard.peers().set_certificate_warnings(warnings.into());
        let risks = risks(&current, refusal.is_some());
        if risks != published {
            published = risks;
            switchboard.publish(Fact::CertificatesChecked(risks));
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        let poll = tokio::task::spawn_blocking(move || {
            let found = files.poll();
            (files, found)
        });
        let Ok((looked, found)) = poll.await else { return };
        files = looked;
        let Some(found) = found else { continue };
        reminders.reset();
        match found.map_err(Into::into).and_then(|found| reload(&config, network, &current, found)) {
            Ok(loaded) => {
                let days = loaded.expires_at_s().saturating_sub(now_s()) / DAY_S;
                tracing::info!(days, "loaded new certificates; connections switch to them within minutes");
                current = loaded;
                refusal = None;
            }
            Err(error) => {
                refusal = Some(format!(
                    "cannot use the changed certificate files, keeping the previous certificates: {error:#}; \
                     correct the files before this node restarts"
                ));
            }
        }
    }
}

fn reload(
    config: &NodeConfig,
    network: &NetworkHandle,
    current: &Credentials,
    found: Credentials,
) -> Result<Credentials> {
    check_name(config, found.identity())?;
    ensure!(
        found.identity().node == current.identity().node,
        "the key has changed, but it is this node's identity; restore the previous key, and make the issuer \
         renew the certificate for that key"
    );
    ensure!(
        found.identity().name == current.identity().name,
        "it is the certificate of node {}, but this is node {}",
        found.identity().name,
        current.identity().name
    );
    network.renew(found.clone())?;
    Ok(found)
}

/// Whether it is time to warn of an expiry, for a node whose certificate is valid for `validity_s` in all.
fn is_near(left_s: i64, validity_s: i64) -> bool {
    left_s <= (validity_s / NOTICE_DIVISOR).clamp(0, NOTICE_MAX_S)
}

/// `expires_at_s`, if it is near.
fn near_expiry(credentials: &Credentials, expires_at_s: i64) -> Option<i64> {
    let validity_s = credentials.expires_at_s().saturating_sub(credentials.valid_from_s());
    is_near(expires_at_s.saturating_sub(now_s()), validity_s).then_some(expires_at_s)
}

/// What the other members, and so `anser cluster status`, learn of the warnings.
fn risks(credentials: &Credentials, is_reload_refused: bool) -> CertificateRisks {
    let near_ms = |expires_at_s| {
        near_expiry(credentials, expires_at_s)
            .map(|at_s| u64::try_from(at_s).unwrap_or(0).saturating_mul(1000))
    };
    CertificateRisks {
        expires_at_ms: near_ms(credentials.expires_at_s()),
        ca_expires_at_ms: near_ms(credentials.ca_expires_at_s()),
        is_reload_refused,
    }
}

/// The warnings about a near expiry of the node's certificate, and of a trusted CA.
pub(crate) fn expiry_warnings(config: &NodeConfig, credentials: &Credentials) -> Vec<String> {
    let when = |expires_at_s: i64| expiry(u64::try_from(expires_at_s.saturating_sub(now_s())).unwrap_or(0));
    let remedy = if config.token_file.is_some() {
        "the log says why the issuer does not renew it".to_owned()
    } else {
        format!("renew it with `anser certs renew {}` or at its issuer", credentials.identity().name)
    };
    let own = near_expiry(credentials, credentials.expires_at_s());
    let own = own.map(|at_s| format!("this node's certificate {}; {remedy}", when(at_s)));
    let ca = near_expiry(credentials, credentials.ca_expires_at_s());
    let ca = ca.map(|at_s| format!("a CA certificate of this node {}; rotate the CA", when(at_s)));
    own.into_iter().chain(ca).collect()
}

/// Fails with the reason for `/ready` if the node's certificate has expired.
pub(crate) fn check_expiry(network: Option<&NetworkHandle>, name: &str) -> Result<(), String> {
    if network.is_some_and(NetworkHandle::is_certificate_expired) {
        return Err(format!(
            "this node's certificate has expired, so every new connection fails; renew it with `anser certs renew {name}` and \
             replace the file named by [tls] cert, or repair its issuer; no restart is needed"
        ));
    }
    Ok(())
}

/// The Unix time by the system clock, which TLS handshakes also use.
pub(super) fn now_s() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
}

/// Checks that the certificate belongs to a node, and to the configured one if the configuration has a name.
pub(crate) fn check_name(config: &NodeConfig, identity: &Identity) -> Result<()> {
    let holder =
        format!("{} is the certificate of {} {}", config.cert.display(), identity.kind, identity.name);
    match &config.name {
        Some(name) if identity.kind == Kind::Node && identity.name == name.as_str() => Ok(()),
        Some(_) if config.token_file.is_some() => {
            bail!("{holder}; remove [node] name, since the issuer chooses it")
        }
        Some(name) => bail!("{holder}, but this is node {name}; create one with `anser certs node {name}`"),
        None if identity.kind == Kind::Node => Ok(()),
        None => bail!("{holder}, not of a node; create one with `anser certs node NAME`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_begins_30_days_ahead_but_after_an_automatic_renewal_is_due() {
        for (left_s, validity_s, expected) in [
            (31 * DAY_S, 365 * DAY_S, false),
            (30 * DAY_S, 365 * DAY_S, true),
            (29 * DAY_S, 90 * DAY_S, false),
            (22 * DAY_S, 90 * DAY_S, true),
            (100, 300, false),
            (75, 300, true),
            (-1, -5, true),
        ] {
            assert_eq!(is_near(left_s, validity_s), expected, "{left_s} of {validity_s}");
        }
    }
}
