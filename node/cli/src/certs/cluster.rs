//! `anser certs cluster`: creates or renews the CA, certificates and profiles of a whole cluster.
//!
//! Invariant: nothing is written until every check has passed, and the state is saved before any copy of it.

use super::authority::{self, CLIENT, CertFiles, ClusterCerts, OPERATOR};
use super::removed::RemovedKeys;
use super::secrets::{SecretArgs, SecretFiles};
use super::token::{self, Created};
use super::volumes::VolumeArgs;
use crate::cluster::init::{check_distinct, parse_member};
use crate::{output, parse};
use anser_quic::{CertifiedHost, HostPort, Kind, LEAF_DAYS};
use anyhow::{Context, Result, bail};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Arguments of `anser certs cluster`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("state").required(true).args(["dir", "from"]))]
#[command(after_help = "\
Issues certificates for the members, for `operator` and for `client`. Running it again keeps the CA
and every key, renews the certificates, and adds those of new members. It names each certificate
that it does not renew, such as that of a client whose --client is missing.

Examples:
  anser certs cluster --cluster shop --dir certs \\
    --member n1=10.0.0.1:7400 --member n2=10.0.0.2:7400 --member n3=10.0.0.3:7400
  anser certs cluster --cluster shop --dir certs --address anser.internal:7400 --issuer 10.0.0.10:7390
  anser certs cluster --cluster shop --from /mounted/shop-authority --secrets secrets.json \\
    --member shop-0=shop-0.shop:7400

The state holds the CA key and all other private keys. Back it up, and keep it off the nodes.")]
pub struct ClusterArgs {
    /// Cluster name; included in every certificate
    #[arg(long, value_name = "NAME", value_parser = name)]
    cluster: String,
    /// Name and QUIC address of a node, as NODE=HOST:PORT; repeat for each node
    #[arg(long = "member", value_name = "NODE=ADDRESS", value_parser = parse_member)]
    #[arg(required_unless_present = "issuer")]
    members: Vec<(String, HostPort)>,
    /// Also write a join token to DIR/token, unless that file exists. Nodes will reach `anser certs serve`
    /// at this HOST:PORT
    #[arg(long, value_name = "ADDRESS", requires = "addresses", conflicts_with = "from")]
    issuer: Option<HostPort>,
    /// Name of a further client; repeatable
    #[arg(long = "client", value_name = "NAME", value_parser = name)]
    clients: Vec<String>,
    /// Address for the profiles, as HOST:PORT; repeatable [default: the members' addresses]
    #[arg(long = "address", value_name = "ADDRESS", value_delimiter = ',')]
    addresses: Vec<HostPort>,
    /// Further host name, *.DOMAIN or IP address in each member's NODE.gateway.pem; repeatable
    /// [default: those that the file has]
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',')]
    #[arg(requires = "members", conflicts_with = "from")]
    hosts: Vec<CertifiedHost>,
    /// Directory of the state: the CA, and all keys, certificates and profiles
    #[arg(long, value_parser = parse::path())]
    dir: Option<PathBuf>,
    /// Instead of --dir, read the state from this directory, such as a mount of the Secret PREFIX-authority
    #[arg(long, value_name = "DIR", requires = "secrets", value_parser = parse::path())]
    from: Option<PathBuf>,
    /// Directory with certificates that are in use; fail if the state lacks their CA or a member's key
    #[arg(long, value_name = "DIR", value_parser = parse::path())]
    in_use: Vec<PathBuf>,
    /// Delete the keys of nodes that are not listed; use it only once they have left the cluster. Also give
    /// a new key to each listed node that the cluster has removed
    #[arg(long, requires = "members")]
    prune: bool,
    /// Validity period in days
    #[arg(long, default_value_t = LEAF_DAYS)]
    days: u32,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    volumes: VolumeArgs,
    #[command(flatten)]
    secrets: SecretArgs,
}

fn name(text: &str) -> Result<String, String> {
    crate::cluster::change::node(text).map(String::from)
}

