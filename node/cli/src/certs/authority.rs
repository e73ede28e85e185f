//! The state of `anser certs cluster`: the CA, and the key and certificate of every holder, as the files
//! `ca.pem`, `ca.key`, `NAME.pem` and `NAME.key`. A node with host names also has `NAME.gateway.pem`.
//!
//! Invariant: a usable key is never replaced, and a CA is created only where no certificate exists. A key is
//! saved before its certificate and deleted before it, so a run can be interrupted at any point.

use crate::files::replace_private;
use anser_issuer::GATEWAY_EXTENSION;
use anser_quic::{
    CertificateError, CertifiedHost, HostPort, Kind, PemPair, certify, certify_addresses, certify_gateway,
    cluster_of_ca, create_ca, hosts_of, identity_of, is_name, issue, pem, renew, share_a_certificate,
};
use anyhow::{Context, Result, bail, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::path::Path;

/// The name of the operator's certificate.
pub(super) const OPERATOR: &str = "operator";
/// The name of the default client's certificate.
pub(super) const CLIENT: &str = "client";
/// The extensions of a holder's files.
const EXTENSIONS: [&str; 3] = ["key", "pem", GATEWAY_EXTENSION];

/// The contents of files, by file name.
pub(super) type CertFiles = BTreeMap<String, String>;

/// Reads the certificates and keys in a directory. Follows symbolic links, as in a mounted Secret.
pub(super) fn read(directory: &Path) -> Result<CertFiles> {
    let unreadable = |path: &Path| format!("cannot read {}", path.display());
    let mut files = CertFiles::new();
    for entry in fs::read_dir(directory).with_context(|| unreadable(directory))? {
        let path = entry.with_context(|| unreadable(directory))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name
            .split_once('.')
            .is_some_and(|(stem, extension)| is_name(stem) && EXTENSIONS.contains(&extension))
        {
            files.insert(name.into_owned(), pem::read(&path).with_context(|| unreadable(&path))?);
        }
    }
    Ok(files)
}

/// Writes files, of which the new ones are private. The order of names puts a key before its certificate.
pub(super) fn write(directory: &Path, files: &CertFiles, owner: Option<(u32, u32)>) -> Result<()> {
    files.iter().try_for_each(|(name, text)| replace_private(&directory.join(name), text.as_bytes(), owner))
}

/// The CA and the leaf certificates of one cluster.
pub(super) struct ClusterCerts {
    cluster: String,
    ca: PemPair,
    /// Whether this run has created the CA.
    pub is_new: bool,
    /// The leaves' files.
    leaves: CertFiles,
    /// The holders that have got a certificate in this run.
    issued: BTreeSet<String>,
}

impl ClusterCerts {
    /// Takes over the files of earlier runs, or creates a CA if there were none.
    pub fn open(cluster: &str, mut files: CertFiles) -> Result<ClusterCerts> {
        let (ca, is_new) = match (files.remove("ca.pem"), files.remove("ca.key")) {
            (Some(certificate), Some(key)) => (PemPair { certificate, key }, false),
            (Some(_), None) => bail!("ca.key is missing; restore it"),
            // A CA key alone is from an interrupted first run, and has signed nothing.
            (None, _) if files.is_empty() => (create_ca(cluster)?, true),
            (None, _) => bail!("ca.pem is missing, but other certificates or keys exist; restore it"),
        };
        let actual = cluster_of_ca(&ca.certificate)?;
        ensure!(actual == cluster, "the CA belongs to cluster {actual}, not {cluster}; check --cluster");
        Ok(ClusterCerts { cluster: actual, ca, is_new, leaves: files, issued: BTreeSet::new() })
    }

    /// Checks that the files of a running cluster came from this state, so that replacing them changes
    /// neither the CA nor the identity of one of the `nodes`.
    pub fn check_in_use(&self, files: &CertFiles, nodes: &[&str]) -> Result<()> {
        ensure!(
            files.get("ca.pem").is_none_or(|ca| share_a_certificate(ca, &self.ca.certificate)),
            "its certificates are from a CA that the state (--dir or --from) lacks; restore the state, or \
             delete the old cluster's certificates and data"
        );
        let holders = files.values().filter_map(|text| identity_of(text).ok());
        for used in holders.filter(|used| used.kind == Kind::Node && nodes.contains(&used.name.as_str())) {
            let key = self.leaves.get(&format!("{}.key", used.name));
            let certificate = key.and_then(|key| certify(&self.ca, Kind::Node, &used.name, key, 1).ok());
            ensure!(
                certificate.is_some_and(|certificate| identity_of(&certificate).as_ref() == Ok(&used)),
                "node {} has a key that the state (--dir or --from) lacks; restore the state or, if the node \
                 was removed from the cluster, delete its old certificate and data",
                used.name
            );
        }
        Ok(())
    }

    /// Issues a fresh certificate for a holder, with its existing key if it has one. Returns whether the key
    /// is new.
    pub fn issue(&mut self, kind: Kind, name: &str, days: u32) -> Result<bool> {
        let certificate_file = format!("{name}.pem");
        let key_file = format!("{name}.key");
        let ca = &self.ca;
        let old_key = self.leaves.get(&key_file).cloned();
        let with_new_key = || issue(&ca.certificate, &ca.key, &self.cluster, kind, name, days);
        let pair = match (self.leaves.get(&certificate_file).cloned(), old_key.clone()) {
            (Some(certificate), Some(key)) => {
                let old = PemPair { certificate, key };
                let certificate = renew(&ca.certificate, &ca.key, &old, days)?;
                let holder = identity_of(&certificate).map_err(anyhow::Error::msg)?;
                ensure!(
                    holder.kind == kind && holder.name == name,
                    "{certificate_file} is the certificate of {} {}; choose another name",
                    holder.kind,
                    holder.name
                );
                PemPair { certificate, ..old }
            }
            (Some(_), None) => bail!(
                "{key_file} is missing; restore it, or delete {certificate_file} to create a new identity"
            ),
            (None, Some(key)) => match certify(ca, kind, name, &key, days) {
                Ok(certificate) => PemPair { certificate, key },
                // `anser certs node` was interrupted before it had written the key.
                Err(CertificateError::Unusable { .. }) if key.is_empty() => with_new_key()?,
                Err(error) => return Err(error.into()),
            },
            (None, None) => with_new_key()?,
        };
        let is_new = old_key.as_ref() != Some(&pair.key);
        self.leaves.extend([(certificate_file, pair.certificate), (key_file, pair.key)]);
        self.issued.insert(name.to_owned());
        if kind == Kind::Node {
            self.issue_gateway(name, &[])?;
        }
        Ok(is_new)
    }

    /// Puts a node's IP address, if it has one, into the certificate that this run has issued.
    pub fn name_address(&mut self, name: &str, address: Option<IpAddr>) -> Result<()> {
        let certificate = certify_addresses(&self.ca, self.certificate(name)?, address.as_slice())?;
        self.leaves.insert(format!("{name}.pem"), certificate);
        Ok(())
    }

    /// Gives a node a new key. The certificate of its gateways keeps its hosts.
    pub fn replace_key(&mut self, name: &str, days: u32) -> Result<()> {
        let hosts = self.gateway_hosts(name);
        self.forget(name);
        self.issue(Kind::Node, name, days)?;
        self.issue_gateway(name, &hosts)
    }

    /// The hosts in the certificate of a node's gateways, if it has one. The node's own IP addresses are left
    /// out, since each new certificate takes the current ones from the node's.
    pub fn gateway_hosts(&self, name: &str) -> Vec<CertifiedHost> {
        let hosts_in = |extension: &str| {
            self.leaves.get(&format!("{name}.{extension}")).map(|text| hosts_of(text)).unwrap_or_default()
        };
        let own = hosts_in("pem");
        let mut hosts = hosts_in(GATEWAY_EXTENSION);
        hosts.retain(|host| host.address().is_none() || !own.contains(host));
        hosts
    }

    /// Issues the certificate of a node's gateways for these hosts. Without any, renews an existing one.
    pub fn issue_gateway(&mut self, name: &str, hosts: &[CertifiedHost]) -> Result<()> {
        let hosts = if hosts.is_empty() { self.gateway_hosts(name) } else { hosts.to_vec() };
        if !hosts.is_empty() {
            let certificate = certify_gateway(&self.ca, self.certificate(name)?, &hosts)?;
            self.leaves.insert(format!("{name}.{GATEWAY_EXTENSION}"), certificate);
        }
        Ok(())
    }

    fn certificate(&self, name: &str) -> Result<&str> {
        let certificate = self.leaves.get(&format!("{name}.pem"));
        certificate.map(String::as_str).with_context(|| format!("{name}.pem is missing"))
    }

    /// The certificates that this run has not renewed, by file name, each with its remedy.
    pub fn skipped(&self) -> BTreeMap<String, String> {
        let certificates =
            self.leaves.iter().filter_map(|(file, text)| Some((file.strip_suffix(".pem")?, text)));
        // The certificate of a gateway is renewed with that of its node.
        let skipped = certificates.filter(|(name, _)| is_name(name) && !self.issued.contains(*name));
        skipped.map(|(name, text)| (format!("{name}.pem"), self.remedy(name, text))).collect()
    }

    fn remedy(&self, name: &str, certificate: &str) -> String {
        let Some(holder) = identity_of(certificate).ok().filter(|holder| holder.cluster == self.cluster)
        else {
            return format!("it is no node, client or operator certificate of cluster {}", self.cluster);
        };
        if holder.kind == Kind::Client && holder.name == name {
            return format!("pass --client {name} to renew it, or delete it and its key if it is unused");
        }
        format!("renew it with `anser certs renew {name}`, or delete it and its key if it is unused")
    }

    /// The names of the nodes that have a certificate.
    pub fn nodes(&self) -> Vec<String> {
        let holders = self.leaves.iter().filter_map(|(file, text)| {
            identity_of(text).ok().filter(|holder| file.strip_suffix(".pem") == Some(&holder.name))
        });
        let nodes = holders.filter(|holder| holder.kind == Kind::Node && holder.cluster == self.cluster);
        nodes.map(|holder| holder.name).collect()
    }

    /// Drops a holder's key and certificates.
    pub fn forget(&mut self, name: &str) {
        for extension in EXTENSIONS {
            self.leaves.remove(&format!("{name}.{extension}"));
        }
    }

    /// The whole state.
    pub fn files(&self) -> CertFiles {
        self.leaves.clone().into_iter().chain(self.ca_files()).collect()
    }

    fn ca_files(&self) -> CertFiles {
        [("ca.key".to_owned(), self.ca.key.clone()), self.ca_certificate()].into()
    }

    /// The file `ca.pem`.
    pub fn ca_certificate(&self) -> (String, String) {
        ("ca.pem".to_owned(), self.ca.certificate.clone())
    }

    /// A holder's certificates and key under the file name `stem`, and `ca.pem`.
    pub fn credentials(&self, name: &str, stem: &str) -> CertFiles {
        let file = |extension| {
            let text = self.leaves.get(&format!("{name}.{extension}"))?;
            Some((format!("{stem}.{extension}"), text.clone()))
        };
        EXTENSIONS.into_iter().filter_map(file).chain([self.ca_certificate()]).collect()
    }

    /// Like [`Self::credentials`], with a profile for these addresses.
    pub fn with_profile(&self, name: &str, stem: &str, addresses: &[HostPort]) -> CertFiles {
        let mut files = self.credentials(name, stem);
        files.extend([profile(stem, addresses)]);
        files
    }

    /// Saves the state in the directory from which `before` was read.
    pub fn save(&self, directory: &Path, before: &CertFiles) -> Result<()> {
        for mut files in [self.ca_files(), self.leaves.clone()] {
            files.retain(|name, text| before.get(name) != Some(text));
            write(directory, &files, None)?;
        }
        let after = self.files();
        for path in before.keys().filter(|name| !after.contains_key(*name)).map(|name| directory.join(name)) {
            fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))?;
        }
        Ok(())
    }
}

