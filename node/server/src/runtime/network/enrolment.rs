//! For a node with a join token: obtains its first certificate from the issuer, and renews it.
//!
//! Invariant: a node that has a certificate starts without the issuer and without the token. Deliberately
//! absent: applying a renewed certificate, which `certificates.rs` finds in its file like any other.

use super::certificates::now_s;
use crate::config::NodeConfig;
use crate::runtime::switchboard::Switchboard;
use anser_issuer::{Enrolment, EnrolmentError, Refusal};
use anser_machine::DirectoryTrust;
use anser_model::backoff;
use anser_quic::{Credentials, LogLimiter};
use anyhow::{Context, Result};
use std::sync::Arc;
use std::time::Duration;

/// The pause between two attempts at the first certificate doubles from the first value up to the second.
const RETRY_FIRST_MS: u64 = 250;
const RETRY_MAX_MS: u64 = 10_000;
/// A renewal is considered this many times during a validity, and at least once in the given time.
const ROUNDS_PER_VALIDITY: i64 = 40;
const ROUND_MAX_S: i64 = 60;

/// The files of a node with a join token.
pub(crate) fn of(config: &NodeConfig) -> Option<Enrolment> {
    Some(Enrolment {
        token_file: config.token_file.clone()?,
        ca: config.ca.clone(),
        cert: config.cert.clone(),
        key: config.key.clone(),
    })
}

/// Obtains a certificate if the node has a token and lacks one. It waits for an issuer that does not answer,
/// and tells `report` why.
pub(crate) async fn obtain_certificate(config: &NodeConfig, report: fn(&str)) -> Result<()> {
    let Some(enrolment) = of(config).filter(|enrolment| !enrolment.has_certificate()) else { return Ok(()) };
    let warnings = LogLimiter::default();
    let mut retries = 0;
    loop {
        match enrolment.enrol().await {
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

/// Renews the certificate from the middle of its validity, until the task is aborted or the node is removed.
pub(crate) async fn keep_renewed(config: NodeConfig, switchboard: Arc<Switchboard>) {
    let Some(enrolment) = of(&config) else { return };
    let warnings = LogLimiter::default();
    while switchboard.peers().facts().directory != Some(DirectoryTrust::Removed) {
        let files = enrolment.clone();
        let load = tokio::task::spawn_blocking(move || Credentials::load(&files.ca, &files.cert, &files.key));
        // The reloading task warns of unusable files.
        let Ok(Ok(current)) = load.await else {
            pause(Duration::from_millis(RETRY_MAX_MS)).await;
            continue;
        };
        let validity_s = current.expires_at_s().saturating_sub(current.valid_from_s());
        if now_s() >= current.valid_from_s().saturating_add(validity_s / 2) {
            match renew(&enrolment).await {
                Ok(()) => {
                    tracing::info!("the issuer has renewed this node's certificate");
                    warnings.reset();
                }
                Err(error) if warnings.admit(()).is_some() => {
                    tracing::warn!("cannot renew this node's certificate, and will try again: {error}");
                }
                Err(_) => {}
            }
        }
        let round_s = (validity_s / ROUNDS_PER_VALIDITY).clamp(1, ROUND_MAX_S);
        pause(Duration::from_secs(round_s.unsigned_abs())).await;
    }
}

/// Falls back on the token if the issuer cannot confirm the membership. The node may still wait to join, or
/// every certificate of the cluster may have expired.
async fn renew(enrolment: &Enrolment) -> Result<(), String> {
    match enrolment.renew().await {
        Ok(_) => Ok(()),
        Err(
            first @ EnrolmentError::Refused {
                refusal: Refusal::NotMember | Refusal::ClusterUnreachable, ..
            },
        ) => {
            enrolment.enrol().await.map(|_| ()).map_err(|second| format!("{first}; with the token: {second}"))
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Sleeps for between half of `longest` and all of it, so that machines that booted together spread out.
async fn pause(longest: Duration) {
    let fraction = f64::from(getrandom::u32().unwrap_or(u32::MAX)) / f64::from(u32::MAX);
    tokio::time::sleep(longest.mul_f64((1.0 + fraction) / 2.0)).await;
}