/// The result of a run, as printed with `--json`.
#[derive(Debug, Default, Serialize)]
struct Report {
    ca_created: bool,
    /// The holders with a new key.
    created: Vec<String>,
    /// The holders with a new certificate for their existing key.
    renewed: Vec<String>,
    /// The certificate files that were not renewed, each with its remedy.
    skipped: BTreeMap<String, String>,
    /// The nodes that are not listed, and whose keys were kept.
    unlisted: Vec<String>,
    /// The nodes whose keys were deleted.
    pruned: Vec<String>,
    /// The listed nodes that have a new key, because the cluster has removed their previous one.
    replaced: Vec<String>,
    /// The join token that this run has created.
    token: Option<Created>,
}

impl ClusterArgs {
    pub(super) async fn run(&self) -> Result<()> {
        let report = self.update().await.context("certs cluster")?;
        if self.json {
            return Ok(output::json(&report)?);
        }
        let verb = if report.ca_created { "created" } else { "kept" };
        output::line(&format!("{verb} the CA of cluster {}", self.cluster))?;
        for (action, names) in [
            ("created keys and certificates", report.created),
            ("renewed certificates", report.renewed),
            ("kept the keys of unlisted nodes (--prune deletes them)", report.unlisted),
            ("deleted the keys of unlisted nodes", report.pruned),
            ("replaced the keys of removed nodes, which now need empty data directories", report.replaced),
        ] {
            if !names.is_empty() {
                output::line(&format!("{action}: {}", names.join(", ")))?;
            }
        }
        if let Some(token) = report.token {
            output::line(&token.line())?;
        }
        for (file, remedy) in report.skipped {
            output::line(&format!("did not renew {file}: {remedy}"))?;
        }
        Ok(())
    }

