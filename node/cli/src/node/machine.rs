//! The options of `anser node` that are the same on every machine, and the configuration file that they stand
//! for.
//!
//! Invariant: only a file that this command has written is ever replaced.

use crate::{files, parse};
use anser_issuer::{Enrolment, GATEWAY_EXTENSION};
use anser_model::ring::{DcName, ZoneName};
use anser_node::config::NodeConfig;
use anser_quic::HostPort;
use anyhow::{Context, Result, bail, ensure};
use serde_json::json;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

/// The first line of the file, by which a later start recognizes it.
const HEADER: &str = "# Written by `anser node --token-file` at every start. Do not edit it.";
/// The time limit for a DNS lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The ports of `--gateways`. The Python and JavaScript clients assume the second one.
const REDIS_PORT: u16 = 6379;
const API_PORT: u16 = 7480;

/// The options of a node without a configuration file.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Instead of --config")]
#[group(requires_all = ["token_file", "seeds", "dc", "zone"])]
pub struct MachineArgs {
    /// File with a join token; it is needed until the node is a member
    #[arg(long, value_name = "FILE", required = false, value_parser = parse::path())]
    token_file: PathBuf,
    /// QUIC addresses of some nodes of the cluster; they may include this one
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    seeds: Vec<HostPort>,
    /// The data centre
    #[arg(long, required = false, value_parser = |text: &str| DcName::new(text))]
    dc: DcName,
    /// The failure domain within the data centre, such as a rack
    #[arg(long, required = false, value_parser = |text: &str| ZoneName::new(text))]
    zone: ZoneName,
    /// Directory for the node's data, key, certificates and node.toml [default: /var/lib/anser]
    #[arg(long, value_parser = parse::path())]
    dir: Option<PathBuf>,
    /// UDP address for nodes and clients [default: this machine's address towards the seeds, with the first
    /// seed's port]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// The address at which others reach this node [default: --listen]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<HostPort>,
    /// Serve Redis clients on port 6379 and the HTTP API on port 7480 of the --listen address, with TLS and a
    /// certificate from the issuer
    #[arg(long)]
    gateways: bool,
}

impl MachineArgs {
    /// The configuration, with the environment's overrides.
    pub fn config(&self) -> Result<NodeConfig> {
        self.parse(&self.text()?)
    }

    /// Writes the configuration file, and returns its path.
    pub fn write_config(&self) -> Result<PathBuf> {
        let text = self.text()?;
        self.parse(&text)?.check_mount()?;
        let path = self.path();
        let previous = fs::read_to_string(&path).ok();
        // A node must be able to restart on a full disk.
        if previous.as_ref() == Some(&text) {
            return Ok(path);
        }
        ensure!(
            !path.exists() || previous.is_some_and(|previous| previous.starts_with(HEADER)),
            "{} was not written by this command; pass it as --config, or choose another --dir",
            path.display()
        );
        let directory = files::directory_of(&path);
        fs::create_dir_all(directory)
            .with_context(|| format!("cannot create {}; choose another --dir", directory.display()))?;
        files::replace(&path, text.as_bytes())?;
        Ok(path)
    }

    fn path(&self) -> PathBuf {
        self.dir.clone().unwrap_or_else(|| "/var/lib/anser".into()).join("node.toml")
    }

    fn parse(&self, text: &str) -> Result<NodeConfig> {
        Ok(NodeConfig::parse(text, &self.path(), std::env::vars_os())?)
    }

    fn text(&self) -> Result<String> {
        let token_file = std::path::absolute(&self.token_file)?;
        let token_file = token_file.to_str().context("the path of --token-file is not valid UTF-8")?;
        let quic = self.listen.map_or_else(|| self.own_address(), Ok)?;
        let seeds: Vec<String> = self.seeds.iter().map(ToString::to_string).collect();
        let mut listen = format!("quic = \"{quic}\"\n");
        if let Some(advertise) = &self.advertise {
            listen.push_str(&format!("advertise = \"{advertise}\"\n"));
        }
        // Several nodes on one machine cannot share the default, which is on 127.0.0.1.
        if let Some(port) = quic.port().checked_add(1)
            && quic.ip().is_loopback()
        {
            listen.push_str(&format!("http = \"{}\"\n", SocketAddr::new(quic.ip(), port)));
        }
        let mut redis = String::new();
        if self.gateways {
            for (key, port) in [("redis", REDIS_PORT), ("api", API_PORT)] {
                listen.push_str(&format!("{key} = \"{}\"\n", SocketAddr::new(quic.ip(), port)));
            }
            redis = format!("\n[redis]\ncert = \"tls/node.{GATEWAY_EXTENSION}\"\nkey = \"tls/node.key\"\n");
        }
        // JSON's strings and arrays are also TOML's.
        Ok(format!(
            "{HEADER}\n\n\
             [node]\ndc = \"{}\"\nzone = \"{}\"\ndata_dir = \"data\"\n\n\
             [listen]\n{listen}\n\
             [cluster]\nseeds = {}\n\n\
             [tls]\nca = \"tls/ca.pem\"\ncert = \"tls/node.pem\"\nkey = \"tls/node.key\"\ntoken_file = {}\n\
             {redis}",
            self.dc,
            self.zone,
            json!(seeds),
            json!(token_file)
        ))
    }

    /// The address from which this machine reaches the seeds. Their name may not resolve yet; then it is the
    /// address of the previous start, or the one that reaches the issuer.
    fn own_address(&self) -> Result<SocketAddr> {
        let port = self.seeds.first().and_then(port_of).context("give --seeds")?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let source_towards = |host: &HostPort| {
            let mut addresses = runtime.block_on(host.resolve(LOOKUP_TIMEOUT)).ok()?;
            addresses.sort_by_key(SocketAddr::is_ipv6);
            addresses.into_iter().find_map(source_address)
        };
        // Many machines resolve their own name, which may be a seed, to a loopback address.
        let mut sources = self.seeds.iter().filter_map(source_towards);
        let first = sources.next();
        let found = first.into_iter().chain(sources).find(|source| !source.is_loopback()).or(first);
        let previous = || Some(NodeConfig::load(&self.path()).ok()?.quic.ip());
        let towards_issuer = || source_towards(Enrolment::read_token(&self.token_file).ok()?.issuer());
        let Some(ip) = found.or_else(previous).or_else(towards_issuer) else {
            bail!(
                "cannot find this machine's address, because no seed can be resolved or routed to; give --listen"
            );
        };
        Ok(SocketAddr::new(ip, port))
    }
}

fn port_of(host: &HostPort) -> Option<u16> {
    host.to_string().rsplit_once(':')?.1.parse().ok()
}

/// Asks the routing table. Connecting a UDP socket sends nothing.
fn source_address(destination: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if destination.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(destination).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
