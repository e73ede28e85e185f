//! The ports of a development cluster: looked at before anything is started or removed.

use super::layout::NodePlan;
use anyhow::{Context, Result, bail};
use std::io::{Error, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

/// Nodes of a `dev` that was killed give their ports back within so long.
const FREED_WITHIN: Duration = Duration::from_secs(3);
/// Between two looks.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// A first port such that all the ports of so many nodes are free now.
pub fn free_base_port(nodes: u16) -> Result<u16> {
    let free = |port: u16| {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        UdpSocket::bind(address).is_ok() && TcpListener::bind(address).is_ok()
    };
    // Different processes look in different places, so that two that start at once seldom meet.
    let pid = u16::try_from(std::process::id() % 200).unwrap_or(0);
    (0..200u16)
        .map(|i| 20_000 + (pid + i) % 200 * 50)
        .find(|base| (0..2 * nodes).all(|offset| free(base + offset)))
        .context("no free ports were found; stop other clusters")
}

/// Waits a little until every port of these nodes can be listened on.
pub(super) async fn are_free(nodes: &[NodePlan]) -> Result<()> {
    let deadline = Instant::now() + FREED_WITHIN;
    while let Some((taken, error)) = first_taken(nodes) {
        if error.kind() != ErrorKind::AddrInUse {
            bail!("{taken} can't be listened on ({error}); choose other ports by --port");
        }
        if Instant::now() > deadline {
            bail!("{taken} is in use by another program; choose other ports by --port");
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}

/// The first port that can't be listened on, in words, and why not.
fn first_taken(nodes: &[NodePlan]) -> Option<(String, Error)> {
    nodes.iter().find_map(|node| {
        let udp = |address: SocketAddr| UdpSocket::bind(address).err().map(|error| ("UDP", address, error));
        let tcp = |address: SocketAddr| TcpListener::bind(address).err().map(|error| ("TCP", address, error));
        let (kind, address, error) = udp(node.quic).or_else(|| udp(node.bulk)).or_else(|| tcp(node.http))?;
        Some((format!("{kind} port {} of node {}", address.port(), node.name), error))
    })
}
