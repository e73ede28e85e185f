//! The network between a store's servers: loopback, or a zone for each server.
//!
//! A zone is a network namespace. The link between zones delays IP packets, so it treats TCP and UDP alike.
//! A client in a zone reaches that zone's server without a delay.

use crate::table::spread;
use anser_benches::link::Link;
use anser_benches::namespace::Entered;
use anser_benches::servers::NODES;
use anser_testkit::SOON;
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

/// The delay between two zones. Waking the link's threads adds to it.
const ROUND_TRIP: Duration = Duration::from_millis(1);
const MBIT: u64 = 10_000;
const PINGS: usize = 200;

/// The placement of the servers, which are numbered from 0.
pub enum Network {
    Loopback,
    Zones(Link),
}

impl Network {
    /// Creates the zones. Fails if this machine cannot provide them.
    pub fn zones() -> io::Result<Network> {
        let hosts: Vec<_> = (0..NODES).map(|node| vec![zone_host(node).to_string()]).collect();
        let link = Link::create(&hosts, ROUND_TRIP)?;
        link.set_mbit(MBIT);
        Ok(Network::Zones(link))
    }

    pub fn has_zones(&self) -> bool {
        matches!(self, Network::Zones(_))
    }

    /// The address at which the other servers reach a server.
    pub fn host(&self, node: u16) -> Ipv4Addr {
        if self.has_zones() { zone_host(node) } else { Ipv4Addr::LOCALHOST }
    }

    /// Places this thread's new sockets and processes beside a server, until the result is dropped.
    pub fn enter(&self, node: u16) -> Option<Entered> {
        match self {
            Network::Loopback => None,
            Network::Zones(link) => Some(link.sites[usize::from(node)].enter()),
        }
    }

    /// The median round-trip time of a datagram between a server's host and the next one.
    pub fn ping_ms(&self, node: u16) -> f64 {
        let [near, far] = [node, (node + 1) % NODES].map(|node| {
            let _zone = self.enter(node);
            let socket = UdpSocket::bind((self.host(node), 0)).unwrap();
            socket.set_read_timeout(Some(SOON)).unwrap();
            socket
        });
        let times = (0..PINGS).map(|_| {
            let started = Instant::now();
            for (from, to) in [(&near, &far), (&far, &near)] {
                from.send_to(&[0], to.local_addr().unwrap()).unwrap();
                to.recv_from(&mut [0]).unwrap();
            }
            started.elapsed().as_secs_f64() * 1e3
        });
        spread(times)[1]
    }
}

/// An address from the range that is reserved for benchmarks (RFC 2544).
fn zone_host(node: u16) -> Ipv4Addr {
    Ipv4Addr::new(198, 18, u8::try_from(node + 1).unwrap(), 1)
}
