//! The folder of a development cluster: who runs where, certificates, configuration files.
//!
//! Keeps: nothing that a run made before is made anew, and no folder is emptied that `dev` did not make.

use super::marker::{Marker, Place, Shape};
use super::removal::remove_gently;
use anser_quic::{Kind, PemPair, create_ca, issue};
use anyhow::{Context, Result, bail};
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The name of a development cluster, as its certificates have it.
pub const CLUSTER_NAME: &str = "dev";
/// How long development certificates are good for, in days.
const CERTIFICATE_DAYS: u32 = 3650;

/// One node of the cluster.
#[derive(Clone, Debug)]
pub struct NodePlan {
    /// Its name.
    pub name: String,
    /// Its data centre.
    pub dc: String,
    /// Its zone.
    pub zone: String,
    /// Its folder.
    pub directory: PathBuf,
    /// UDP address of QUIC.
    pub quic: SocketAddr,
    /// UDP address of bulk QUIC.
    pub bulk: SocketAddr,
    /// TCP address of HTTP.
    pub http: SocketAddr,
    /// Whether it is the only one.
    pub alone: bool,
}

/// The whole folder.
#[derive(Clone, Debug)]
pub struct Layout {
    /// Where it is.
    pub dir: PathBuf,
    /// Its nodes, in the order of their names.
    pub nodes: Vec<NodePlan>,
    pub(super) marker: Marker,
}

impl Layout {
    /// The layout of a cluster in `dir`: a new one of the wanted shape (three nodes unless said), or the one that is there.
    /// Nothing of it is made or removed yet.
    pub fn plan(dir: &Path, dcs: Option<u16>, nodes: Option<u16>, base: u16, fresh: bool) -> Result<Layout> {
        fs::create_dir_all(dir).with_context(|| format!("cannot make the folder {}", dir.display()))?;
        let dir = dir.canonicalize()?;
        let new = Marker::new(Shape { dcs: dcs.unwrap_or(1), nodes: nodes.unwrap_or(3) });
        let there =
            if fresh && Marker::path(&dir).exists() { Some(new.clone()) } else { Marker::read(&dir)? };
        let marker = match there {
            Some(there) => {
                let Shape { dcs: dcs_there, nodes: nodes_there } = there.shape;
                if (dcs.unwrap_or(dcs_there), nodes.unwrap_or(nodes_there)) != (dcs_there, nodes_there) {
                    bail!(
                        "{} holds a cluster of {dcs_there} x {nodes_there} nodes; start it as it is, and run this beside it to change \
                         that; or begin anew with --fresh (its data is then gone)",
                        dir.display(),
                    );
                }
                there
            }
            None if fs::read_dir(&dir)?.any(|entry| entry.is_ok_and(|entry| entry.file_name() != "lock")) => {
                bail!(
                    "{} is not empty, and no development cluster; name another folder with --dir",
                    dir.display()
                );
            }
            None => new,
        };
        Ok(Layout::of(dir, marker.started(base)?))
    }

    /// That of a marker.
    pub(super) fn of(dir: PathBuf, marker: Marker) -> Layout {
        let alone = marker.places.len() == 1;
        let nodes = marker.places.iter().map(|place| NodePlan::of(&dir, place, alone)).collect();
        Layout { dir, nodes, marker }
    }

    /// Makes what isn't there yet; with `fresh`, all of it.
    pub fn make(&self, fresh: bool) -> Result<()> {
        if fresh && Marker::path(&self.dir).exists() {
            empty(&self.dir)?;
        }
        // First, so that a start that ends here can be made again.
        self.marker.write(&self.dir)?;
        self.write_files()
    }

    /// Writes what the nodes and their users need, but for what is there.
    pub(super) fn write_files(&self) -> Result<()> {
        self.write_certificates()?;
        self.write_configs()
    }

    /// Removes what a node leaves that is no member any more.
    pub(super) fn remove_files(&self, name: &str) -> Result<()> {
        let directory = self.dir.join(name);
        remove_gently(&directory).with_context(|| format!("cannot remove {}", directory.display()))?;
        for ending in ["pem", "key"] {
            // Without its folder they are in nobody's way.
            let _ = fs::remove_file(self.dir.join("certs").join(format!("{name}.{ending}")));
        }
        Ok(())
    }

    /// The client's profile.
    pub fn client_profile(&self) -> PathBuf {
        self.dir.join("client.toml")
    }

    /// The operator's profile: the client's, with a certificate that may found the cluster.
    pub fn operator_profile(&self) -> PathBuf {
        self.dir.join("operator.toml")
    }

