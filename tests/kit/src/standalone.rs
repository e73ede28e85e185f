//! Harness for nodes started from their own configuration files, as in the manual, without `anser dev`.

use crate::{
    ClusterPermit, CommandOutput, READY_WITHIN, Running, Signal, binary, free_port, http_get, run, signal,
    wait_for,
};
use std::borrow::BorrowMut;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// A directory with the certificates and configuration files of several nodes.
pub struct Site {
    root: TempDir,
    port: u16,
    _permit: ClusterPermit,
}

/// A running node, killed on drop.
pub struct StandaloneNode {
    pub http: SocketAddr,
    log: PathBuf,
    process: Running,
}

impl Site {
    /// Certificates for nodes n1, n2 and so on, for the operator `alice` and the client `web`, and a profile
    /// for each.
    pub fn new(nodes: u16) -> Site {
        let _permit = ClusterPermit::take(false);
        let site = Site { root: TempDir::new().unwrap(), port: free_port(2 * nodes), _permit };
        site.anser(&["certs", "ca", "--cluster", "site"]).exits(0);
        for node in 1..=nodes {
            site.anser(&["certs", "node", &format!("n{node}")]).exits(0);
            site.write(&format!("n{node}.toml"), &site.config(node));
        }
        for (kind, name) in [("operator", "alice"), ("client", "web")] {
            site.anser(&["certs", kind, name]).exits(0);
            let addresses: Vec<String> = (1..=nodes).map(|node| site.address(node)).collect();
            let profile = format!(
                "[cluster]\naddresses = {addresses:?}\n[tls]\nca = \"ca.pem\"\ncert = \"{name}.pem\"\nkey = \"{name}.key\"\n"
            );
            site.write(&format!("{name}.toml"), &profile);
        }
        site
    }

    /// The site's directory.
    pub fn path(&self) -> &Path {
        self.root.path()
    }

    /// A node's address.
    pub fn address(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.port + 2 * (node - 1))
    }

    /// A node's configuration.
    pub fn config(&self, node: u16) -> String {
        format!(
            "[node]\nname = \"n{node}\"\ndc = \"dc1\"\nzone = \"z{node}\"\ndata_dir = \"data-{node}\"\n\
             [listen]\nquic = \"{}\"\n[tls]\nca = \"ca.pem\"\ncert = \"n{node}.pem\"\nkey = \"n{node}.key\"\n",
            self.address(node)
        )
    }

    /// Writes a file in the site's directory.
    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path().join(name), text).unwrap();
    }

    /// Builds an `anser` command that runs in the site's directory.
    pub fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.args(words).current_dir(self.path());
        command
    }

    /// Runs `anser` in the site's directory.
    pub fn anser(&self, words: &[&str]) -> CommandOutput {
        run(self.command(words), b"")
    }

    /// The command that runs a node.
    pub fn node_command(&self, node: u16) -> Command {
        self.command(&["node", "--config", &format!("n{node}.toml")])
    }

    /// Starts a node with `command`, and waits until its actors run.
    pub fn start(&self, node: u16, command: impl BorrowMut<Command>) -> StandaloneNode {
        self.launch(node, command).wait_started()
    }

    /// Like [`Site::start`], but waits only until the node is live.
    pub fn launch(&self, node: u16, command: impl BorrowMut<Command>) -> StandaloneNode {
        let http = SocketAddr::from(([127, 0, 0, 1], self.port + 2 * node - 1));
        StandaloneNode::launch(command, http, self.path().join(format!("n{node}.log")))
    }
}

impl StandaloneNode {
    /// Runs `command` with its output in `log`, and waits until the actors of the node at `http` run.
    pub fn start(command: impl BorrowMut<Command>, http: SocketAddr, log: PathBuf) -> StandaloneNode {
        StandaloneNode::launch(command, http, log).wait_started()
    }

    /// Like [`StandaloneNode::start`], but waits only until the node is live. Its store may not be open.
    pub fn launch(mut command: impl BorrowMut<Command>, http: SocketAddr, log: PathBuf) -> StandaloneNode {
        fs::write(&log, "").unwrap();
        let process = Running::logged(command.borrow_mut(), log.clone());
        StandaloneNode { http, log, process }.wait_answers("/live")
    }

    fn wait_started(self) -> StandaloneNode {
        self.wait_answers("/api/v1/actors")
    }

    fn wait_answers(mut self, path: &str) -> StandaloneNode {
        wait_for(&format!("the node answers {path}"), READY_WITHIN, || {
            assert!(self.process.try_wait().unwrap().is_none(), "the node exited: {}", self.log());
            self.answers(path)
        });
        self
    }

    /// Whether an HTTP endpoint returns 200.
    pub fn answers(&self, path: &str) -> bool {
        http_get(self.http, path).is_some_and(|(status, _)| status == 200)
    }

    /// The node's log so far.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Sends a signal to the node.
    pub fn signal(&self, which: Signal) {
        signal(self.process.id(), which);
    }

    /// Stops the node, and asserts a clean exit.
    pub fn stop(self) {
        self.process.stop();
    }
}
