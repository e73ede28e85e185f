//! `anser node --check`: loads the files that a configuration names, as a start would.
//!
//! Invariant: it opens no port and writes no file, so it can run beside the node.

use crate::config::{GatewayConfig, NodeConfig};
use crate::runtime::actors::budget;
use crate::runtime::log;
use crate::runtime::network::{certificates, enrolment};
use anser_gateway::auth::Secrets;
use anser_issuer::Enrolment;
use anser_quic::{CertificateFault, Credentials};
use anyhow::{Result, bail, ensure};

/// Fails if a node could not start or serve with this configuration. Otherwise returns its warnings.
pub fn check(config: &NodeConfig) -> Result<Vec<String>> {
    config.check_mount()?;
    log::parse_level(&config.log_level)?;
    let mut warnings = config.warnings.clone();
    warnings.extend(budget::value_size_warning(config.memory_bytes, config.max_value_bytes));
    let mut cluster = String::new();
    if let Some(enrolment) = enrolment::of(config).filter(|enrolment| enrolment.lost_file().is_some()) {
        Enrolment::read_token(&enrolment.token_file)?;
    } else {
        let credentials = Credentials::load(&config.ca, &config.cert, &config.key)?;
        certificates::check_name(config, credentials.identity())?;
        // With a token, the start is what renews it.
        ensure!(
            !credentials.is_expired() || config.token_file.is_some(),
            "{} has expired; renew it with `anser certs renew {}`",
            config.cert.display(),
            credentials.identity().name
        );
        match credentials.check() {
            Ok(()) => {}
            Err(CertificateFault::Expired(_)) if credentials.is_expired() => {}
            Err(fault) => bail!("{}: {fault}", config.cert.display()),
        }
        warnings.extend(certificates::expiry_warnings(config, &credentials));
        cluster.clone_from(&credentials.identity().cluster);
    }
    if let Some(gateway) = &config.gateway {
        check_gateway(config, gateway, &cluster)?;
    }
    Ok(warnings)
}

fn check_gateway(config: &NodeConfig, gateway: &GatewayConfig, cluster: &str) -> Result<()> {
    let issued = enrolment::of(config).filter(|files| enrolment::served_certificate(config, files).is_some());
    let mut gateway = gateway.clone();
    // The start writes these files.
    if issued.as_ref().is_some_and(|files| files.lost_file().is_some() || files.is_gateway_cert_lost()) {
        gateway.tls = None;
    }
    let secrets = Secrets::load(&gateway, cluster)?;
    // The node's own certificate has been judged, and the issuer renews the gateways' with it.
    if issued.is_none() && gateway.tls.is_some_and(|tls| tls.cert != config.cert) {
        secrets.check()?;
    }
    Ok(())
}
