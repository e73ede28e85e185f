//! Runs three Anser nodes of one data centre, each in its own zone. `anser dev` can use only loopback.

use crate::available::settings::Variant;
use crate::network::Network;
use anser_benches::servers::NODES;
use anser_client::{Client, HostProfile, KeyspaceHandle, Level};
use anser_testkit::{READY_WITHIN, Running, free_port, http_get, run, wait_for};
use std::net::{Ipv4Addr, SocketAddr};
use tempfile::TempDir;

/// As many as `anser dev` creates.
const PARTITIONS: u16 = 256;

/// The nodes, which are killed on drop.
pub struct ZonedNodes {
    /// An SDK client in the first zone.
    pub keyspace: KeyspaceHandle,
    /// Every node's port for QUIC and for its Redis gateway. The next one is for HTTP.
    pub port: u16,
    nodes: Vec<Running>,
    _directory: TempDir,
}

impl ZonedNodes {
    /// Starts the nodes, and waits until they are ready. The calling thread must stay in the first zone.
    pub async fn start(variant: &Variant, network: &Network) -> ZonedNodes {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let root = directory.path();
        let port = free_port(2);
        let http = SocketAddr::from((Ipv4Addr::LOCALHOST, port + 1));
        let command = |line: &str| {
            let mut command = variant.command(None);
            command.args(line.split(' ')).current_dir(root).env("ANSER_PROFILE", "operator.toml");
            command
        };
        let configure = |kind: &str, name: &str, text: String| {
            run(command(&format!("certs {kind} {name}")), b"").exits(0);
            let text = format!("{text}[tls]\nca = 'ca.pem'\ncert = '{name}.pem'\nkey = '{name}.key'\n");
            std::fs::write(root.join(format!("{name}.toml")), text).unwrap();
        };
        let wait_for_all = |path: &str| {
            for node in 0..NODES {
                let _zone = network.enter(node);
                let answers = || http_get(http, path).is_some_and(|(status, _)| status == 200);
                wait_for(&format!("n{node} answers {path}"), READY_WITHIN, answers);
            }
        };
        let seeds: Vec<String> = (0..NODES).map(|node| format!("{}:{port}", network.host(node))).collect();
        run(command("certs ca --cluster zones"), b"").exits(0);
        configure("operator", "operator", format!("[cluster]\naddresses = {seeds:?}\n"));
        configure("client", "client", format!("[cluster]\naddresses = {seeds:?}\n"));
        let mut nodes = Vec::new();
        let mut init = format!("init --partitions {PARTITIONS}");
        for (node, address) in (0..NODES).zip(&seeds) {
            let name = format!("n{node}");
            let config = format!(
                "[node]\nname = '{name}'\ndc = 'dc1'\nzone = 'z{node}'\ndata_dir = '{name}'\n\
                 [listen]\nquic = '{address}'\nhttp = '{http}'\nredis = '127.0.0.1:{port}'\n\
                 [cluster]\nseeds = {seeds:?}\n"
            );
            configure("node", &name, config);
            let _zone = network.enter(node);
            let log = root.join(format!("{name}.log"));
            nodes.push(Running::logged(&mut command(&format!("node --config {name}.toml")), log));
            init.push_str(&format!(" --member {name}={address}"));
        }
        wait_for_all("/api/v1/actors");
        run(command(&init), b"").exits(0);
        wait_for_all("/ready");
        let profile = HostProfile::from_file(root.join("client.toml")).unwrap();
        let client = Client::connect_to_hosts(profile).await.unwrap();
        let keyspace =
            client.keyspace("default").with_level(Level::Count(2)).with_timeout(crate::REQUEST_TIMEOUT);
        ZonedNodes { keyspace, port, nodes, _directory: directory }
    }

    /// The IDs of the node processes.
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.id()).collect()
    }
}
