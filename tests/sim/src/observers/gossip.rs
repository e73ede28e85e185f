//! Checks that the ring versions and incarnations in a node's gossip never decrease.

use super::View;
use crate::invariants::incarnations_grow::{self, Announcement};
use crate::invariants::ring_versions_grow;
use crate::recorder::{Invariant, Situation};
use anser_model::{Member, RingVersion};
use anser_proto::quorum::gossip::{Gossip, Rumour};
use anser_proto::{Body, Envelope};
use std::collections::BTreeMap;

/// The last gossip of a node about itself.
#[derive(Default)]
struct Sent {
    ring_version: RingVersion,
    announcement: Announcement,
}

/// Follows the nodes' gossip about themselves.
#[derive(Default)]
pub(crate) struct Announcements {
    /// By member, and by whether its directory is stale. A node with an empty or a stale directory may repeat
    /// an incarnation, which its peers refute.
    sent: BTreeMap<(Member, bool), Sent>,
}

impl Announcements {
    /// Checks a message between membership actors.
    pub(super) fn observe(&mut self, view: &mut View<'_>, n: usize, envelope: &Envelope) {
        let node = &view.nodes[n];
        let sent = self.sent.entry((node.entry.member, node.is_stale)).or_default();
        let result = ring_versions_grow::check(sent.ring_version, envelope.ring_version);
        view.recorder.verify(Invariant::RingVersionsGrow, result);
        sent.ring_version = envelope.ring_version;
        let rumours: &[Rumour] = match &envelope.body {
            Body::Gossip(
                Gossip::Probe { rumours, .. }
                | Gossip::ProbeAck { rumours, .. }
                | Gossip::IndirectProbe { rumours, .. }
                | Gossip::IndirectProbeAck { rumours, .. }
                | Gossip::PushPull { rumours }
                | Gossip::PushPullReply { rumours },
            ) => rumours,
            _ => &[],
        };
        if let Some(own) = rumours.iter().find(|rumour| rumour.node == node.id()) {
            let before = sent.announcement;
            let boot = node.boot;
            let now = Announcement { boot, incarnation: own.incarnation };
            if before.boot == boot && now.incarnation > before.incarnation {
                view.recorder.sometimes(Situation::Refuted);
            }
            view.recorder.verify(Invariant::IncarnationsGrow, incarnations_grow::check(before, now));
            sent.announcement = now;
        }
    }
}
