//! The messages about usage: their samples, and the bounds of their sizes.

use super::samples::node;
use crate::client::{ClientReply, ClientRequest, Outcome};
use crate::keyspace_limit::{KeyspaceLimit, KeyspaceSize};
use crate::quorum::sync::SyncReply;
use crate::usage::{Activity, KeyspaceUsage, MemberUsage, UsageDetails, UsageReport, UsageSummary};
use crate::{Body, TrafficClass};
use anser_model::{Hlc, KeyspaceId, KeyspaceName};

pub(super) fn samples() -> Vec<Body> {
    let mut activity = Activity { errors: 1, ..Activity::default() };
    activity.latency[1][2] = 300;
    let member = MemberUsage {
        release: [0, 7, 1],
        requests: 2,
        errors: 3,
        cpu_millicores: Some(4),
        cores: 5,
        resident_bytes: Some(6),
        memory_target_bytes: 7,
        stored_bytes: 8,
        disk_free_bytes: 9,
        disk_size_bytes: 10,
    };
    let keyspaces = vec![KeyspaceUsage { keyspace: KeyspaceId(2), bytes: 11, requests: 12 }];
    let details = UsageDetails { members: vec![(node(1), member)], keyspaces: keyspaces.clone() };
    let summary = UsageSummary { reporting: 13, activity: activity.clone(), details: Some(details) };
    let report = UsageReport { activity, member, keyspaces, is_watched: true };
    let size =
        KeyspaceSize { name: KeyspaceName::default(), bytes: 300, reached: Some(KeyspaceLimit::Quota) };
    let outcome = Outcome::KeyspaceSizes(vec![size]);
    let full = [(KeyspaceId(2), KeyspaceLimit::Quota), (KeyspaceId(300), KeyspaceLimit::Margin)];
    vec![
        Body::Synced(SyncReply::UsageReport(Box::new(report))),
        Body::Synced(SyncReply::UsageSummary(Box::new(summary))),
        Body::Client(ClientRequest::DescribeKeyspaceSizes),
        Body::ClientReply(ClientReply { clock: Hlc::from_ms(12), outcome }),
        Body::Synced(SyncReply::FullKeyspaces(full.into())),
    ]
}

#[test]
fn usage_that_may_not_fit_the_control_lane_takes_a_data_lane() {
    let activity = Activity { latency: [[u64::MAX; 18]; 5], errors: u64::MAX };
    let keyspace = KeyspaceUsage { keyspace: KeyspaceId(u32::MAX), bytes: u64::MAX, requests: u64::MAX };
    let member = MemberUsage {
        release: [u16::MAX; 3],
        requests: u64::MAX,
        errors: u64::MAX,
        cpu_millicores: Some(u32::MAX),
        cores: u32::MAX,
        resident_bytes: Some(u64::MAX),
        memory_target_bytes: u64::MAX,
        stored_bytes: u64::MAX,
        disk_free_bytes: u64::MAX,
        disk_size_bytes: u64::MAX,
    };
    for (rows, class) in
        [(0, TrafficClass::Control), (100, TrafficClass::Control), (1000, TrafficClass::Data)]
    {
        let keyspaces = vec![keyspace; rows];
        let details = UsageDetails { members: vec![(node(1), member); rows], keyspaces: keyspaces.clone() };
        let summary =
            UsageSummary { reporting: u32::MAX, activity: activity.clone(), details: Some(details) };
        let report = UsageReport { activity: activity.clone(), member, keyspaces, is_watched: true };
        assert!(postcard::to_allocvec(&summary).unwrap().len() <= summary.encoded_bytes_max());
        assert!(postcard::to_allocvec(&report).unwrap().len() <= report.encoded_bytes_max());
        assert_eq!(Body::Synced(SyncReply::UsageSummary(Box::new(summary))).class(), class);
        assert_eq!(Body::Synced(SyncReply::UsageReport(Box::new(report))).class(), class);
    }
}
