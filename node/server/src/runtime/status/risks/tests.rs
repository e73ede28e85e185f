//! The lines and the JSON that describe risk reports.

use super::*;
use anser_proto::risk::{CertificateRisks, ScrubStatus};
use serde_json::json;

const HOUR_MS: u64 = 3_600_000;
const NOW_MS: u64 = 1000 * HOUR_MS;

/// The reports of the members `n1`, `n2` and so on. Only keyspace 2 exists.
fn members(reports: &[RiskReport]) -> Vec<MemberRisks> {
    let context = RiskContext {
        now_ms: NOW_MS,
        is_site_down: false,
        last_removal_ms: None,
        member: &|node| format!("n{}", node.0[0]),
        keyspace: &|id| (id.0 == 2).then(|| "jobs".to_owned()),
    };
    (1..).zip(reports).map(|(id, report)| MemberRisks::new(&NodeId([id; 16]), report, &context)).collect()
}

fn lines(reports: &[RiskReport]) -> Vec<String> {
    Risk::list(&members(reports)).into_iter().map(|risk| risk.message).collect()
}

fn scrubbed(hours_ago: u64, has_finished: bool) -> RiskReport {
    let since_ms = NOW_MS - hours_ago * HOUR_MS;
    let scrub = Some(ScrubStatus { since_ms, has_finished, due_at_ms: since_ms + HOUR_MS });
    RiskReport { scrub, ..RiskReport::default() }
}

fn lost(keyspace: u32, hours_ago: u64) -> RiskReport {
    let page =
        anser_proto::risk::LostPage { keyspace: KeyspaceId(keyspace), at_ms: NOW_MS - hours_ago * HOUR_MS };
    RiskReport { lost_page: Some(page), ..RiskReport::default() }
}

fn paused(hours: u64) -> RiskReport {
    let members = vec![NodeId([9; 16])];
    let pause =
        GcPauseReport { cause: GcPauseCause::MemberDown, members, since_ms: NOW_MS - hours * HOUR_MS };
    RiskReport { gc_pause: Some(pause), ..RiskReport::default() }
}

#[test]
fn new_healthy_members_have_no_line() {
    assert_eq!(lines(&[RiskReport::default(), scrubbed(0, false)]), [""; 0]);
}

#[test]
fn oldest_scrub_is_shown_until_one_is_overdue() {
    assert_eq!(
        lines(&[scrubbed(1, true), scrubbed(25, true)]),
        ["last scrub: 25 h ago on n2, the oldest that a member reports"]
    );
    assert!(lines(&[scrubbed(1, true), scrubbed(26, false)])[0].contains("overdue by more than a day on n2"));
}

#[test]
fn lost_page_is_shown_for_a_day_while_its_keyspace_exists() {
    assert!(lines(&[lost(2, 23)])[0].contains("23 h ago, in keyspace jobs"));
    assert_eq!(lines(&[lost(2, 24), lost(3, 1)]), [""; 0]);
}

#[test]
fn pauses_with_one_cause_share_a_line_of_bounded_length() {
    assert_eq!(
        lines(&[1, 2, 72, 4, 5, 6, 7].map(paused)),
        [
            "tombstone GC has been paused for 3 days on n1, n2, n3, n4, n5 and 2 more, because a member is down (n9); \
          start it, or remove it"
        ]
    );
}

#[test]
fn pause_during_the_outage_of_a_site_advises_no_removal() {
    let context = RiskContext {
        now_ms: NOW_MS,
        is_site_down: true,
        last_removal_ms: Some(NOW_MS),
        member: &|_| "n1".to_owned(),
        keyspace: &|_| None,
    };
    let risks = Risk::list([&MemberRisks::new(&NodeId([1; 16]), &paused(1), &context)]);
    let line = &risks[0].message;
    assert!(line.contains("leave its nodes in the ring") && !line.contains("remove"), "{line}");
}

#[test]
fn pause_that_has_outlasted_a_removal_advises_earlier_removals() {
    let advises = |removed_hours_ago: u64| {
        let context = RiskContext {
            now_ms: NOW_MS,
            is_site_down: false,
            last_removal_ms: Some(NOW_MS - removed_hours_ago * HOUR_MS),
            member: &|_| "n1".to_owned(),
            keyspace: &|_| None,
        };
        let risks = Risk::list([&MemberRisks::new(&NodeId([1; 16]), &paused(80), &context)]);
        risks[0].message.contains("shorten `remove_after`")
    };
    assert_eq!([7, 81].map(advises), [true, false]);
}

#[test]
fn holes_that_wait_for_sources_come_first() {
    let holes = |holes, stuck_partitions| RiskReport {
        corruption: CorruptionReport { holes, stuck_partitions, found: 3, repaired: 3 - u64::from(holes) },
        ..paused(1)
    };
    let kinds = |reports: &[RiskReport]| {
        Risk::list(&members(reports)).iter().map(|risk| risk.kind).collect::<Vec<_>>()
    };
    assert_eq!(kinds(&[holes(0, 0)]), ["gc_paused", "corruption"]);
    assert_eq!(kinds(&[holes(0, 0), holes(2, 1)]), ["stuck_holes", "corruption", "gc_paused"]);
    let lines = lines(&[holes(0, 0), holes(2, 1)]);
    assert!(lines[0].contains("1 partition replicas on n2") && lines[0].contains("accept-loss"), "{lines:?}");
    assert!(lines[1].starts_with("corruption: 6 holes found, 4 repaired and 2 open on n1, n2;"), "{lines:?}");
}

#[test]
fn certificate_lines_name_the_members_and_the_first_expiry() {
    let report = |certificates| RiskReport { certificates, ..RiskReport::default() };
    let own = |at_ms| report(CertificateRisks { expires_at_ms: Some(at_ms), ..CertificateRisks::default() });
    let other = CertificateRisks {
        expires_at_ms: None,
        ca_expires_at_ms: Some(NOW_MS + 72 * HOUR_MS),
        is_reload_refused: true,
    };
    let found = lines(&[own(NOW_MS + 9 * HOUR_MS), own(NOW_MS + 5 * HOUR_MS), report(other)]);
    assert!(found[0].contains("of n1, n2, the first of which expires in 5 h"), "{found:?}");
    assert!(
        found[1].contains("a CA on n3 expires in 3 days") && found[2].contains("files on n3"),
        "{found:?}"
    );
    assert_eq!(Risk::list(&members(&[own(NOW_MS - 1)]))[0].severity, Severity::Critical);
}

#[test]
fn json_has_names_and_ages() {
    let report = RiskReport { scrub: scrubbed(2, true).scrub, lost_page: lost(2, 1).lost_page, ..paused(3) };
    let expected = json!([{
        "corruption": { "holes": 0, "stuck_partitions": 0, "found": 0, "repaired": 0 },
        "scrub": { "age_seconds": 7200, "is_overdue": false },
        "lost_page": { "keyspace": "jobs", "age_seconds": 3600 },
        "gc_pause": { "cause": "member_down", "waits_for": ["n9"], "age_seconds": 10800 },
        "certificates": { "expires_in_seconds": null, "ca_expires_in_seconds": null, "is_reload_refused": false },
    }]);
    assert_eq!(json!(members(&[report])), expected);
}
