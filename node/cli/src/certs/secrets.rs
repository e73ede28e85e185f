//! Writes credentials as a manifest of Kubernetes Secrets.
//!
//! Invariant: the Secret with the whole state comes first, so that an interrupted `kubectl apply` never
//! distributes a key that the next run lacks. Deliberately absent: storing them, which `kubectl` does.

use super::authority::{CLIENT, CertFiles, ClusterCerts, OPERATOR};
use crate::files::replace_secret;
use crate::parse;
use anser_quic::HostPort;
use anyhow::Result;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The label that distinguishes the kinds of Secret.
const COMPONENT: &str = "app.kubernetes.io/component";

/// The options of `anser certs cluster` and `import` for Kubernetes.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Kubernetes")]
pub(super) struct SecretArgs {
    /// Write the Secrets PREFIX-authority, -operator, -client, -node-keys and -node-certs to this manifest
    #[arg(long, value_name = "FILE", value_parser = parse::path())]
    secrets: Option<PathBuf>,
    /// Prefix of the Secrets' names [default: the cluster's name]
    #[arg(long, value_name = "PREFIX", requires = "secrets")]
    secret_prefix: Option<String>,
    /// Label for every Secret; repeatable
    #[arg(long = "label", value_name = "KEY=VALUE", requires = "secrets", value_parser = label)]
    labels: Vec<(String, String)>,
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// The files of the Secrets.
pub(super) struct SecretFiles {
    /// The whole state; `None` with an external issuer.
    pub authority: Option<CertFiles>,
    pub operator: CertFiles,
    /// The default client's files.
    pub client: CertFiles,
    /// The files of each other client, by its name.
    pub clients: BTreeMap<String, CertFiles>,
    /// The CA's certificate, and the key and certificate of each node.
    pub nodes: CertFiles,
}

impl SecretFiles {
    /// `clients` are the clients other than the default one.
    pub fn of(authority: &ClusterCerts, clients: &[String], addresses: &[HostPort]) -> SecretFiles {
        let client = |name: &str| authority.with_profile(name, CLIENT, addresses);
        SecretFiles {
            authority: Some(authority.files()),
            operator: authority.with_profile(OPERATOR, OPERATOR, addresses),
            client: client(CLIENT),
            clients: clients.iter().map(|name| (name.clone(), client(name))).collect(),
            nodes: authority.nodes().iter().flat_map(|node| authority.credentials(node, node)).collect(),
        }
    }
}

impl SecretArgs {
    /// Writes the manifest, if one was requested.
    pub fn write(&self, cluster: &str, contents: SecretFiles) -> Result<()> {
        let Some(path) = &self.secrets else { return Ok(()) };
        let (keys, certificates): (CertFiles, CertFiles) =
            contents.nodes.into_iter().partition(|(file, _)| file.ends_with(".key"));
        let prefix = self.secret_prefix.as_deref().unwrap_or(cluster);
        let secret = |component, files| self.secret(&format!("{prefix}-{component}"), component, files);
        let mut items = Vec::from_iter(contents.authority.map(|files| secret("authority", files)));
        items.extend([
            secret(OPERATOR, contents.operator),
            secret(CLIENT, contents.client),
            secret("node-keys", keys),
            secret("node-certs", certificates),
        ]);
        for (name, files) in contents.clients {
            items.push(self.secret(&format!("{prefix}-{CLIENT}-{name}"), CLIENT, files));
        }
        let manifest = json!({ "apiVersion": "v1", "kind": "List", "items": items });
        replace_secret(path, format!("{manifest:#}\n").as_bytes())
    }

    fn secret(&self, name: &str, component: &str, files: CertFiles) -> Value {
        let labels = self.labels.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let labels: Value = labels.chain([(COMPONENT, component)]).collect();
        // Not `stringData`, since applying that never deletes an entry.
        let data: Value =
            files.into_iter().map(|(file, text)| (file, BASE64_STANDARD.encode(text))).collect();
        // Argo CD may take a labelled Secret for a part of its application that is missing from Git.
        let annotations = json!({
            "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
            "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
        });
        let metadata = json!({ "name": name, "labels": labels, "annotations": annotations });
        json!({ "apiVersion": "v1", "kind": "Secret", "type": "Opaque", "metadata": metadata, "data": data })
    }
}