/// The file `STEM.toml`: a profile for the files `STEM.pem` and `STEM.key`.
pub(super) fn profile(stem: &str, addresses: &[HostPort]) -> (String, String) {
    let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    let tls = format!("ca = \"ca.pem\"\ncert = \"{stem}.pem\"\nkey = \"{stem}.key\"\n");
    (format!("{stem}.toml"), format!("[cluster]\naddresses = {addresses:?}\n\n[tls]\n{tls}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The files after a run for the node n1.
    fn run(files: CertFiles) -> Result<CertFiles> {
        let mut authority = ClusterCerts::open("shop", files)?;
        authority.issue(Kind::Node, "n1", 1)?;
        Ok(authority.files())
    }

    fn without(files: &CertFiles, names: &[&str]) -> CertFiles {
        files.clone().into_iter().filter(|(name, _)| !names.contains(&name.as_str())).collect()
    }

    #[test]
    fn run_that_was_interrupted_after_any_file_is_completed() {
        let first = run(CertFiles::new()).unwrap();
        let order = ["ca.key", "ca.pem", "n1.key", "n1.pem"];
        for written in 1..=order.len() {
            let second = run(without(&first, &order[written..])).unwrap();
            assert_eq!(second.keys().collect::<Vec<_>>(), order);
            assert_eq!(second["ca.key"] == first["ca.key"], written >= 2);
            assert_eq!(second["n1.key"] == first["n1.key"], written >= 3);
        }
        let mut empty_key = without(&first, &["n1.pem"]);
        empty_key.insert("n1.key".to_owned(), String::new());
        assert!(run(empty_key).unwrap()["n1.key"].contains("PRIVATE KEY"));
    }

    #[test]
    fn replaced_key_keeps_the_hosts_of_its_gateways() {
        let mut authority = ClusterCerts::open("shop", run(CertFiles::new()).unwrap()).unwrap();
        authority.name_address("n1", Some([127, 0, 0, 1].into())).unwrap();
        authority.issue_gateway("n1", &["db.example.com".parse().unwrap()]).unwrap();
        let before = authority.files();
        authority.replace_key("n1", 1).unwrap();
        let after = authority.files();
        assert_ne!(after["n1.key"], before["n1.key"]);
        let hosts: Vec<String> = hosts_of(&after["n1.gateway.pem"]).iter().map(ToString::to_string).collect();
        assert_eq!(hosts, ["n1.shop", "db.example.com"]);
    }

    #[test]
    fn lost_or_mixed_files_are_never_replaced() {
        let files = run(CertFiles::new()).unwrap();
        let other = run(CertFiles::new()).unwrap();
        let mixed = |name: &str| files.clone().into_iter().chain([(name.to_owned(), other[name].clone())]);
        for (files, expected) in [
            (without(&files, &["ca.key"]), "ca.key is missing"),
            (without(&files, &["ca.pem"]), "ca.pem is missing"),
            (without(&files, &["ca.pem", "ca.key"]), "ca.pem is missing"),
            (without(&files, &["n1.key"]), "n1.key is missing"),
            (mixed("ca.key").collect(), "does not match"),
            (mixed("n1.key").collect(), "does not match"),
        ] {
            let error = run(files).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert!(
            ClusterCerts::open("test", files.clone()).err().unwrap().to_string().contains("cluster shop")
        );
        let error = ClusterCerts::open("shop", files).unwrap().issue(Kind::Operator, "n1", 1).unwrap_err();
        assert!(error.to_string().contains("certificate of node n1"), "{error}");
    }

    #[test]
    fn every_certificate_that_is_not_renewed_is_named() {
        let mut first = ClusterCerts::open("shop", CertFiles::new()).unwrap();
        for (kind, name) in [(Kind::Node, "n1"), (Kind::Client, "billing"), (Kind::Operator, "alice")] {
            first.issue(kind, name, 1).unwrap();
        }
        assert!(first.skipped().is_empty());
        let mut files = first.files();
        files.insert("redis.pem".to_owned(), create_ca("other").unwrap().certificate);
        let mut second = ClusterCerts::open("shop", files).unwrap();
        second.issue(Kind::Node, "n1", 1).unwrap();
        let skipped = second.skipped();
        assert_eq!(skipped.keys().collect::<Vec<_>>(), ["alice.pem", "billing.pem", "redis.pem"]);
        assert!(skipped["alice.pem"].contains("`anser certs renew alice`"));
        assert!(skipped["billing.pem"].contains("--client billing"));
        assert!(skipped["redis.pem"].contains("of cluster shop"));
    }

    #[test]
    fn files_in_use_must_come_from_the_state() {
        let files = run(CertFiles::new()).unwrap();
        let in_use = without(&files, &["ca.key", "n1.key"]);
        let check = |state, nodes| ClusterCerts::open("shop", state).unwrap().check_in_use(&in_use, nodes);
        assert!(check(files.clone(), &["n1", "n2"]).is_ok());
        assert!(check(CertFiles::new(), &[]).unwrap_err().to_string().contains("from a CA"));
        let pruned = without(&files, &["n1.key", "n1.pem"]);
        assert!(check(pruned.clone(), &["n2"]).is_ok());
        for state in [pruned.clone(), run(pruned).unwrap()] {
            assert!(check(state, &["n1"]).unwrap_err().to_string().contains("node n1 has a key"));
        }
    }
}
