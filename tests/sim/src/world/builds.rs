//! Builds of two versions in one cluster: who says hello to whom, and what they may say to each other.

use super::World;
use crate::coverage::Situation;
use crate::invariants::only_what_is_understood;
use crate::verdicts::Invariant;
use anser_machine::Fact;
use anser_proto::{Body, Version};

impl World {
    /// Something of another node arrives. With the first of its process comes its hello, which says what both speak.
    pub(super) fn meet(&mut self, from: usize, to: usize, body: &Body) {
        let version = self.nodes[from].speaks.min(self.nodes[to].speaks);
        self.judge(Invariant::OnlyWhatIsUnderstood, only_what_is_understood::check(body, version));
        let boot = self.nodes[from].boot;
        if self.nodes[to].met.insert(from, boot) != Some(boot) {
            if self.nodes[from].speaks != self.nodes[to].speaks {
                self.coverage.sometimes(Situation::MixedBuilds);
            }
            let node = self.nodes[from].id();
            self.publish(to, &Fact::PeerSpeaks { node, version });
        }
    }

    /// A node knows what all members speak: none of them may be of an older build.
    pub(super) fn see_conclusion(&mut self, n: usize, version: Version) {
        let at = self.now();
        self.journal.line(at, || format!("node {n} knows that all members speak version {version}"));
        self.coverage.sometimes(Situation::Upgraded);
        let durable = self.nodes[n].disk.left_to() >= version;
        let oldest = self.members().into_iter().map(|n| self.nodes[n].speaks).min().unwrap_or(Version::ONE);
        let result = only_what_is_understood::check_conclusion(version, oldest, durable);
        self.judge(Invariant::OnlyWhatIsUnderstood, result);
        if self.all_have_concluded(Version::TWO) && self.truth.by_age_from.is_none() {
            self.truth.by_age_from = Some(self.truth.writes.len());
        }
    }

    /// Whether every node knows that all speak the newest version.
    pub fn all_are_upgraded(&self) -> bool {
        self.all_have_concluded(Version::NEWEST)
    }

    fn all_have_concluded(&self, version: Version) -> bool {
        self.members().into_iter().all(|n| self.nodes[n].disk.left_to() >= version)
    }
}
