//! The series that count and name the members. They are recorded inside a [`super::snapshot`].
//!
//! Invariant: `anser_vacated_members` has the same labels as `anser_members`, and counts a subset of its
//! members, so that an alert can subtract one from the other.

use anser_machine::Peers;
use anser_model::NodeId;
use anser_model::ring::{MemberState, Record};
use anser_proto::quorum::gossip::PeerState;
use metrics::gauge;
use std::collections::BTreeMap;
use std::net::SocketAddr;

#[derive(Default)]
struct MemberCounts {
    all: u32,
    vacated: u32,
}

/// Records the number of members by data centre and liveness.
pub(super) fn record_counts(me: NodeId, record: &Record, peers: &Peers) {
    let replicas = record.placement.replica_counts();
    let mut counts: BTreeMap<(&str, PeerState), MemberCounts> = BTreeMap::new();
    for entry in &record.roster {
        for state in [PeerState::Alive, PeerState::Suspect, PeerState::Dead] {
            counts.entry((entry.dc.as_str(), state)).or_default();
        }
        let node = entry.member.node;
        let state = match peers.get(&node) {
            Some(peer) => peer.state,
            None if node == me => PeerState::Alive,
            None => PeerState::Dead,
        };
        let count = counts.entry((entry.dc.as_str(), state)).or_default();
        count.all += 1;
        if is_vacated(entry.state, replicas.get(&node).copied().unwrap_or(0)) {
            count.vacated += 1;
        }
    }
    for ((dc, state), count) in counts {
        let labels = [("dc", dc.to_owned()), ("state", state.name().to_owned())];
        gauge!("anser_members", &labels).set(f64::from(count.all));
        gauge!("anser_vacated_members", &labels).set(f64::from(count.vacated));
    }
}

/// Whether a member has given up all its replicas, so that no partition misses it.
fn is_vacated(state: MemberState, replicas: usize) -> bool {
    match state {
        // A new member has no replica yet, but rebalancing waits for it.
        MemberState::Serving => false,
        MemberState::Drained | MemberState::Leaving | MemberState::Replaced => replicas == 0,
    }
}

/// Records each member's name and last known address, so that a dead member's machine can be found too.
pub(super) fn record_addresses(me: NodeId, own_address: SocketAddr, record: &Record, peers: &Peers) {
    for entry in &record.roster {
        let node = entry.member.node;
        let is_self = node == me;
        let address = if is_self { Some(own_address) } else { peers.get(&node).map(|peer| peer.address) };
        let labels = [
            ("member", entry.name.to_string()),
            ("address", address.map_or_else(|| "unknown".to_owned(), |address| address.to_string())),
            ("dc", entry.dc.to_string()),
            ("zone", entry.zone.as_str().to_owned()),
            ("is_self", is_self.to_string()),
        ];
        gauge!("anser_member_info", &labels).set(1.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_vacated_once_it_has_given_up_its_last_replica() {
        for (state, replicas, expected) in [
            (MemberState::Serving, 0, false),
            (MemberState::Replaced, 1, false),
            (MemberState::Replaced, 0, true),
            (MemberState::Leaving, 1, false),
            (MemberState::Leaving, 0, true),
            (MemberState::Drained, 0, true),
        ] {
            assert_eq!(is_vacated(state, replicas), expected, "{state:?} with {replicas} replicas");
        }
    }
}
