//! Detects that one of the node's own endpoints or workers has stopped responding.
//!
//! A separate socket sends each endpoint a packet that triggers QUIC version negotiation. The reply costs
//! almost nothing, but needs the endpoint's socket, task and thread. A worker is probed with an empty task.
//!
//! Invariant: a failure that only a restart can fix is reported to the caller, which can end the process. An
//! endpoint fails only if it has replied before and now leaves packets unread, since a firewall may block the
//! probes at any time.
//!
//! Missed probes are counted instead of seconds, since the whole process may have been paused. Overload is
//! no failure: a thread that works through a long queue counts as responsive.

use crate::connection::receive_delay::ReceiveDelay;
use crate::connection::socket::reachable_locally;
use crate::server::workers::Workers;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// Interval between probes, and the timeout of each.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// An endpoint is unresponsive after the first number of consecutive missed probes, and has failed after the
/// second.
const UNRESPONSIVE_PROBES: u32 = 5;
const FAILED_PROBES: u32 = 10;
/// Endpoints ignore packets that are shorter than a connection's first packet.
const PROBE_BYTES: usize = 1200;
/// A long header (RFC 9000, section 17.2) with a reserved version and empty connection IDs.
const PROBE_HEADER: [u8; 7] = [0xc0, 0x1a, 0x2a, 0x3a, 0x4a, 0, 0];

/// The evidence that a target is running.
#[derive(PartialEq)]
enum Sign {
    Reply,
    /// It does not show that probes can reach the target.
    Progress,
}

/// The health of a node's two endpoints and its workers.
#[derive(Default)]
pub(crate) struct NetworkWatchdog {
    /// Cancelled when an endpoint stops accepting connections: it was closed, or its driver task ended.
    pub ended: CancellationToken,
    /// Consecutive missed probes of the main endpoint, the bulk endpoint and the workers.
    unanswered: [AtomicU32; 3],
}

impl NetworkWatchdog {
    /// Whether an endpoint has ended, or probes are being missed.
    pub fn is_unresponsive(&self) -> bool {
        let is_silent = |count: &AtomicU32| count.load(Ordering::Relaxed) >= UNRESPONSIVE_PROBES;
        self.ended.is_cancelled() || self.unanswered.iter().any(is_silent)
    }

    /// Probes the endpoints at these addresses until one has failed. Must not run on their threads.
    pub async fn failed(&self, [main, bulk]: [(SocketAddr, &ReceiveDelay); 2]) {
        let [of_main, of_bulk, _] = &self.unanswered;
        tokio::select! {
            () = watch(|| probe_endpoint(main), of_main) => {}
            () = watch(|| probe_endpoint(bulk), of_bulk) => {}
            () = self.ended.cancelled() => {}
        }
    }

    /// Probes the workers until one has failed. Must not run on their threads.
    pub async fn worker_failed(&self, workers: &Workers) {
        let [_, _, of_workers] = &self.unanswered;
        let tasks = Mutex::new(JoinSet::new());
        watch(|| probe_workers(workers, &tasks), of_workers).await;
    }
}

/// Repeats a probe until its target has failed.
async fn watch<F: Future<Output = io::Result<Sign>>>(probe: impl Fn() -> F, unanswered: &AtomicU32) {
    let mut ever_answered = false;
    while unanswered.load(Ordering::Relaxed) < FAILED_PROBES {
        let started = tokio::time::Instant::now();
        match timeout(PROBE_INTERVAL, probe()).await {
            Ok(Ok(sign)) => {
                ever_answered |= sign == Sign::Reply;
                unanswered.store(0, Ordering::Relaxed);
            }
            Ok(Err(_)) | Err(_) if ever_answered => {
                unanswered.fetch_add(1, Ordering::Relaxed);
            }
            Ok(Err(_)) | Err(_) => {}
        }
        tokio::time::sleep_until(started + PROBE_INTERVAL).await;
    }
}

/// Continues to wait for the `tasks` of a probe that timed out, so that a slow worker answers eventually.
async fn probe_workers(workers: &Workers, tasks: &Mutex<JoinSet<()>>) -> io::Result<Sign> {
    let mut tasks = tasks.lock().await;
    if tasks.is_empty() {
        for runtime in workers.runtimes() {
            tasks.spawn_on(async {}, runtime);
        }
    }
    let mut result = Ok(());
    while let Some(ended) = tasks.join_next().await {
        result = result.and(ended);
    }
    result?;
    Ok(Sign::Reply)
}

/// Succeeds if the endpoint replies, reads other packets, or has none to read. A backlog can delay or
/// displace the probe, a firewall can drop it, and the process can lack a file descriptor to send it.
async fn probe_endpoint((address, delay): (SocketAddr, &ReceiveDelay)) -> io::Result<Sign> {
    let before = delay.batches();
    let keeps_up = async {
        tokio::time::sleep(PROBE_INTERVAL / 2).await;
        delay.batches() != before || delay.is_socket_empty()
    };
    tokio::select! {
        Ok(()) = probe(address) => Ok(Sign::Reply),
        true = keeps_up => Ok(Sign::Progress),
        else => Err(io::Error::other("the endpoint does not read its socket")),
    }
}

async fn probe(endpoint: SocketAddr) -> io::Result<()> {
    let any: IpAddr =
        if endpoint.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(reachable_locally(endpoint)).await?;
    let mut packet = PROBE_HEADER.to_vec();
    packet.resize(PROBE_BYTES, 0);
    socket.send(&packet).await?;
    socket.recv(&mut packet).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[tokio::test(start_paused = true)]
    async fn blocked_probe_is_missed_only_while_packets_stay_unread() {
        let endpoint = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let delay = ReceiveDelay::new([]);
        delay.set_socket(&endpoint);
        // The probes go to another socket, which first swallows them, and rejects them once it is closed.
        let firewall = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let blocked = firewall.local_addr().unwrap();
        let probe_once = || timeout(PROBE_INTERVAL, probe_endpoint((blocked, &delay)));
        assert!(matches!(probe_once().await, Ok(Ok(_))));
        drop(firewall);
        assert!(matches!(probe_once().await, Ok(Ok(_))));

        endpoint.send_to(b"unread", endpoint.local_addr().unwrap()).await.unwrap();
        endpoint.readable().await.unwrap();
        assert!(!matches!(probe_once().await, Ok(Ok(_))));
    }
}
