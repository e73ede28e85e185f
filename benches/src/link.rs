//! Two data centres and the link between them: a TUN device in each namespace, and threads that carry IP
//! packets across with a delay, a bandwidth limit and a drop-tail queue.
//!
//! Not `tc netem`, since many kernels of virtual machines are built without it.

use crate::namespace::Namespace;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use tun_tap::{Iface, Mode};

/// The round-trip time of the idle link.
const ROUND_TRIP: Duration = Duration::from_millis(80);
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

/// The two namespaces, and the controls of the link.
pub struct Link {
    pub sites: [Namespace; 2],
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
    pub fn create(hosts: [Vec<String>; 2]) -> io::Result<Link> {
        let link = Link { sites: [Namespace::create()?, Namespace::create()?], state: Arc::default() };
        link.set_mbit(MBIT_DEFAULT);
        let mut devices = Vec::new();
        for (site, hosts) in link.sites.iter().zip(hosts) {
            devices.push(Arc::new(site.run(|| Iface::without_packet_info(DEVICE, Mode::Tun))?));
            site.ip("link set lo up")?;
            site.ip(&format!("link set {DEVICE} mtu {MTU} txqueuelen {PACKETS_MAX} up"))?;
            for host in hosts {
                site.ip(&format!("address add {host}/16 dev {DEVICE}"))?;
            }
        }
        for (from, to) in [(0, 1), (1, 0)] {
            carry(devices[from].clone(), devices[to].clone(), link.state.clone());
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

    /// The total size of the IP packets carried in both directions.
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

/// Starts the two threads of one direction: the first schedules packets, and the second delivers them.
fn carry(from: Arc<Iface>, to: Arc<Iface>, state: Arc<State>) {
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
            if schedule.try_send((busy_until + ROUND_TRIP / 2, buffer[..bytes].to_vec())).is_ok() {
                state.carried_bytes.fetch_add(bytes as u64, Relaxed);
            }
        }
    });
    std::thread::spawn(move || {
        for (arrival, packet) in in_transit {
            std::thread::sleep(arrival.saturating_duration_since(Instant::now()));
            // Fails only once the device is deleted.
            let _ = to.send(&packet);
        }
    });
}
