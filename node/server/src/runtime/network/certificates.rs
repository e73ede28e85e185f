//! Reloads the node's certificate and the CA when their files change, and warns before they expire.
//!
//! Invariant (I-210): the key never changes, since it is the node's identity. While the files are unusable,
//! the previous certificates stay in use, and a warning names the cause.
//!
//! A start has no previous certificates, so it takes faulty ones too, and the node is not ready (I-211). It
//! does not exit, since a renewal or the mere passing of time may end the fault.

use crate::config::NodeConfig;
use crate::runtime::messages::expiry;
use crate::runtime::switchboard::Switchboard;
use crate::runtime::switchboard::certificate_state::CertificateState;
use anser_host::EffectSink as _;
use anser_machine::{DirectoryTrust, Fact};
use anser_proto::risk::CertificateRisks;
use anser_quic::{
    CertificateFault, CredentialFiles, Credentials, CredentialsError, Identity, Kind, LogLimiter,
    NetworkHandle,
};
use anyhow::{Result, bail, ensure};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const DAY_S: i64 = 24 * 3600;
/// The warning begins this long before an expiry, but only in the last quarter of the node's validity, since
/// automatic issuers renew before that.
const NOTICE_MAX_S: i64 = 30 * DAY_S;
const NOTICE_DIVISOR: i64 = 4;
/// A member that is isolated at this many polls in a row is not merely starting.
const ISOLATED_POLLS_MIN: u32 = 3;

/// Polls the files until the task is aborted. `current` holds the certificates in use.
pub(crate) async fn watch(
    config: NodeConfig,
    mut files: CredentialFiles,
    mut current: Credentials,
    switchboard: Arc<Switchboard>,
) {
    let Some(network) = switchboard.peers().network() else { return };
    let state = switchboard.certificates();
    state.tls.trust(&current);
    // The changed files. They are checked at every poll, since a certificate may only be early.
    let mut pending: Option<Result<Credentials, CredentialsError>> = None;
    let mut published = CertificateRisks::default();
    let mut isolated_polls: u32 = 0;
    let reminders: LogLimiter<Vec<String>> = LogLimiter::default();
    loop {
        let mut refusal = None;
        match &pending {
            None => {}
            Some(Err(error)) => refusal = Some(error.to_string()),
            Some(Ok(found)) => match reload(&config, &switchboard, network, &current, found) {
                Ok(()) => {
                    current = found.clone();
                    pending = None;
                }
                Err(error) => refusal = Some(format!("{error:#}")),
            },
        }
        state.set_fault(fault_of(&current, &switchboard));
        let mut problems = file_problems(&config, state, refusal);
        let risks = risks(&current, !problems.is_empty());
        if risks != published {
            published = risks;
            switchboard.publish(Fact::CertificatesChecked(risks));
        }
        problems.extend(state.issuer_fault().map(|fault| format!("refused the issuer's answer: {fault}")));
        metrics::gauge!("anser_certificate_rejected").set(u8::from(!problems.is_empty()));
        metrics::gauge!("anser_certificate_lifetime_seconds").set(validity_s(&current) as f64);
        isolated_polls = if is_isolated(&switchboard) { isolated_polls.saturating_add(1) } else { 0 };
        if isolated_polls >= ISOLATED_POLLS_MIN {
            problems.extend(rotation_advice(&config));
        }
        let mut warnings = expiry_warnings(&config, &current);
        warnings.extend_from_slice(&problems);
        // The problems are the key, so that a new one is logged at once.
        if !warnings.is_empty() && reminders.admit(problems).is_some() {
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        }
        switchboard.peers().set_certificate_warnings(warnings.into());

        tokio::time::sleep(POLL_INTERVAL).await;
        let poll = tokio::task::spawn_blocking(move || {
            let found = files.poll();
            (files, found)
        });
        let Ok((looked, found)) = poll.await else { return };
        files = looked;
        if found.is_some() {
            pending = found;
            reminders.reset();
        }
    }
}

/// Whether this member reaches at most half of its cluster. Several may have missed a rotation together.
fn is_isolated(switchboard: &Switchboard) -> bool {
    let facts = switchboard.peers().facts();
    let Some(record) = &facts.record else { return false };
    let members = record.roster.iter().map(|entry| entry.member.node);
    let reached = members.filter(|node| *node == switchboard.me() || facts.is_live_member(node)).count();
    facts.directory != Some(DirectoryTrust::Removed) && 2 * reached <= record.roster.len()
}

/// The advice is conditional, since a node cannot authenticate the members of a CA that it lacks.
fn rotation_advice(config: &NodeConfig) -> Option<String> {
    let path = config.token_file.as_ref()?.display();
    Some(format!(
        "this node reaches no majority of the members; if the CA was rotated while it was down or cut off, \
         put a token of the new CA in {path}; no restart is needed"
    ))
}

