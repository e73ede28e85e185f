//! Runs the production transport over a simulated network in virtual time. Timeouts take no real time, and
//! the seed determines a scenario.
//!
//! The seed covers the network's faults, quinn's randomness (`rng_seed`), dial jitter, connection IDs and
//! node keys. It does not cover TLS key shares and nonces, or quinn's first connection ID of a dial. Those
//! change the bytes of a datagram, but not its size or timing.

mod backlog;
mod large_clusters;
mod loss;
mod migration;
mod network;
mod not_sent;
mod partitions;
mod restarts;
mod shutdown;
mod slow_handshakes;
mod slow_links;
mod socket_failures;
mod trace;

use super::harness::{Node, Settings, TIMEOUT, TestCa};
use crate::connection::amplification::LimitingRuntime;
use crate::connection::resets::EndpointRole;
use crate::connection::settings::{endpoint_config, server_config};
use crate::tls::certificates::issue_seeded;
use crate::{ClientConnection, ClientEndpoint, Credentials, Kind, NodeNetwork};
use network::{Faults, Socket, Wire};
use quinn::Endpoint;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::time::Instant;

/// The port of the main endpoint. The bulk endpoint uses the next one.
const PORT: u16 = 7400;
/// The host number of clients.
const CLIENT: u8 = 200;

static CA: LazyLock<TestCa> = LazyLock::new(|| TestCa::new("prod"));

fn credentials(kind: Kind, number: u8) -> Credentials {
    let name = format!("n{number}");
    let leaf = issue_seeded(&CA.ca, "prod", kind, &name, [number; 32]);
    Credentials::from_pem(&CA.ca.certificate, &leaf.certificate, &leaf.key).unwrap()
}

fn host(number: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, number))
}

/// Runs a scenario in virtual time.
fn simulate<T>(seed: u64, faults: Faults, scenario: impl AsyncFnOnce(Simulation) -> T) -> T {
    fastrand::seed(seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        scenario(Simulation { seed, wire: Wire::new(seed, faults), started: Instant::now() }).await
    })
}

async fn advance(time: Duration) {
    tokio::time::sleep(time).await;
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A simulated network on which a scenario starts nodes and clients.
struct Simulation {
    seed: u64,
    wire: Wire,
    started: Instant,
}

/// A node's process.
struct Process {
    node: Node,
    number: u8,
    sockets: [Arc<Socket>; 2],
}

impl Process {
    /// Stops the process without notifying its peers, like SIGKILL.
    fn kill(self) {
        for socket in &self.sockets {
            socket.kill();
        }
    }

    /// The marks of the requests that it received, sorted.
    fn taken(&self) -> Vec<u64> {
        let mut taken = self.node.sink.inspect(|events| events.taken.clone());
        taken.sort_unstable();
        taken
    }
}

impl std::ops::Deref for Process {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl Simulation {
    fn endpoint(
        &self,
        credentials: &Credentials,
        boot: u64,
        socket: Arc<Socket>,
        role: EndpointRole,
    ) -> Endpoint {
        let mut config = endpoint_config(credentials, role, boot).unwrap();
        let mut rng = [0; 32];
        rng[..8].copy_from_slice(&self.seed.to_le_bytes());
        rng[8..16].copy_from_slice(&boot.to_le_bytes());
        rng[16..].copy_from_slice(&credentials.identity().node.0);
        config.rng_seed(Some(rng));
        let accepts = !matches!(role, EndpointRole::Client);
        let server = accepts.then(|| server_config(credentials).unwrap());
        Endpoint::new_with_abstract_socket(config, server, socket, Arc::new(LimitingRuntime::default()))
            .unwrap()
    }

    /// Starts a process of a node.
    fn start(&self, number: u8, boot: u64) -> Process {
        let settings = Settings::new(credentials(Kind::Node, number));
        self.start_with(number, Settings { boot, ..settings })
    }

    fn start_with(&self, number: u8, settings: Settings) -> Process {
        let addresses = [PORT, PORT + 1].map(|port| SocketAddr::new(host(number), port));
        let sockets = addresses.map(|address| self.wire.bind(address));
        let [main, bulk] = sockets.clone();
        let main = self.endpoint(&settings.credentials, settings.boot, main, EndpointRole::Main);
        let bulk = self.endpoint(&settings.credentials, settings.boot, bulk, EndpointRole::Bulk);
        let [quic, bulk_address] = addresses;
        let settings = Settings { quic, bulk: bulk_address, ..settings };
        let start = |config, inbound| NodeNetwork::start_on(config, inbound, main, bulk);
        Process { node: Node::start_by(settings, start), number, sockets }
    }

    /// Starts two nodes that know each other's address.
    fn start_pair(&self) -> (Process, Process) {
        let a = self.start(1, 1);
        let b = self.start(2, 1);
        a.add_peer(&b);
        b.add_peer(&a);
        (a, b)
    }

    /// A client's connection to a node.
    async fn connect(&self, to: &Process) -> (ClientEndpoint, ClientConnection) {
        let credentials = credentials(Kind::Client, CLIENT);
        let socket = self.wire.bind(SocketAddr::new(host(CLIENT), PORT));
        let endpoint = self.endpoint(&credentials, 1, socket, EndpointRole::Client);
        let client = ClientEndpoint::over(credentials, 1, endpoint);
        let connection = client.connect(to.address(), TIMEOUT).await.unwrap();
        (client, connection)
    }

    /// Drops all packets between two nodes from now on.
    fn partition(&self, a: &Process, b: &Process) {
        self.wire.cut(host(a.number), host(b.number));
        self.wire.cut(host(b.number), host(a.number));
    }

    /// Virtual time.
    fn now(&self) -> Duration {
        self.started.elapsed()
    }
}

/// Sends a request every 20 ms until `b` replies. Returns the time that this took.
async fn until_answered(a: &Process, b: &Process, first: u64) -> Duration {
    let started = Instant::now();
    for seq in first.. {
        a.handle.send(vec![a.request(b.id, seq, 10)]);
        advance(ms(20)).await;
        let answered = |(source, _): &(crate::InboundOrigin, _)| *source == crate::InboundOrigin::Node(b.id);
        if a.sink.inspect(|events| events.answers.iter().any(answered)) {
            break;
        }
        assert!(started.elapsed() < TIMEOUT, "never answered");
    }
    a.sink.inspect(|events| events.answers.clear());
    started.elapsed()
}
