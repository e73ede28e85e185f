//! Mixed-version clusters: simulates the protocol version handshake, and checks that nodes respect its
//! result.

use super::World;
use crate::invariants::protocol_version_is_respected;
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Situation;
use anser_machine::Fact;
use anser_proto::{Body, Version};

impl World {
    /// Checks a peer's message against the negotiated version. The first message of each process implies the
    /// handshake, which publishes that version.
    pub(super) fn handshake(&mut self, from: usize, to: usize, body: &Body) {
        let version = self.nodes[from].protocol.min(self.nodes[to].protocol);
        self.verify(
            Invariant::ProtocolVersionIsRespected,
            protocol_version_is_respected::check(body, version),
        );
        let boot = self.nodes[from].boot;
        if self.nodes[to].handshakes.insert(from, boot) != Some(boot) {
            if self.nodes[from].protocol != self.nodes[to].protocol {
                self.coverage.sometimes(Situation::MixedBuilds);
            }
            let node = self.nodes[from].id();
            self.publish(to, &Fact::PeerProtocol { node, version });
        }
    }

    /// Checks a node's adoption of a cluster protocol version: no member may run an older one.
    pub(super) fn observe_adoption(&mut self, n: usize, version: Version) {
        self.log(|| format!("node {n} adopts cluster protocol version {version}"));
        self.coverage.sometimes(Situation::Upgraded);
        let durable = self.nodes[n].disk.min_version() >= version;
        let oldest =
            self.members().into_iter().map(|n| self.nodes[n].protocol).min().unwrap_or(Version::OLDEST);
        let result = protocol_version_is_respected::check_adoption(version, oldest, durable);
        self.verify(Invariant::ProtocolVersionIsRespected, result);
    }

    /// Whether every member has adopted the newest protocol version.
    pub fn all_are_upgraded(&self) -> bool {
        self.all_have_adopted(Version::NEWEST)
    }

    pub fn all_have_adopted(&self, version: Version) -> bool {
        self.members().into_iter().all(|n| self.nodes[n].disk.min_version() >= version)
    }
}
