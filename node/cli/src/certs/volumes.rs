//! Copies credentials into the volumes of containers, where the image expects them.
//!
//! Invariant: a node's volume receives no private key but its own and the client's.

use super::authority::{self, CLIENT, CertFiles, ClusterCerts, OPERATOR};
use crate::parse;
use anser_quic::HostPort;
use anyhow::{Context, Result};
use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};

/// The directory for credentials within a node's volume.
const TLS: &str = "tls";

/// The options of `anser certs cluster` for volumes.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Volumes")]
pub(super) struct VolumeArgs {
    /// Write each member's node.pem, node.key and ca.pem, and a local client profile, to DIR/NODE/tls
    #[arg(long, value_name = "DIR", conflicts_with = "from", value_parser = parse::path())]
    node_volumes: Option<PathBuf>,
    /// Write the operator's certificate, key and profile to this directory
    #[arg(long, value_name = "DIR", conflicts_with = "from", value_parser = parse::path())]
    operator_volume: Option<PathBuf>,
    /// Give the volumes and their credentials to this user and group
    #[arg(long, value_name = "UID:GID", conflicts_with = "from", value_parser = owner)]
    owner: Option<(u32, u32)>,
}

fn owner(text: &str) -> Result<(u32, u32), &'static str> {
    let ids = text.split_once(':').and_then(|(user, group)| user.parse().ok().zip(group.parse().ok()));
    ids.ok_or("expected numeric IDs, such as 7400:7400")
}

impl VolumeArgs {
    /// The directories that [`Self::write`] would overwrite.
    pub fn in_use(&self, nodes: &[&str]) -> Vec<PathBuf> {
        let volumes = self.node_volumes.iter().flat_map(|all| nodes.iter().map(|node| all.join(node)));
        let directories = volumes.map(|volume| volume.join(TLS)).chain(self.operator_volume.clone());
        directories.filter(|directory| directory.exists()).collect()
    }

    /// The certificate in a node's volume, if there is one.
    pub fn certificate(&self, node: &str) -> Option<PathBuf> {
        Some(self.node_volumes.as_ref()?.join(node).join(TLS).join("node.pem")).filter(|path| path.exists())
    }

    /// Writes the volumes. `addresses` are those of the operator's profile.
    pub fn write(
        &self,
        authority: &ClusterCerts,
        members: &[(String, HostPort)],
        addresses: &[HostPort],
    ) -> Result<()> {
        if let Some(volume) = &self.operator_volume {
            self.fill(volume, &authority.with_profile(OPERATOR, OPERATOR, addresses))?;
        }
        let Some(volumes) = &self.node_volumes else { return Ok(()) };
        for (name, address) in members {
            let address = address.to_string();
            let local = format!("127.0.0.1:{}", address.rsplit(':').next().unwrap_or_default()).parse()?;
            let mut files = authority.with_profile(CLIENT, CLIENT, &[local]);
            files.extend(authority.credentials(name, "node"));
            // The node creates its data directory in the volume, so it must own that too.
            self.fill(&volumes.join(name), &CertFiles::new())?;
            self.fill(&volumes.join(name).join(TLS), &files)?;
        }
        Ok(())
    }

    fn fill(&self, directory: &Path, files: &CertFiles) -> Result<()> {
        fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
        if let Some((user, group)) = self.owner {
            chown(directory, Some(user), Some(group)).with_context(|| {
                format!("cannot change the owner of {}; run as root", directory.display())
            })?;
        }
        authority::write(directory, files, self.owner)
    }
}
