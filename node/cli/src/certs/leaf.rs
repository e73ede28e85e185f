//! `anser certs node`, `client`, `operator` and `renew`: issue the certificate of one holder.
//!
//! Invariant: a key, a profile and a CA file are never overwritten.

use super::authority::{self, CLIENT, OPERATOR};
use super::{print_created, read, read_ca};
use crate::files::{replace, write_pair};
use crate::{output, parse};
use anser_client::HostProfile;
use anser_issuer::GATEWAY_EXTENSION;
use anser_quic::{
    CertifiedHost, HostPort, Kind, LEAF_DAYS, PemPair, certify_addresses, certify_gateway, cluster_of_ca,
    hosts_of, identity_of, issue, pem, renew, share_a_certificate,
};
use anyhow::{Context, Result, ensure};
use std::net::IpAddr;
use std::path::PathBuf;

/// Arguments for issuing or renewing any leaf certificate.
#[derive(Debug, clap::Args)]
struct LeafArgs {
    /// Name in the certificate; for a node, the name in its node.toml
    name: String,
    /// Directory that contains ca.pem and ca.key
    #[arg(long, default_value = ".", value_parser = parse::path())]
    ca: PathBuf,
    /// Directory for NAME.pem and NAME.key
    #[arg(long, default_value = ".", value_parser = parse::path())]
    dir: PathBuf,
    /// Validity period in days
    #[arg(long, default_value_t = LEAF_DAYS)]
    days: u32,
}

/// Arguments of `anser certs node`.
#[derive(Debug, clap::Args)]
pub struct NodeLeafArgs {
    #[command(flatten)]
    leaf: LeafArgs,
    /// IP address, host name or *.DOMAIN at which clients reach the node's gateways; repeatable.
    /// NAME.gateway.pem names all, and NAME.pem the IP addresses
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    hosts: Vec<CertifiedHost>,
}

/// Arguments of `anser certs client` and `operator`.
#[derive(Debug, clap::Args)]
pub struct UserLeafArgs {
    #[command(flatten)]
    leaf: LeafArgs,
    /// QUIC address of a node for the profile NAME.toml, as HOST:PORT; repeatable [default: those of
    /// client.toml or operator.toml beside the CA]
    #[arg(long = "address", value_name = "ADDRESS", value_delimiter = ',')]
    addresses: Vec<HostPort>,
}

/// Arguments of `anser certs renew`.
#[derive(Debug, clap::Args)]
pub struct RenewalArgs {
    #[command(flatten)]
    leaf: LeafArgs,
    /// For a node: replace its hosts with these, as in `anser certs node`; repeatable. Unless one is an IP
    /// address, the node keeps its own
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    hosts: Vec<CertifiedHost>,
    /// For a client or operator: also write the profile NAME.toml, with this HOST:PORT; repeatable
    #[arg(long = "address", value_name = "ADDRESS", value_delimiter = ',')]
    addresses: Vec<HostPort>,
}

impl NodeLeafArgs {
    pub(super) fn run(&self) -> Result<()> {
        let leaf = &self.leaf;
        let (ca, mut pair) = leaf.issue(Kind::Node)?;
        pair.certificate = with_addresses(&ca, pair.certificate, &self.hosts)?;
        leaf.create(&pair)?;
        leaf.write_gateway(&ca, &pair.certificate, &self.hosts)
    }
}

impl UserLeafArgs {
    pub(super) fn run(&self, kind: Kind) -> Result<()> {
        let leaf = &self.leaf;
        let (ca, pair) = leaf.issue(kind)?;
        leaf.create(&pair)?;
        let addresses =
            if self.addresses.is_empty() { leaf.known_addresses() } else { self.addresses.clone() };
        if addresses.is_empty() {
            output::note(&format!(
                "wrote no profile, since the nodes' addresses are unknown; for one, repeat the command with \
                 `renew` in place of `{kind}`, and add --address HOST:PORT"
            ));
            return Ok(());
        }
        leaf.write_profile(&ca, &addresses)
    }
}

