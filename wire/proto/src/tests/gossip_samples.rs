//! One sample of every gossip message.

use super::samples::{node, rumours};
use crate::quorum::gossip::{DirectoryCheck, DirectoryMark, Gossip, RememberedMark, RingBallot};
use crate::{Body, Version};
use anser_model::ring::RecordDelta;
use anser_model::{DirectoryId, RingVersion};
use bytes::Bytes;

fn mark() -> DirectoryMark {
    DirectoryMark { directory: DirectoryId([9; 16]), records: 300, trust: DirectoryCheck::Verified }
}

pub(super) fn gossip() -> Vec<Body> {
    let all = [
        Gossip::Probe { rumours: rumours(), mark: DirectoryMark::default() },
        Gossip::ProbeAck { rumours: Vec::new(), mark: mark(), remembered: RememberedMark::Records(300) },
        Gossip::IndirectProbe { target: node(5), rumours: rumours() },
        Gossip::IndirectProbeAck { target: node(5), rumours: Vec::new() },
        Gossip::PushPull { rumours: rumours() },
        Gossip::PushPullReply { rumours: Vec::new() },
        Gossip::PullRing { have: RingVersion(1) },
        Gossip::PushRing { records: vec![Bytes::from_static(b"record"), Bytes::new()] },
        Gossip::QueryClock,
        Gossip::QueryClockReply { wall_ms: 1_700_000_000_000, cluster: Version::TWO },
        Gossip::Prepare { ring_version: RingVersion(2), ballot: ballot() },
        Gossip::Promised { ballot: ballot(), accepted: None },
        Gossip::Promised {
            ballot: ballot(),
            accepted: Some(Box::new((ballot(), Bytes::from_static(b"record")))),
        },
        Gossip::Accept { ballot: ballot(), record: Bytes::from_static(b"record") },
        Gossip::Accepted { ballot: ballot() },
        Gossip::BallotRejected { by: ballot() },
        Gossip::MoveReport {
            ring_version: RingVersion(3),
            complete_moves: vec![0, 300],
            failed_moves: vec![1],
        },
        Gossip::ReadyToLeave { ring_version: RingVersion(300) },
        Gossip::Removed,
        Gossip::RemovedWithProof { proof: [9; 32] },
        Gossip::PushRingDelta {
            base: RingVersion(300),
            delta: RecordDelta::between(&[7; 40], &[&b"new"[..], &[7; 40]].concat().into()),
        },
        Gossip::Stuttering { ttl_ms: 6_000 },
        Gossip::HandedOff { directory: anser_model::DirectoryId([4; 16]), asked_at: RingVersion(300) },
    ];
    all.into_iter().map(Body::Gossip).collect()
}

fn ballot() -> RingBallot {
    RingBallot { number: 300, proposer: node(3), draw: u64::MAX }
}
