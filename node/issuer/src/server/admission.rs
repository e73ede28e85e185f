//! Decides whether the issuer accepts a connection, before it spends anything on a handshake.
//!
//! Invariant: a single address can exhaust neither the rate nor the connections. The table of addresses is
//! bounded, because only an admitted connection adds an entry, and entries expire.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The limits of all addresses together.
const TOTAL: AdmissionLimit =
    AdmissionLimit { interval: Duration::from_millis(20), burst: 200, open_max: 256 };
/// The limits of one address, which may be a NAT gateway or load balancer. Nodes retry.
pub(crate) const PER_ADDRESS: AdmissionLimit =
    AdmissionLimit { interval: Duration::from_millis(500), burst: 32, open_max: 16 };

#[derive(Clone, Copy)]
pub(crate) struct AdmissionLimit {
    /// The average time between two connections.
    interval: Duration,
    /// The connections that may arrive at once after a pause.
    pub(crate) burst: u32,
    pub(crate) open_max: usize,
}

impl AdmissionLimit {
    /// The generic cell rate algorithm. `paid_until` is the time at which the whole burst is available again.
    /// Returns that time after one more connection.
    fn admit(self, paid_until: Option<Instant>, open: usize, now: Instant) -> Result<Instant, Overload> {
        if open >= self.open_max {
            return Err(Overload::Connections);
        }
        let paid_until = paid_until.unwrap_or(now).max(now) + self.interval;
        if paid_until > now + self.interval * self.burst { Err(Overload::Rate) } else { Ok(paid_until) }
    }
}

/// Why a connection is closed at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(super) enum Overload {
    #[error("too many requests")]
    Rate,
    #[error("too many open connections")]
    Connections,
}

#[derive(Default)]
pub(super) struct IssuerAdmission {
    total: Option<Instant>,
    addresses: HashMap<IpAddr, Instant>,
}

impl IssuerAdmission {
    /// Decides on a connection from `address`. `open` has the address of each open connection.
    pub(super) fn admit(&mut self, address: IpAddr, open: &[IpAddr], now: Instant) -> Result<(), Overload> {
        let own_open = open.iter().filter(|other| **other == address).count();
        let own = PER_ADDRESS.admit(self.addresses.get(&address).copied(), own_open, now)?;
        self.total = Some(TOTAL.admit(self.total, open.len(), now)?);
        self.addresses.retain(|_, paid_until| *paid_until > now);
        self.addresses.insert(address, own);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u32) -> IpAddr {
        number.to_be_bytes().into()
    }

    #[test]
    fn flood_from_one_address_leaves_room_for_others() {
        let mut admission = IssuerAdmission::default();
        let now = Instant::now();
        let admitted = (0..10_000).filter(|_| admission.admit(address(1), &[], now).is_ok()).count();
        assert_eq!(admitted, PER_ADDRESS.burst as usize);
        assert_eq!(admission.admit(address(2), &[], now), Ok(()));
        let later = now + PER_ADDRESS.interval;
        assert_eq!(admission.admit(address(1), &[], later), Ok(()));
        assert_eq!(admission.admit(address(1), &[], later), Err(Overload::Rate));
    }

    #[test]
    fn flood_from_many_addresses_is_bounded_in_rate_and_memory() {
        let mut admission = IssuerAdmission::default();
        let start = Instant::now();
        let at = |number: u32| start + Duration::from_millis(1) * number;
        let admitted = (0..10_000).filter(|n| admission.admit(address(*n), &[], at(*n)).is_ok()).count();
        assert_eq!(admitted, 699, "the burst, and 50 per second");
        assert!(admission.addresses.len() <= 25);
    }

    #[test]
    fn open_connections_are_limited() {
        let mut admission = IssuerAdmission::default();
        let now = Instant::now();
        let of_one = [address(1); PER_ADDRESS.open_max];
        assert_eq!(admission.admit(address(1), &of_one, now), Err(Overload::Connections));
        assert_eq!(admission.admit(address(2), &of_one, now), Ok(()));
        let of_many: Vec<IpAddr> = (10..).map(address).take(TOTAL.open_max).collect();
        assert_eq!(admission.admit(address(2), &of_many, now), Err(Overload::Connections));
    }
}
