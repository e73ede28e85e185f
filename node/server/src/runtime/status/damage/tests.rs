//! The words, JSON and gauges that describe damage.

use super::*;
use anser_proto::damage::{HoleWait, KeyspaceDamage};
use serde_json::json;

fn report(state: HoleState, down: &[u8], damaged: &[u8]) -> DamageReport {
    let nodes = |ids: &[u8]| ids.iter().map(|id| NodeId([*id; 16])).collect();
    let wait = HoleWait { state, down: nodes(down), damaged: nodes(damaged) };
    let entry =
        KeyspaceDamage { keyspace: KeyspaceId(1), cause: DamageCause::LogRecord, keys: 7, ranges: 0, wait };
    DamageReport { holes: vec![entry], ..DamageReport::default() }
}

fn described(reports: &[DamageReport]) -> DiskDamage {
    let nodes: Vec<NodeId> = (1..=100).map(|id| NodeId([id; 16])).collect();
    DiskDamage::new(nodes.iter().zip(reports), |node| format!("n{}", node.0[0]), |_| Some("bank".to_owned()))
}

#[test]
fn line_names_the_damage_and_what_it_waits_for() {
    let table = [
        (report(HoleState::Filling, &[], &[]), "are being filled"),
        (report(HoleState::WaitsForSpace, &[], &[]), "wait for free disk space there"),
        (report(HoleState::WaitsForNodes, &[2], &[3]), "wait for other nodes (down: n2; damaged too: n3)"),
        (
            report(HoleState::WaitsForAcceptLoss, &[], &[]),
            "wait for `anser cluster accept-loss` (no other replica)",
        ),
    ];
    let start = "damage: n1 refuses up to 7 keys of keyspace bank, because of lost commit log records";
    for (report, wait) in table {
        assert_eq!(described(&[report]).risks()[0].message, format!("{start}; they {wait}"));
    }
}

#[test]
fn lines_are_bounded_and_start_with_the_most_urgent() {
    assert!(described(&[]).risks().is_empty());
    let filling = DamageReport { quarantined: vec!["/d".to_owned()], ..report(HoleState::Filling, &[], &[]) };
    let mut reports = vec![filling; 50];
    reports.push(report(HoleState::WaitsForNodes, &[2], &[]));
    let risks = described(&reports).risks();
    assert_eq!((risks.len(), risks[0].severity), (LINES_MAX + 2, Severity::Critical));
    let last = &risks[LINES_MAX + 1].message;
    assert!(last.starts_with("quarantined: /d on n1, ") && last.contains("and 45 more"), "{last}");
}

#[test]
fn json_and_gauges_have_stable_names() {
    let damage = described(&[report(HoleState::WaitsForNodes, &[2], &[])]);
    let entry = json!({
        "member": "n1", "keyspace": "bank", "cause": "log_record", "keys": 7, "ranges": 0,
        "state": "waits_for_nodes", "down": ["n2"], "damaged": [],
    });
    assert_eq!(json!(damage), json!({ "holes": [entry], "is_truncated": false, "quarantined": [] }));
    let page = crate::metrics::snapshot(|| damage.record_gauges());
    let labels = r#"{keyspace="bank",cause="log_record",state="waits_for_nodes",sources="down: n2"}"#;
    assert!(page.contains(&format!("anser_hole_keys{labels} 7")), "{page}");
}
