//! For a node with a join token: obtains its first certificate from the issuer, and renews it.
//!
//! Invariant: a node with intact files starts without the issuer and without the token. Deliberately
//! absent: applying a renewed certificate, which `certificates.rs` finds in its file like any other.

use super::certificates::now_s;
use crate::config::NodeConfig;
use crate::runtime::switchboard::Switchboard;
use anser_issuer::{Enrolment, EnrolmentError, Refusal, summarize};
use anser_machine::DirectoryTrust;
use anser_model::backoff;
use anser_proto::certificate::{CaFingerprint, RenewalState};
use anser_quic::{Credentials, LogLimiter, NetworkHandle};
use anyhow::{Context, Result};
use std::net::IpAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two attempts at the first certificate doubles from the first value up to the second.
const RETRY_FIRST_MS: u64 = 250;
const RETRY_MAX_MS: u64 = 10_000;
/// A renewal is considered this many times during a validity, and at least once in the given time.
const ROUNDS_PER_VALIDITY: i64 = 40;
const ROUND_MAX_S: i64 = 60;
/// The pause after a failed renewal doubles from this value up to a round.
const RENEWAL_RETRY_FIRST_S: u64 = 1;
/// The time for the reloading task to apply a renewed certificate, and the pause between two looks.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(15);
const ADOPTION_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The files of a node with a join token.
pub(crate) fn of(config: &NodeConfig) -> Option<Enrolment> {
    Some(Enrolment {
        token_file: config.token_file.clone()?,
        ca: config.ca.clone(),
        cert: config.cert.clone(),
        key: config.key.clone(),
        address: own_address(config),
        clock_offset_s: 0,
    })
}

/// The address that the node listens on, or else the one that it advertises.
fn own_address(config: &NodeConfig) -> Option<IpAddr> {
    let listener = Some(config.quic).filter(|quic| !quic.ip().is_unspecified());
    listener.or(config.advertise.address()).map(|address| address.ip().to_canonical())
}

/// The certificate that the gateways serve, if it comes from the issuer.
pub(crate) fn served_certificate(config: &NodeConfig, enrolment: &Enrolment) -> Option<PathBuf> {
    let served = &config.gateway.as_ref()?.tls.as_ref()?.cert;
    (*served == enrolment.cert || *served == enrolment.gateway_cert()).then(|| served.clone())
}

/// The node's address, if its gateways serve a certificate of the issuer that does not name it.
async fn unnamed_address(config: &NodeConfig, enrolment: &Enrolment) -> Option<IpAddr> {
    enrolment.address_missing_from(served_certificate(config, enrolment)?).await
}

/// Obtains a certificate if the node has a token and lacks one. It waits for an issuer that does not answer,
/// and tells `report` why.
pub(crate) async fn obtain_certificate(config: &NodeConfig, report: fn(&str)) -> Result<()> {
    let Some(enrolment) = of(config) else { return Ok(()) };
    let Some(lost) = enrolment.lost_file() else {
        if served_certificate(config, &enrolment) == Some(enrolment.gateway_cert()) {
            enrolment.restore_gateway_cert().await?;
        }
        return Ok(());
    };
    if enrolment.has_certificate() {
        tracing::warn!("{} is missing or damaged; asking the issuer for a replacement", lost.display());
    }
    let warnings = LogLimiter::default();
    let mut retries = 0;
    loop {
        match enrolment.obtain().await {
            Ok(credentials) => {
                tracing::info!(
                    node = credentials.identity().name,
                    "obtained a certificate with the join token"
                );
                return Ok(());
            }
            Err(error) if error.is_temporary() => {
                let status = format!("waiting for a certificate: {error}");
                report(&status);
                if warnings.admit(()).is_some() {
                    tracing::warn!("{status}");
                }
            }
            Err(error) => return Err(error).context("cannot obtain a certificate"),
        }
        pause(Duration::from_millis(backoff(RETRY_FIRST_MS, RETRY_MAX_MS, retries))).await;
        retries = retries.saturating_add(1);
    }
}