impl RenewalArgs {
    pub(super) fn run(&self) -> Result<()> {
        let leaf = &self.leaf;
        let ca = read_ca(&leaf.ca)?;
        let cert = leaf.path("pem");
        let pair = PemPair { certificate: read(&cert, "node")?, key: read(&leaf.path("key"), "node")? };
        let renewed = renew(&ca.certificate, &ca.key, &pair, leaf.days)?;
        let is_node = identity_of(&renewed).map_err(anyhow::Error::msg)?.kind == Kind::Node;
        ensure!(
            is_node || self.hosts.is_empty(),
            "{} is not a node, so it has no hosts; omit --host",
            leaf.name
        );
        ensure!(
            !is_node || self.addresses.is_empty(),
            "a node has no profile; use --host instead of --address"
        );
        let hosts = if is_node && self.hosts.is_empty() { leaf.gateway_hosts()? } else { self.hosts.clone() };
        let renewed = with_addresses(&ca, renewed, &self.hosts)?;
        replace(&cert, renewed.as_bytes())?;
        output::line(&format!("renewed {}, valid for {} days", cert.display(), leaf.days))?;
        if !self.addresses.is_empty() {
            leaf.write_profile(&ca, &self.addresses)?;
        }
        leaf.write_gateway(&ca, &renewed, &hosts)
    }
}

/// Makes a node's certificate name the IP addresses among `hosts`. Without any, it stays as it is.
fn with_addresses(ca: &PemPair, certificate: String, hosts: &[CertifiedHost]) -> Result<String> {
    let addresses: Vec<IpAddr> = hosts.iter().filter_map(CertifiedHost::address).collect();
    if addresses.is_empty() {
        return Ok(certificate);
    }
    Ok(certify_addresses(ca, &certificate, &addresses)?)
}

impl LeafArgs {
    fn path(&self, extension: &str) -> PathBuf {
        self.dir.join(format!("{}.{extension}", self.name))
    }

    /// Returns the CA, and a certificate with a new key.
    fn issue(&self, kind: Kind) -> Result<(PemPair, PemPair)> {
        anser_model::ring::NodeName::new(self.name.clone())?;
        let ca = read_ca(&self.ca)?;
        let cluster = cluster_of_ca(&ca.certificate)?;
        let pair = issue(&ca.certificate, &ca.key, &cluster, kind, &self.name, self.days)?;
        Ok((ca, pair))
    }

    fn create(&self, pair: &PemPair) -> Result<()> {
        std::fs::create_dir_all(&self.dir)?;
        let cert = self.path("pem");
        let key = self.path("key");
        write_pair(pair, &cert, &key)?;
        print_created(&cert, &key)
    }

    /// The hosts in the certificate of the node's gateways, if it has one.
    fn gateway_hosts(&self) -> Result<Vec<CertifiedHost>> {
        let path = self.path(GATEWAY_EXTENSION);
        if !path.exists() {
            return Ok(Vec::new());
        }
        let text = pem::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let hosts = hosts_of(&text);
        ensure!(!hosts.is_empty(), "{} is damaged; give its hosts with --host, or delete it", path.display());
        Ok(hosts)
    }

    /// Writes the certificate of the node's gateways, if there are any hosts.
    fn write_gateway(&self, ca: &PemPair, node_certificate: &str, hosts: &[CertifiedHost]) -> Result<()> {
        if hosts.is_empty() {
            return Ok(());
        }
        let path = self.path(GATEWAY_EXTENSION);
        let certificate = certify_gateway(ca, node_certificate, hosts)?;
        replace(&path, certificate.as_bytes())?;
        let named: Vec<String> = hosts_of(&certificate).iter().map(ToString::to_string).collect();
        Ok(output::line(&format!("wrote {}, for {}", path.display(), named.join(", ")))?)
    }

    /// The addresses in a profile that `anser certs cluster` has written beside the CA.
    fn known_addresses(&self) -> Vec<HostPort> {
        let profile_of = |name| HostProfile::from_file(self.ca.join(format!("{name}.toml"))).ok();
        [CLIENT, OPERATOR].into_iter().find_map(profile_of).map(|profile| profile.hosts).unwrap_or_default()
    }

    /// Writes the profile, and the CA file that it names.
    fn write_profile(&self, ca: &PemPair, addresses: &[HostPort]) -> Result<()> {
        let (file, text) = authority::profile(&self.name, addresses);
        let profile = self.dir.join(file);
        if profile.exists() {
            output::note(&format!("kept {}; delete it to get a new profile", profile.display()));
            return Ok(());
        }
        let trusted = self.dir.join("ca.pem");
        if !trusted.exists() {
            replace(&trusted, ca.certificate.as_bytes())?;
        } else if !pem::read(&trusted).is_ok_and(|text| share_a_certificate(&text, &ca.certificate)) {
            output::note(&format!("warning: {} lacks this CA; append its ca.pem", trusted.display()));
        }
        replace(&profile, text.as_bytes())?;
        Ok(output::line(&format!("created the profile {}", profile.display()))?)
    }
}