/// Checks by the corrected clock, since others judge the certificate, and this machine's clock may be wrong.
fn fault_of(credentials: &Credentials, switchboard: &Switchboard) -> Option<CertificateFault> {
    credentials.check_at(switchboard.clock().wall_ms() / 1000).err()
}

/// The warnings about the changed files, the certificate in use, and the gateway's files.
fn file_problems(config: &NodeConfig, state: &CertificateState, refusal: Option<String>) -> Vec<String> {
    let refusal = refusal.map(|why| {
        format!(
            "cannot use the changed certificate files, keeping the previous certificates: {why}; correct the \
             files before this node restarts"
        )
    });
    let own = state.fault().map(|fault| format!("in use from {}: {fault}", config.cert.display()));
    [refusal, own, state.tls.problem()].into_iter().flatten().collect()
}

/// Whether a successor with `fault` may be adopted. That is so if others accept the same fault in the current
/// certificate, for example because their CA file has an intermediate CA that this node's lacks.
fn is_tolerated(fault: &CertificateFault, current: Option<&CertificateFault>, is_accepted: bool) -> bool {
    let is_timeless = matches!(fault, CertificateFault::Untrusted | CertificateFault::Usage(_));
    is_timeless && is_accepted && current == Some(fault)
}

/// Whether a fault of the certificate in use makes the node unready. A real handshake outweighs the node's
/// own check, but says nothing about an expiry after it.
fn prevents_readiness(fault: &CertificateFault, is_accepted: bool) -> bool {
    !is_accepted || matches!(fault, CertificateFault::Expired(_))
}

fn reload(
    config: &NodeConfig,
    switchboard: &Switchboard,
    network: &NetworkHandle,
    current: &Credentials,
    found: &Credentials,
) -> Result<()> {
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
    let state = switchboard.certificates();
    if let Some(fault) = fault_of(found, switchboard)
        && !is_tolerated(&fault, state.fault().as_ref(), state.is_accepted())
    {
        bail!("{}: {fault}", config.cert.display());
    }
    network.renew(found.clone())?;
    state.tls.trust(found);
    state.set_issuer_fault(None);
    let days = found.expires_at_s().saturating_sub(now_s()).saturating_add(DAY_S / 2) / DAY_S;
    tracing::info!(days, "loaded new certificates; connections switch to them within minutes");
    Ok(())
}

fn validity_s(credentials: &Credentials) -> i64 {
    credentials.expires_at_s().saturating_sub(credentials.valid_from_s())
}

/// Whether it is time to warn of an expiry, for a node whose certificate is valid for `validity_s` in all.
fn is_near(left_s: i64, validity_s: i64) -> bool {
    left_s <= (validity_s / NOTICE_DIVISOR).clamp(0, NOTICE_MAX_S)
}

/// `expires_at_s`, if it is near.
fn near_expiry(credentials: &Credentials, expires_at_s: i64) -> Option<i64> {
    is_near(expires_at_s.saturating_sub(now_s()), validity_s(credentials)).then_some(expires_at_s)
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

/// Fails with the reason for `/ready` if the node's certificate is unusable.
pub(crate) fn check_usable(switchboard: &Switchboard, name: &str) -> Result<(), String> {
    if switchboard.peers().network().is_some_and(NetworkHandle::is_certificate_expired) {
        return Err(format!(
            "this node's certificate has expired, so every new connection fails; renew it with `anser certs renew {name}` and \
             replace the file named by [tls] cert, or repair its issuer; no restart is needed"
        ));
    }
    let state = switchboard.certificates();
    match state.fault() {
        Some(fault) if prevents_readiness(&fault, state.is_accepted()) => {
            Err(format!("this node's certificate is unusable: {fault}; no restart is needed"))
        }
        Some(_) | None => Ok(()),
    }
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
    fn only_a_fault_that_others_accept_is_tolerated() {
        use CertificateFault::{Expired, NotValidYet, Untrusted, Usage};
        for (fault, current, is_accepted, expected) in [
            (Untrusted, None, true, false),
            (Untrusted, Some(Untrusted), false, false),
            (Untrusted, Some(Untrusted), true, true),
            (Untrusted, Some(Usage("clientAuth")), true, false),
            (Expired(1), Some(Expired(1)), true, false),
        ] {
            assert_eq!(
                is_tolerated(&fault, current.as_ref(), is_accepted),
                expected,
                "{fault:?} after {current:?}"
            );
        }
        assert!(prevents_readiness(&Untrusted, false));
        assert!(prevents_readiness(&Expired(1), true));
        assert!(!prevents_readiness(&NotValidYet(1), true));
    }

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