    async fn update(&self) -> Result<Report> {
        self.check_names()?;
        let _lock = self.dir.as_deref().map(lock).transpose()?;
        let state = self.dir.as_ref().or(self.from.as_ref()).context("give --dir or --from")?;
        let mut before = authority::read(state)?;
        let mut authority =
            ClusterCerts::open(&self.cluster, before.clone()).with_context(|| state.display().to_string())?;
        let nodes: Vec<&str> = self.members.iter().map(|(name, _)| name.as_str()).collect();
        let of_members = self.members.iter().map(|(_, address)| address.clone());
        let addresses = if self.addresses.is_empty() { of_members.collect() } else { self.addresses.clone() };
        // First, since the operator's previous certificate may have expired.
        let mut report = self.issue(&mut authority, &nodes)?;
        let removed = self.removed_keys(&authority, &addresses).await?;
        for directory in self.in_use.iter().chain(&self.volumes.in_use(&nodes)) {
            let mut files = authority::read(directory)?;
            // An interrupted run may have replaced a removed key in the state alone.
            files.retain(|_, text| !removed.has(text));
            authority.check_in_use(&files, &nodes).with_context(|| directory.display().to_string())?;
        }
        report.replaced = self.replace_keys(&mut authority, &removed)?;
        report.renewed.retain(|name| !report.replaced.contains(name));
        for (name, address) in &self.members {
            self.name_hosts(&mut authority, name, address).with_context(|| format!("node {name}"))?;
        }

        if let Some(directory) = &self.dir {
            // A new key beside the old certificate would fail every later run. A key alone is certified.
            for file in report.replaced.iter().map(|name| format!("{name}.pem")) {
                let path = directory.join(&file);
                if before.remove(&file).is_some() {
                    fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))?;
                }
            }
            authority.save(directory, &before)?;
            let profiles: CertFiles =
                self.users().map(|(_, name)| authority::profile(name, &addresses)).collect();
            authority::write(directory, &profiles, None)?;
            if let Some(issuer) = &self.issuer {
                report.token = token::create_first(directory, issuer)?;
            }
        }
        self.volumes.write(&authority, &self.members, &addresses)?;
        self.secrets.write(&self.cluster, SecretFiles::of(&authority, &self.clients, &addresses))?;
        Ok(report)
    }

    /// The holders that get a profile.
    fn users(&self) -> impl Iterator<Item = (Kind, &str)> {
        let clients = self.clients.iter().map(|name| (Kind::Client, name.as_str()));
        [(Kind::Operator, OPERATOR), (Kind::Client, CLIENT)].into_iter().chain(clients)
    }

    fn check_names(&self) -> Result<()> {
        check_distinct(&self.members)?;
        let mut taken = BTreeSet::from(["ca", OPERATOR, CLIENT]);
        let mut names = self.members.iter().map(|(name, _)| name).chain(&self.clients);
        if let Some(name) = names.find(|name| !taken.insert(name)) {
            bail!("the name {name} is reserved or given twice; give each node and client its own name");
        }
        Ok(())
    }

    /// Updates the state in memory.
    fn issue(&self, authority: &mut ClusterCerts, nodes: &[&str]) -> Result<Report> {
        let mut report = Report { ca_created: authority.is_new, ..Report::default() };
        let mut unlisted = authority.nodes();
        unlisted.retain(|node| !nodes.contains(&node.as_str()));
        if self.prune {
            unlisted.iter().for_each(|node| authority.forget(node));
            report.pruned = std::mem::take(&mut unlisted);
        }
        // An unlisted node may still be decommissioning.
        let nodes = nodes.iter().copied().chain(unlisted.iter().map(String::as_str));
        for (kind, name) in self.users().chain(nodes.map(|name| (Kind::Node, name))) {
            let is_new = authority.issue(kind, name, self.days).with_context(|| format!("{kind} {name}"))?;
            let names = if is_new { &mut report.created } else { &mut report.renewed };
            names.push(name.to_owned());
        }
        report.skipped = authority.skipped();
        for path in unlisted.iter().filter_map(|node| self.volumes.certificate(node)) {
            let remedy = "its node is not listed; pass --member for it, unless it is leaving the cluster";
            report.skipped.insert(path.display().to_string(), remedy.to_owned());
        }
        Ok(Report { unlisted, ..report })
    }

    /// Makes a member's certificates name its address and the further hosts.
    fn name_hosts(&self, authority: &mut ClusterCerts, name: &str, address: &HostPort) -> Result<()> {
        let own = CertifiedHost::of(address);
        // First, while the node's certificate still identifies its former address.
        let mut hosts =
            if self.hosts.is_empty() { authority.gateway_hosts(name) } else { self.hosts.clone() };
        authority.name_address(name, own.as_ref().and_then(CertifiedHost::address))?;
        // The Helm chart has a setting for its gateways' certificate, and a Secret has a size limit.
        hosts.extend(own.filter(|host| host.address().is_none() && self.from.is_none()));
        authority.issue_gateway(name, &hosts)
    }

    /// With `--prune`, the keys that the cluster has removed. The command also works while the cluster is
    /// down, since new certificates may be what repairs it.
    async fn removed_keys(&self, authority: &ClusterCerts, addresses: &[HostPort]) -> Result<RemovedKeys> {
        if !self.prune || authority.is_new {
            return Ok(RemovedKeys::default());
        }
        let answer = RemovedKeys::ask(&authority.credentials(OPERATOR, OPERATOR), addresses).await?;
        if answer.is_none() {
            output::note("no member answered, so every listed node keeps its key, even if it was removed");
        }
        Ok(answer.unwrap_or_default())
    }

    /// Gives a new key to each listed node whose key was removed. Returns their names.
    fn replace_keys(&self, authority: &mut ClusterCerts, removed: &RemovedKeys) -> Result<Vec<String>> {
        let mut replaced = Vec::new();
        for (name, _) in &self.members {
            if authority.credentials(name, name).values().any(|text| removed.has(text)) {
                authority.replace_key(name, self.days).with_context(|| format!("node {name}"))?;
                replaced.push(name.clone());
            }
        }
        Ok(replaced)
    }
}

/// Creates the state directory, and keeps other runs out of it until the result is dropped.
fn lock(directory: &Path) -> Result<File> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    let lock = created.and_then(|()| File::open(directory));
    let lock = lock.with_context(|| format!("cannot open {}", directory.display()))?;
    // Some network file systems cannot lock a directory, which is no reason to fail.
    if let Err(TryLockError::WouldBlock) = lock.try_lock() {
        bail!("another run is using {}; try again when it has finished", directory.display());
    }
    Ok(lock)
}
