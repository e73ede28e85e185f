//! Six node processes, three at each end of the [`Link`], and what their HTTP endpoints report.
//!
//! Nodes are numbered from 0 and sites from 0; their names count from 1.

use anser_benches::link::Link;
use anser_benches::namespace::Namespace;
use anser_client::Profile;
use anser_testkit::{Running, Sample, Signal, http_get, memory, samples, signal};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The nodes of each site.
pub const SITES: [Range<usize>; 2] = [0..3, 3..6];
pub const NODES: Range<usize> = 0..6;
/// The round-trip time of the idle link.
const ROUND_TRIP: Duration = Duration::from_millis(80);
const QUIC_PORT: u16 = 7400;
const HTTP_PORT: u16 = 7401;
/// The deadline of every wait. Release 0.2.0 needs half of it to join a data centre.
pub const WAIT_MAX: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The nodes and their link. Dropping it kills the nodes.
pub struct Cluster {
    processes: Mutex<BTreeMap<usize, Running>>,
    pub link: Link,
    dir: TempDir,
}

impl Cluster {
    /// Creates the network, certificates and configuration. Fails if this machine cannot provide the network.
    pub fn prepare() -> io::Result<Cluster> {
        let link = Link::create(&SITES.map(|nodes| nodes.map(host).collect::<Vec<_>>()), ROUND_TRIP)?;
        // The system's temporary directory may be in memory.
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let cluster = Cluster { link, processes: Mutex::default(), dir };
        cluster.anser("certs ca --cluster wan");
        cluster.anser("certs operator operator");
        let seeds: Vec<String> = SITES[0].clone().map(|node| address(node).to_string()).collect();
        let tls = |name: &str| format!("[tls]\nca = 'ca.pem'\ncert = '{name}.pem'\nkey = '{name}.key'\n");
        let write = |name: &str, text: String| {
            fs::write(cluster.dir.path().join(format!("{name}.toml")), text + &tls(name)).unwrap();
        };
        write("operator", format!("[cluster]\naddresses = {seeds:?}\n"));
        for node in NODES {
            let name = name(node);
            let dc = site_of(node) + 1;
            let host = host(node);
            cluster.anser(&format!("certs node {name}"));
            let config = format!(
                "[node]\nname = '{name}'\ndc = 'dc{dc}'\nzone = '{name}'\ndata_dir = '{name}'\n\
                 [listen]\nquic = '{host}:{QUIC_PORT}'\nhttp = '{host}:{HTTP_PORT}'\n\
                 [cluster]\nseeds = {seeds:?}\n[limits]\nmemory = '256MiB'\n"
            );
            write(&name, config);
        }
        Ok(cluster)
    }

    /// Starts these nodes as a new cluster, and waits until it is healthy.
    pub fn initialize(&self, nodes: Range<usize>, partitions: u16) {
        self.start(nodes.clone());
        let members: String =
            nodes.clone().map(|node| format!(" --member {}={}", name(node), address(node))).collect();
        self.anser(&format!("init --partitions {partitions}{members}"));
        self.wait_healthy(nodes);
    }

    /// Joins running nodes in one change, and waits until rebalancing has finished.
    pub fn join(&self, nodes: Range<usize>) {
        let changes: String = nodes.map(|node| format!(" join={}", address(node))).collect();
        self.anser(&format!("cluster apply --no-wait{changes}"));
        let is_settled = || {
            let ring: serde_json::Value = serde_json::from_str(&self.anser("cluster ring --json")).unwrap();
            ring["settled"] == true && ring["members"].as_object().unwrap().len() == NODES.len()
        };
        self.wait_until("rebalancing has finished", || {
            SITES[0].clone().all(|node| self.metric(node, "anser_ring_moves") == Some(0.0)) && is_settled()
        });
    }

    /// Starts the nodes' processes, and waits until they are live.
    pub fn start(&self, nodes: Range<usize>) {
        for node in nodes.clone() {
            let log = self.dir.path().join(format!("{}.log", name(node)));
            let mut command = self.command(&format!("node --config {}.toml", name(node)));
            let process = self.namespace_of(node).run(|| Running::logged(&mut command, log));
            self.processes().insert(node, process);
        }
        self.wait_until("the nodes have started", || {
            nodes.clone().all(|node| self.page(node, "/api/v1/actors").is_some())
        });
    }