/// Renews the certificate until the task is aborted or the node is removed: when it is due, on an operator's
/// request, for a token of another CA, and after a failed attempt.
pub(crate) async fn keep_renewed(config: NodeConfig, switchboard: Arc<Switchboard>) {
    let failing = metrics::gauge!("anser_certificate_renewal_failing");
    failing.set(0.0);
    let renewals = switchboard.renewals();
    let Some(mut enrolment) = of(&config) else { return renewals.finish(RenewalState::NoIssuer) };
    let Some(network) = switchboard.peers().network() else { return };
    let warnings = LogLimiter::default();
    let mut failures: u32 = 0;
    // The token's CA at the latest renewal. An outdated token thus causes only one renewal per start.
    let mut tried_ca = None;
    // A node that stopped during a rotation may still trust a CA that has been retired since.
    let mut may_trust_retired_ca = summarize(&network.credentials()).trusted.len() > 1;
    // The certificate may be from an older release, or from before a change of the machine's address.
    let mut lacks_address = unnamed_address(&config, &enrolment).await.is_some();
    while switchboard.peers().facts().directory != Some(DirectoryTrust::Removed) {
        let is_requested = renewals.take_request();
        let current = network.credentials();
        // A member that has missed a rotation cannot be reached by an operator, so its token is the signal.
        let token_ca = ca_of_token(&enrolment).await;
        let has_new_ca =
            token_ca.is_some() && token_ca != tried_ca && token_ca != summarize(&current).signed_by;
        let cluster_s = (switchboard.clock().wall_ms() / 1000).cast_signed();
        enrolment.clock_offset_s = cluster_s.saturating_sub(now_s());
        let is_outdated =
            has_new_ca || may_trust_retired_ca || lacks_address || needs_renewal(&current, cluster_s);
        if is_requested || is_outdated || failures > 0 {
            match renew(&enrolment, &switchboard, network, has_new_ca).await {
                Ok(()) => {
                    tracing::info!("the issuer has renewed this node's certificate");
                    warnings.reset();
                    failures = 0;
                    tried_ca = token_ca;
                    may_trust_retired_ca = false;
                    lacks_address = false;
                    if let Some(address) = unnamed_address(&config, &enrolment).await {
                        tracing::warn!(
                            "the gateways' certificate does not name {address}, so clients cannot verify them \
                             at that address; see deploy/docs/certificates.md#addresses-and-host-names"
                        );
                    }
                    failing.set(0.0);
                    renewals.finish(RenewalState::Renewed);
                }
                Err(error) => {
                    if warnings.admit(()).is_some() {
                        tracing::warn!("cannot renew this node's certificate, and will try again: {error}");
                    }
                    failures = failures.saturating_add(1);
                    failing.set(1.0);
                    renewals.finish(RenewalState::Failed(error));
                }
            }
        }
        let longest = Duration::from_secs(pause_s(validity_s(&network.credentials()), failures));
        tokio::select! {
            () = pause(longest) => {}
            () = renewals.requested() => {}
        }
    }
    // A removed node needs no certificate, so it must not keep an alert firing.
    failing.set(0.0);
}

fn validity_s(credentials: &Credentials) -> Range<i64> {
    credentials.valid_from_s()..credentials.expires_at_s()
}

/// Whether the certificate is due, or has a fault with which the node has started.
fn needs_renewal(credentials: &Credentials, now_s: i64) -> bool {
    is_due(validity_s(credentials), now_s) || credentials.check_at(now_s.unsigned_abs()).is_err()
}

/// A certificate is due unless it is in the first half of its validity.
fn is_due(validity_s: Range<i64>, now_s: i64) -> bool {
    let half_s = validity_s.end.saturating_sub(validity_s.start) / 2;
    !(validity_s.start..validity_s.start.saturating_add(half_s)).contains(&now_s)
}

/// The longest pause until a renewal is considered again, after this many failures in a row.
fn pause_s(validity_s: Range<i64>, failures: u32) -> u64 {
    let length_s = validity_s.end.saturating_sub(validity_s.start);
    let round_s = (length_s / ROUNDS_PER_VALIDITY).clamp(1, ROUND_MAX_S).unsigned_abs();
    match failures.checked_sub(1) {
        Some(retries) => backoff(RENEWAL_RETRY_FIRST_S, round_s, retries),
        None => round_s,
    }
}