    fn write_certificates(&self) -> Result<()> {
        let certs = self.dir.join("certs");
        fs::create_dir_all(&certs)?;
        let (ca_cert, ca_key) = (certs.join("ca.pem"), certs.join("ca.key"));
        if !ca_key.exists() {
            write_pair(&create_ca(CLUSTER_NAME)?, &ca_cert, &ca_key)?;
        }
        let (authority, authority_key) = (fs::read_to_string(&ca_cert)?, fs::read_to_string(&ca_key)?);
        let nodes = self.nodes.iter().map(|node| (Kind::Node, node.name.as_str()));
        for (kind, name) in nodes.chain([(Kind::Client, "client"), (Kind::Operator, "operator")]) {
            let (cert, key) = (certs.join(format!("{name}.pem")), certs.join(format!("{name}.key")));
            if !cert.exists() {
                let pair = issue(&authority, &authority_key, CLUSTER_NAME, kind, name, CERTIFICATE_DAYS)?;
                write_pair(&pair, &cert, &key)?;
            }
        }
        Ok(())
    }

    /// Written at every start, so that another `--port` reaches them.
    fn write_configs(&self) -> Result<()> {
        let addresses: Vec<String> = self.nodes.iter().map(|node| node.quic.to_string()).collect();
        for node in &self.nodes {
            fs::create_dir_all(&node.directory)?;
            let mut text = String::new();
            writeln!(
                text,
                "[node]\nname = \"{}\"\ndc = \"{}\"\nzone = \"{}\"",
                node.name, node.dc, node.zone
            )?;
            writeln!(text, "data_dir = \"data\"\n")?;
            writeln!(
                text,
                "[listen]\nquic = \"{}\"\nbulk = \"{}\"\nhttp = \"{}\"\n",
                node.quic, node.bulk, node.http
            )?;
            writeln!(text, "[cluster]\nseeds = {addresses:?}\n")?;
            let name = &node.name;
            writeln!(
                text,
                "[tls]\nca = \"../certs/ca.pem\"\ncert = \"../certs/{name}.pem\"\nkey = \"../certs/{name}.key\""
            )?;
            replace(&node.directory.join("node.toml"), text.as_bytes())?;
        }
        for (path, name) in [(self.client_profile(), "client"), (self.operator_profile(), "operator")] {
            let text = format!(
                "[cluster]\naddresses = {addresses:?}\n\n[tls]\nca = \"certs/ca.pem\"\ncert = \"certs/{name}.pem\"\nkey = \"certs/{name}.key\"\n"
            );
            replace(&path, text.as_bytes())?;
        }
        Ok(())
    }
}

impl NodePlan {
    /// A node listens on its place's port (QUIC) and the one after it (bulk, and HTTP on TCP).
    fn of(dir: &Path, place: &Place, alone: bool) -> NodePlan {
        let at = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        NodePlan {
            directory: dir.join(&place.name),
            name: place.name.clone(),
            dc: format!("dc{}", place.dc),
            zone: format!("z{}", place.zone),
            quic: at(place.port),
            bulk: at(place.port + 1),
            http: at(place.port + 1),
            alone,
        }
    }
}

/// Removes what earlier runs left in a development cluster's folder.
fn empty(dir: &Path) -> Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.file_name().is_some_and(|name| name == "lock") {
            continue;
        }
        let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.with_context(|| format!("cannot remove {}", path.display()))?;
    }
    Ok(())
}

/// Writes a certificate, and its key for the owner's eyes only.
pub fn write_pair(pair: &PemPair, cert: &Path, key: &Path) -> Result<()> {
    use std::os::unix::fs::OpenOptionsExt;
    let mut options = fs::OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(key);
    let mut file = file.with_context(|| match key.exists() {
        true => format!(
            "{} is there, and a key is never overwritten; `anser certs renew` makes a new certificate for it",
            key.display()
        ),
        false => format!("cannot make {}", key.display()),
    })?;
    let written = file.write_all(pair.key.as_bytes()).and_then(|()| file.sync_all());
    let written = written.with_context(|| format!("cannot write {}", key.display()));
    let made = written.and_then(|()| replace(cert, pair.certificate.as_bytes()));
    if made.is_err() {
        // A key without its certificate is of no use, and would be in the way of the next try.
        let _ = fs::remove_file(key);
    }
    made
}

/// Replaces a file at once: a reader sees the old content or the new, also after a power cut.
pub fn replace(path: &Path, content: &[u8]) -> Result<()> {
    let beside = path.with_extension("new");
    File::create(&beside)
        .and_then(|mut file| file.write_all(content).and_then(|()| file.sync_all()))
        .with_context(|| format!("cannot write {}", beside.display()))?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::rename(&beside, path)
        .and_then(|()| File::open(dir)?.sync_all())
        .with_context(|| format!("cannot replace {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_of_something_else_is_left_alone() {
        let dir = std::env::temp_dir().join(format!("anser-layout-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("thesis.txt"), "years of work").unwrap();
        let error = Layout::plan(&dir, None, None, 7400, true).unwrap_err();
        assert!(error.to_string().contains("not empty"), "{error}");
        assert!(dir.join("thesis.txt").exists());
        fs::remove_dir_all(&dir).unwrap();
    }
}