    /// Kills the nodes with SIGKILL.
    pub fn kill(&self, nodes: Range<usize>) {
        self.signal(nodes.clone(), Signal::KILL);
        for node in nodes {
            self.processes().remove(&node).unwrap().wait().unwrap();
        }
    }

    pub fn signal(&self, nodes: Range<usize>, which: Signal) {
        for node in nodes {
            signal(self.processes()[&node].id(), which);
        }
    }

    /// Polls `condition`. Panics after [`WAIT_MAX`], or if a node has exited.
    pub fn wait_until(&self, what: &str, mut condition: impl FnMut() -> bool) {
        let deadline = Instant::now() + WAIT_MAX;
        while !condition() {
            for (node, process) in self.processes().iter_mut() {
                assert_eq!(process.try_wait().unwrap(), None, "{} has exited", name(*node));
            }
            assert!(Instant::now() < deadline, "timed out waiting until {what}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until these nodes are ready, and see exactly each other as alive.
    pub fn wait_healthy(&self, nodes: Range<usize>) {
        let is_healthy = |node| self.page(node, "/ready").is_some() && self.alive(node) == nodes.len();
        self.wait_until("the nodes are healthy", || nodes.clone().all(is_healthy));
    }

    /// The number of members that a node sees as alive.
    pub fn alive(&self, node: usize) -> usize {
        let is_alive = |sample: &Sample| sample.name == "anser_members" && sample.is("state", "alive");
        self.sum(node, is_alive).unwrap_or(0.0) as usize
    }

    /// The sum of a metric's series; `None` if the node does not export it.
    pub fn metric(&self, node: usize, name: &str) -> Option<f64> {
        self.sum(node, |sample| sample.name == name)
    }

    fn sum(&self, node: usize, is_selected: impl Fn(&Sample) -> bool) -> Option<f64> {
        let page = self.page(node, "/metrics")?;
        let selected = samples(&page).into_iter().filter(is_selected);
        selected.map(|sample| sample.value).reduce(|sum, value| sum + value)
    }

    /// The body of an HTTP endpoint, if its status is 200.
    fn page(&self, node: usize, path: &str) -> Option<String> {
        let http = SocketAddr::new(address(node).ip(), HTTP_PORT);
        let (status, body) = self.namespace_of(node).run(|| http_get(http, path))?;
        (status == 200).then_some(body)
    }

    /// The highest peak resident memory of any node, in MiB.
    pub fn peak_memory_mib(&self) -> u64 {
        self.processes().values().map(|process| memory::peak_bytes(process.id())).max().unwrap() >> 20
    }

    /// The profile of a client whose local data centre is `site`.
    pub fn profile(&self, site: usize) -> Profile {
        let [ca, cert, key] =
            ["ca.pem", "operator.pem", "operator.key"].map(|file| self.dir.path().join(file));
        Profile { addresses: SITES[site].clone().map(address).collect(), ca, cert, key }
    }

    pub fn namespace_of(&self, node: usize) -> &Namespace {
        &self.link.sites[site_of(node)]
    }

    /// Runs the command line in the first site, and returns its output.
    fn anser(&self, arguments: &str) -> String {
        let output = self.link.sites[0].run(|| self.command(arguments).output()).unwrap();
        assert!(output.status.success(), "anser {arguments}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = anser_benches::servers::binary();
        command.args(arguments.split(' ')).current_dir(self.dir.path()).stdin(Stdio::null());
        command.env("ANSER_PROFILE", "operator.toml");
        command
    }

    fn processes(&self) -> MutexGuard<'_, BTreeMap<usize, Running>> {
        self.processes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub fn site_of(node: usize) -> usize {
    SITES.iter().position(|nodes| nodes.contains(&node)).unwrap()
}

pub fn name(node: usize) -> String {
    format!("n{}", node + 1)
}

/// A node's QUIC address.
pub fn address(node: usize) -> SocketAddr {
    SocketAddr::new(host(node).parse().unwrap(), QUIC_PORT)
}

/// An address from the range that is reserved for benchmarks (RFC 2544).
fn host(node: usize) -> String {
    format!("198.18.{}.{}", site_of(node) + 1, node + 1)
}
