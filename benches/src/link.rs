//! Several sites and the link between them: a TUN device in each namespace, and threads that carry IP
//! packets across with a delay, a bandwidth limit and a drop-tail queue.
//!
//! Not `tc netem`, since many kernels of virtual machines are built without it.

use crate::namespace::Namespace;
use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use tun_tap::{Iface, Mode};

/// The initial bandwidth in each direction.
pub const MBIT_DEFAULT: u64 = 20;
/// The queue holds the bytes that the link sends in this time, and at least [`QUEUE_BYTES_MIN`].
const QUEUE_TIME: Duration = Duration::from_millis(100);
const QUEUE_BYTES_MIN: usize = 64_000;
/// Typical of a VPN tunnel.
const MTU: usize = 1400;
/// The capacity of the device's own queue, and of the packets in transit. Large enough that only the
/// modelled queue drops packets.
const PACKETS_MAX: usize = 16_384;
const DEVICE: &str = "wan";
/// The offset of the destination address in an IPv4 header.
const DESTINATION_OFFSET: usize = 16;

/// The device that leads to each host.
type Routes = BTreeMap<Ipv4Addr, Arc<Iface>>;

/// The namespaces, and the controls of the link.
pub struct Link {
    pub sites: Vec<Namespace>,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    mbit: AtomicU64,
    is_cut: AtomicBool,
    carried_bytes: AtomicU64,
}

impl Link {
    /// Creates the namespaces and connects them. `hosts` has the addresses of each, all in one /16 network.
    /// `round_trip` is the delay between any two sites while the link is idle.
    pub fn create(hosts: &[Vec<String>], round_trip: Duration) -> io::Result<Link> {
        let sites = hosts.iter().map(|_| Namespace::create()).collect::<io::Result<Vec<_>>>()?;
        let link = Link { sites, state: Arc::default() };
        link.set_mbit(MBIT_DEFAULT);
        let mut devices = Vec::new();
        let mut routes = Routes::new();
        for (site, hosts) in link.sites.iter().zip(hosts) {
            let device = Arc::new(site.run(|| Iface::without_packet_info(DEVICE, Mode::Tun))?);
            site.ip("link set lo up")?;
            site.ip(&format!("link set {DEVICE} mtu {MTU} txqueuelen {PACKETS_MAX} up"))?;
            for host in hosts {
                site.ip(&format!("address add {host}/16 dev {DEVICE}"))?;
                routes.insert(host.parse().unwrap(), device.clone());
            }
            devices.push(device);
        }
        for device in devices {
            carry(device, routes.clone(), round_trip / 2, link.state.clone());
        }
        Ok(link)
    }

    /// Sets the bandwidth of each direction, in Mbit/s.
    pub fn set_mbit(&self, mbit: u64) {
        self.state.mbit.store(mbit, Relaxed);
    }

    /// While cut, the link silently drops every packet.
    pub fn set_cut(&self, is_cut: bool) {
        self.state.is_cut.store(is_cut, Relaxed);
    }

    /// The total size of the IP packets carried in all directions.
    pub fn carried_bytes(&self) -> u64 {
        self.state.carried_bytes.load(Relaxed)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        for site in &self.sites {
            // Fails the blocked reads, which ends the threads. After a failed setup there may be no device.
            let _ = site.ip(&format!("link delete {DEVICE}"));
        }
    }
}

/// Starts the two threads of one site: the first schedules its packets, and the second delivers them.
fn carry(from: Arc<Iface>, routes: Routes, delay: Duration, state: Arc<State>) {
    let (schedule, in_transit) = mpsc::sync_channel::<(Instant, Vec<u8>)>(PACKETS_MAX);
    std::thread::spawn(move || {
        let mut buffer = [0; MTU];
        let mut busy_until = Instant::now();
        while let Ok(bytes) = from.recv(&mut buffer) {
            let now = Instant::now();
            let mbit = state.mbit.load(Relaxed);
            let time_to_send = |bytes: usize| Duration::from_nanos(bytes as u64 * 8_000 / mbit);
            let is_full = busy_until > now + QUEUE_TIME.max(time_to_send(QUEUE_BYTES_MIN));
            if is_full || state.is_cut.load(Relaxed) {
                continue;
            }
            busy_until = busy_until.max(now) + time_to_send(bytes);
            if schedule.try_send((busy_until + delay, buffer[..bytes].to_vec())).is_ok() {
                state.carried_bytes.fetch_add(bytes as u64, Relaxed);
            }
        }
    });
    std::thread::spawn(move || {
        // The default slack would add 50 microseconds to each sleep.
        rustix::thread::set_current_timer_slack(Some(NonZeroU64::MIN)).unwrap();
        for (arrival, packet) in in_transit {
            let Some(to) = destination(&packet).and_then(|host| routes.get(&host)) else { continue };
            std::thread::sleep(arrival.saturating_duration_since(Instant::now()));
            // Fails only once the device is deleted.
            let _ = to.send(&packet);
        }
    });
}

/// The destination of an IPv4 packet. The kernel also sends IPv6 router solicitations.
fn destination(packet: &[u8]) -> Option<Ipv4Addr> {
    if *packet.first()? >> 4 != 4 {
        return None;
    }
    Some(Ipv4Addr::from(*packet.get(DESTINATION_OFFSET..)?.first_chunk::<4>()?))
}
