//! One node of a cluster: its process and its HTTP endpoints.

use crate::{READY_WITHIN, SOON, Sample, Signal, http_get, is_alive, samples, signal, wait_for};
use anser_node::disk::FORMAT;
use serde_json::Value;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// A node of a [`TestCluster`](crate::TestCluster).
pub struct TestNode {
    pub name: String,
    pub directory: PathBuf,
    pub quic: SocketAddr,
    pub http: SocketAddr,
}

/// A node that is suspended until this is dropped.
#[must_use]
pub struct Paused(u32);

impl Drop for Paused {
    fn drop(&mut self) {
        signal(self.0, Signal::CONT);
    }
}

impl TestNode {
    pub(crate) fn of(dir: &Path, node: &Value) -> TestNode {
        let text = |key: &str| node[key].as_str().expect(key).to_owned();
        TestNode {
            directory: dir.join(text("node")),
            name: text("node"),
            quic: text("quic").parse().expect("an address"),
            http: text("http").parse().expect("an address"),
        }
    }

    /// The node's current process ID.
    pub fn pid(&self) -> u32 {
        let text = fs::read_to_string(self.directory.join("pid")).expect("a pid file");
        text.trim().parse().expect("a process id")
    }

    /// The node's log so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.join("log")).expect("a log")
    }

    /// Deletes the data directory of a stopped node.
    pub fn wipe(&self) {
        fs::remove_dir_all(self.directory.join("data")).expect("a data directory");
    }

    /// Suspends the node with SIGSTOP, and waits until it has stopped.
    pub fn pause(&self) -> Paused {
        let pid = self.pid();
        signal(pid, Signal::STOP);
        Paused(pid)
    }

    /// Kills the node, and waits until `anser dev` has restarted it and it is ready.
    pub fn restart(&self) {
        let killed = self.kill();
        wait_for("the node has restarted", READY_WITHIN, || self.pid() != killed && self.is_ready());
    }

    /// Kills the node with SIGKILL, waits for it to exit, and returns its process ID.
    pub fn kill(&self) -> u32 {
        let pid = self.pid();
        signal(pid, Signal::KILL);
        wait_for("the killed node is gone", SOON, || !is_alive(pid));
        pid
    }

    /// Whether the data directory has been upgraded, as it is once the node knows every member's version.
    pub fn has_newest_format(&self) -> bool {
        let identity = fs::read_to_string(self.directory.join("data/identity")).unwrap_or_default();
        // The generation is written last, once the second copy exists.
        identity.contains(&format!("\nformat {FORMAT}\n")) && identity.contains("\ngeneration ")
    }

    /// Whether `/ready` returns 200.
    pub fn is_ready(&self) -> bool {
        http_get(self.http, "/ready").is_some_and(|(status, _)| status == 200)
    }

    /// Fetches a JSON endpoint; null if the node did not respond.
    pub fn page(&self, path: &str) -> Value {
        http_get(self.http, path).map_or(Value::Null, |(_, text)| serde_json::from_str(&text).expect("JSON"))
    }

    /// Each member's name and state as this node sees them. If the node does not respond, returns only its
    /// own name, with the state `silent`.
    pub fn states(&self) -> Vec<(String, String)> {
        let page = self.page("/api/v1/cluster");
        let text = |member: &Value, key: &str| member[key].as_str().expect(key).to_owned();
        let members = page["members"].as_array().cloned().unwrap_or_default();
        let states: Vec<_> = members.iter().map(|m| (text(m, "node"), text(m, "state"))).collect();
        if states.is_empty() { vec![(self.name.clone(), "silent".to_owned())] } else { states }
    }

    /// A member's state as this node sees it, or `silent` if unknown.
    pub fn state_of(&self, name: &str) -> String {
        let found = self.states().into_iter().find(|(member, _)| member == name);
        found.map_or_else(|| "silent".to_owned(), |(_, state)| state)
    }

    /// Scrapes `/metrics`.
    pub fn samples(&self) -> Vec<Sample> {
        let (status, page) = http_get(self.http, "/metrics").expect("the metrics page");
        assert_eq!(status, 200, "{page}");
        samples(&page)
    }

    /// A metric's value: the sum over all its label sets that have these labels.
    pub fn metric(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        let samples = self.samples();
        let fits =
            |sample: &&Sample| sample.name == name && labels.iter().all(|(key, value)| sample.is(key, value));
        samples.iter().filter(fits).map(|sample| sample.value).sum()
    }
}