/// `None` without a readable token, which a member does not need.
async fn ca_of_token(enrolment: &Enrolment) -> Option<CaFingerprint> {
    let path = enrolment.token_file.clone();
    let token = tokio::task::spawn_blocking(move || Enrolment::read_token(&path)).await.ok()?;
    Some(token.ok()?.ca_fingerprint())
}

/// Obtains a certificate, and waits until it is in use.
async fn renew(
    enrolment: &Enrolment,
    switchboard: &Switchboard,
    network: &NetworkHandle,
    has_new_ca: bool,
) -> Result<(), String> {
    enrolment.restore(network.credentials()).await.map_err(|error| error.to_string())?;
    let issued = summarize(&ask_issuer(enrolment, switchboard, has_new_ca).await?);
    let adopted = async {
        while summarize(&network.credentials()) != issued {
            tokio::time::sleep(ADOPTION_POLL_INTERVAL).await;
        }
    };
    let adopted = tokio::time::timeout(ADOPTION_TIMEOUT, adopted).await;
    adopted.map_err(|_| "the node has not loaded its renewed certificate; its /ready says why".to_owned())
}

/// Asks with the node's certificate, and falls back on the token where that can help.
async fn ask_issuer(
    enrolment: &Enrolment,
    switchboard: &Switchboard,
    has_new_ca: bool,
) -> Result<Credentials, String> {
    let note_fault = |error: &EnrolmentError| {
        if let EnrolmentError::Faulty(fault) = error {
            switchboard.certificates().set_issuer_fault(Some(fault.clone()));
        }
    };
    let first = match enrolment.renew().await.inspect_err(note_fault) {
        Ok(credentials) => return Ok(credentials),
        Err(error) => error,
    };
    let second = match &first {
        // The node may still wait to join, or every certificate of the cluster may have expired.
        EnrolmentError::Refused { refusal: Refusal::NotMember | Refusal::ClusterUnreachable, .. } => {
            enrolment.enrol().await
        }
        // The issuer has a CA that this node lacks, or has dropped the CA that signed this node.
        EnrolmentError::Untrusted(_)
        | EnrolmentError::Refused { refusal: Refusal::ForeignCertificate, .. } => {
            enrolment.follow_rotation().await
        }
        // The issuer may have moved during the rotation.
        EnrolmentError::Unreachable { .. } if has_new_ca => enrolment.follow_rotation().await,
        _ => return Err(first.to_string()),
    };
    second.inspect_err(note_fault).map_err(|second| format!("{first}; with the token: {second}"))
}

/// Sleeps for between half of `longest` and all of it, so that machines that booted together spread out.
async fn pause(longest: Duration) {
    let fraction = f64::from(getrandom::u32().unwrap_or(u32::MAX)) / f64::from(u32::MAX);
    tokio::time::sleep(longest.mul_f64((1.0 + fraction) / 2.0)).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_quic::{Kind, create_ca, issue};

    #[test]
    fn fresh_certificate_is_renewed_only_if_it_is_faulty() {
        let ca = create_ca("shop").unwrap();
        let leaf = issue(&ca.certificate, &ca.key, "shop", Kind::Node, "n1", 90).unwrap();
        for (trusted, expected) in [(ca, false), (create_ca("shop").unwrap(), true)] {
            let own = Credentials::from_pem(&trusted.certificate, &leaf.certificate, &leaf.key).unwrap();
            assert_eq!(needs_renewal(&own, now_s()), expected);
        }
    }

    #[test]
    fn certificate_is_due_outside_the_first_half_of_its_validity() {
        for (at_s, expected) in [(99, true), (100, false), (149, false), (150, true), (201, true)] {
            assert_eq!(is_due(100..200, at_s), expected, "{at_s}");
        }
    }

    #[test]
    fn failed_renewal_is_retried_soon_and_at_least_once_per_round() {
        for (length_s, failures, expected_s) in
            [(86_400, 0, 60), (86_400, 1, 1), (86_400, 4, 8), (86_400, u32::MAX, 60), (77, 30, 1)]
        {
            assert_eq!(pause_s(0..length_s, failures), expected_s, "{length_s} s, {failures} failures");
        }
    }
}
