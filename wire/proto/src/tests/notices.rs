//! The notices about a whole node: their samples, and their size limit.

use super::samples::node;
use crate::Body;
use crate::client::{ClientReply, ClientRequest, Outcome};
use crate::damage::{DamageCause, DamageReport, HoleState, HoleWait, KeyspaceDamage};
use crate::frame::LANE_FRAME_BYTES_MAX;
use crate::quorum::cut::CutReport;
use crate::quorum::sync::{LISTED_PARTITIONS_MAX, MemberCondition, SyncReply};
use crate::risk::{
    CertificateRisks, CorruptionReport, DeadMember, ExpiringClient, GcPauseCause, GcPauseReport,
    HealingOutlook, LostPage, RiskReport, RisksReply, ScrubStatus,
};
use anser_model::ring::{DiskUsage, Guard, HeldHealing, HeldRemoval, NodeName};
use anser_model::{Hlc, KeyspaceId, PartitionId};

fn notice(rebuilding_partitions: Vec<PartitionId>) -> Body {
    let condition = MemberCondition {
        is_disk_full: true,
        is_not_serving: false,
        rebuilding: 2,
        rebuilding_partitions,
        lost: 3,
    };
    Body::Synced(SyncReply::Condition(Box::new(condition)))
}

pub(super) fn samples() -> Vec<Body> {
    let risks = RisksReply {
        now_ms: 12,
        held_healing: vec![held_healing()],
        reports: vec![(node(1), risk_report())],
        rebuilding: vec![(node(2), vec![PartitionId(300)])],
    };
    let clients = vec![ExpiringClient { expires_at_ms: 300, name: "web".into() }];
    let cut = CutReport { unreachable: vec![node(3)] };
    let cuts = Outcome::Cuts(vec![(node(1), cut.clone())]);
    let removals = Outcome::Removals(vec![coming_removal()]);
    let damage = Outcome::Damage(vec![(node(1), damage_report())]);
    vec![
        Body::Synced(SyncReply::BacklogArriving),
        notice(vec![PartitionId(1), PartitionId(300)]),
        Body::Synced(SyncReply::Risks(Box::new(risk_report()))),
        Body::Client(ClientRequest::DescribeRisks),
        Body::ClientReply(ClientReply { clock: Hlc::from_ms(12), outcome: Outcome::Risks(Box::new(risks)) }),
        Body::Synced(SyncReply::Cut(cut)),
        Body::Client(ClientRequest::DescribeCuts),
        Body::ClientReply(ClientReply { clock: Hlc::from_ms(12), outcome: cuts }),
        Body::Client(ClientRequest::DescribeRemovals),
        Body::ClientReply(ClientReply { clock: Hlc::from_ms(12), outcome: removals }),
        Body::Synced(SyncReply::Damage(Box::new(damage_report()))),
        Body::Client(ClientRequest::DescribeDamage),
        Body::ClientReply(ClientReply { clock: Hlc::from_ms(12), outcome: damage }),
        Body::Synced(SyncReply::ExpiringClients(clients.clone())),
        Body::Client(ClientRequest::DescribeExpiringClients),
        Body::ClientReply(ClientReply {
            clock: Hlc::from_ms(12),
            outcome: Outcome::ExpiringClients(clients),
        }),
        Body::Client(ClientRequest::DescribeDeadMembers),
        Body::ClientReply(ClientReply {
            clock: Hlc::from_ms(12),
            outcome: Outcome::DeadMembers(dead_members()),
        }),
    ]
}

/// One member with each outlook.
fn dead_members() -> Vec<DeadMember> {
    let outlooks = [
        HealingOutlook::Scheduled { in_ms: 300 },
        HealingOutlook::Started,
        HealingOutlook::Finished,
        HealingOutlook::Off,
        HealingOutlook::Held(Guard::TooFewNodes),
        HealingOutlook::NoVotingMajority,
        HealingOutlook::SiteDown,
        HealingOutlook::LastReplicas,
    ];
    outlooks.map(|healing| DeadMember::new(NodeName::new("n1").unwrap(), 12, 5, healing)).into()
}

fn damage_report() -> DamageReport {
    let wait =
        HoleWait { state: HoleState::WaitsForAcceptLoss, down: [node(2)].into(), damaged: [node(3)].into() };
    let entry = KeyspaceDamage {
        keyspace: KeyspaceId(9),
        cause: DamageCause::UnknownLogKeys,
        keys: 5,
        ranges: 6,
        wait,
    };
    DamageReport { holes: vec![entry], is_truncated: false, quarantined: vec!["/d".into()] }
}

fn risk_report() -> RiskReport {
    RiskReport {
        disk: Some(DiskUsage { stored_bytes: 1, free_bytes: 2 }),
        corruption: CorruptionReport { holes: 3, stuck_partitions: 4, found: 5, repaired: 6 },
        scrub: Some(ScrubStatus { since_ms: 7, has_finished: true, due_at_ms: 8 }),
        lost_page: Some(LostPage { keyspace: KeyspaceId(9), at_ms: 10 }),
        gc_pause: Some(GcPauseReport { cause: GcPauseCause::NoReply, members: vec![node(3)], since_ms: 11 }),
        certificates: CertificateRisks {
            expires_at_ms: Some(12),
            ca_expires_at_ms: Some(13),
            is_reload_refused: true,
        },
    }
}

/// The disk of `n2` holds back the replacement of `n1`. Only the model constructs this type.
fn held_healing() -> HeldHealing {
    postcard::from_bytes(b"\x03dc1\x01\x02n1\x03\x01\x02n2").unwrap()
}

/// The removal of `n1`, which may share writes with `n2` and three lost directories.
fn coming_removal() -> crate::risk::ComingRemoval {
    let held: HeldRemoval = postcard::from_bytes(b"\x02n1\x00\x01\x02n2\x03").unwrap();
    crate::risk::ComingRemoval { member: held.member.clone(), due_in_ms: 300, held: Some(held) }
}

#[test]
fn largest_condition_fits_the_control_lane() {
    let largest = notice(vec![PartitionId(u16::MAX); LISTED_PARTITIONS_MAX]);
    let mut buffer = vec![0; LANE_FRAME_BYTES_MAX / 2];
    assert!(postcard::to_slice(&largest, &mut buffer).is_ok());
}

#[test]
fn largest_damage_report_fits_the_control_lane() {
    let mut report = damage_report();
    report.holes[0].wait.down = (0..200).map(node).collect();
    report.holes[0].wait.damaged = (0..200).map(node).collect();
    report.holes = vec![report.holes[0].clone(); 200];
    report.quarantined = vec!["é".repeat(2000) + "1"; 200];
    report.truncate();
    assert!(report.is_truncated && report.quarantined[0].ends_with("é1"));
    let mut buffer = vec![0; LANE_FRAME_BYTES_MAX / 2];
    assert!(postcard::to_slice(&report, &mut buffer).is_ok());
}
