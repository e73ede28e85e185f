//! Restores from repositories that cannot give all that was asked for, and their warnings.
//!
//! I-392: a failed request is never taken for damage, so it never selects an older point.
//!
//! I-393: a restore widens access only to a new, empty keyspace that replaces a dropped one, from a
//! repository of the same cluster. A revoked name gains none. Also checked by `tests/repository/undo.py`.
//!
//! I-483: an absent part fails a restore only if the writer of another part has found it at that URL.

use super::super::part::{PartSelection, SelectionOptions};
use super::*;
use crate::backup::repository::search::Damage;
use crate::backup::repository::{Defect, GAP_MS_MIN, SiteChange};
use crate::backup::restore::others::require_complete;
use crate::backup::restore::selection::KeySelection;
use crate::backup::restore::source::OpenedBackup;
use crate::output;
use anser_client::access::Permission;
use serde_json::json;

/// Three rounds, each with a new value.
fn three_rounds() -> History {
    let mut history = History::new();
    for value in ["1", "2", "3"] {
        history.append(Round, vec![put("a", value), BatchEnd]);
    }
    history
}

pub(super) async fn part_at(history: &History, before_ms: u64) -> (PartSelection, SelectionOptions) {
    let options = SelectionOptions {
        query: PointQuery { before_ms: Some(before_ms), generation: None },
        per_key: true,
        needs_all_parts: true,
        keyspaces: Vec::new(),
        identities: Vec::new(),
        rules: RulesUse::Report,
        overwrites: false,
        scratch: PathBuf::new(),
        clock: NodesClock::default(),
    };
    let part = PartSelection::open(Repository::open(history.url()).unwrap(), &options).await.unwrap();
    (part, options)
}

pub(super) async fn warnings_at(history: &History, before_ms: u64) -> String {
    let (part, options) = part_at(history, before_ms).await;
    warnings::of_points(&part, &options).join("\n")
}

#[tokio::test]
async fn damage_leaves_the_newest_intact_point_and_names_its_time() {
    type Harm = fn(&History);
    let cases: [(Harm, u64); 5] = [
        (|history| history.corrupt_body(3), 2),
        (|history| history.corrupt_body(2), 1),
        (|history| std::fs::write(history.path(3), "").unwrap(), 2),
        (|history| std::fs::remove_file(history.path(2)).unwrap(), 1),
        (|history| _ = std::fs::copy(history.path(1), history.path(3)).unwrap(), 2),
    ];
    for (harm, intact_ms) in cases {
        let history = three_rounds();
        harm(&history);
        let advice = format!("--before {}", output::utc_ms(intact_ms));
        let VerifiedPoints { points, shortfall } = history.select(Round, 9, false).await.unwrap();
        assert!(shortfall.unwrap().line.contains(&advice));
        let fallback = points[0].keyspaces().remove(0);
        let advised = history.verified(Round, intact_ms).await.unwrap().keyspaces().remove(0);
        assert_eq!(fallback.identity(), advised.identity());
        assert!(advised.is_complete && !fallback.is_complete);
        // An older state must not replace live keys.
        assert!(history.select(Round, 9, true).await.map(drop).unwrap_err().line.contains(&advice));
    }
}

#[tokio::test]
async fn verification_is_told_the_last_intact_time() {
    let empty = History::new();
    let repository = Repository::open(empty.url()).unwrap();
    assert_eq!(repository.intact_until(None).await, Ok(None));
    let history = three_rounds();
    let repository = Repository::open(history.url()).unwrap();
    assert_eq!(repository.intact_until(None).await, Ok(Some(3)));
    // If the second segment is unlinked, the first may be the foreign one.
    for (segment, defect, expected) in [
        (3, Defect::Corrupt, Some(2)),
        (1, Defect::Corrupt, None),
        (3, Defect::Unlinked, Some(2)),
        (2, Defect::Unlinked, None),
    ] {
        let damage = Damage { generation: 1, segment, defect, description: String::new() };
        assert_eq!(repository.intact_until(Some(damage)).await, Ok(expected), "{segment} {defect}");
    }
}

#[tokio::test]
async fn damaged_exact_point_costs_no_other_point() {
    let mut history = History::new();
    for (kind, value) in [(Round, "1"), (Exact, "2"), (Round, "3"), (Exact, "4")] {
        history.append(kind, vec![put("a", value), BatchEnd]);
    }
    history.corrupt_body(2);
    assert_eq!(history.restore(Round, 9).await, "a=3");
    assert_eq!(history.restore(Exact, 9).await, "a=4");
}

#[tokio::test]
async fn unfinished_keyspace_blocks_no_other() {
    let mut history = three_rounds();
    history.last.progress.keyspaces.push(KeyspaceProgress::new(KeyspaceId(2)));
    history.append(Round, vec![BatchEnd]);
    let VerifiedPoints { points, shortfall } = history.select(Round, 9, true).await.unwrap();
    assert!(shortfall.unwrap().line.contains("keyspace db2 is not restored"));
    assert_eq!(points[0].header().keyspaces.len(), 1);
    assert!(points[0].keyspaces()[0].is_complete);
}

#[tokio::test]
async fn keyspace_that_needs_per_key_stops_the_restore_before_its_first_write() {
    let mut history = three_rounds();
    history.append(Exact, vec![BatchEnd]);
    let round = history.last.progress.newest_round;
    history.last.progress.keyspaces.push(KeyspaceProgress { round, ..KeyspaceProgress::new(KeyspaceId(2)) });
    history.append(Round, vec![BatchEnd]);
    let refusal = history.select(Exact, 9, false).await.map(drop).unwrap_err();
    assert!(refusal.line.contains("keyspace db2 is not restored") && refusal.line.contains("--per-key"));
    assert!(history.select(Round, 9, false).await.unwrap().shortfall.is_none());
}

#[tokio::test]
async fn segment_that_cannot_be_read_is_no_damage() {
    let mut history = three_rounds();
    // This release cannot read a segment of version 2.
    let mut newer = b"\x89ANSERSG\x02\0\0\0\0".to_vec();
    newer.extend(*blake3::hash(&newer).as_bytes());
    std::fs::write(history.path(3), newer).unwrap();
    assert!(history.select(Round, 9, false).await.map(drop).unwrap_err().line.contains("newer anser"));
    // It is in the way only of the keyspaces that a complete successor lacks.
    history.last = history.last.next_origin();
    history.last.progress.complete_ms = Some(1);
    history.last.progress.keyspaces.push(KeyspaceProgress::new(KeyspaceId(1)));
    history.append(Round, vec![put("a", "4"), BatchEnd]);
    assert_eq!(history.restore(Round, 9).await, "a=4");
    history.last.progress.keyspaces.push(KeyspaceProgress::new(KeyspaceId(2)));
    history.append(Round, vec![BatchEnd]);
    assert!(history.select(Round, 9, false).await.map(drop).unwrap_err().line.contains("newer anser"));
}

#[tokio::test]
async fn gap_and_change_of_site_cause_warnings() {
    let mut history = three_rounds();
    assert_eq!(warnings_at(&history, 3 + GAP_MS_MIN).await, "");
    assert!(warnings_at(&history, 4 + GAP_MS_MIN).await.contains("older than the requested time"));
    let change = SiteChange { from: Some("east".to_owned()), before_ms: 3 };
    history.last.progress.keyspaces[0].site_change = Some(change);
    history.append(Round, vec![BatchEnd]);
    let advice = format!("data centre east is restored by --before {}", output::utc_ms(3));
    assert!(warnings_at(&history, 4).await.contains(&advice));
    assert_eq!(warnings_at(&history, 3).await, "");
    // A point that can lack saved keys allows no deletes.
    for (before_ms, is_complete) in [(3, true), (4, false)] {
        assert_eq!(history.verified(Round, before_ms).await.unwrap().keyspaces()[0].is_complete, is_complete);
    }
    let point = history.verified(Round, 4).await.unwrap();
    let sources = [OpenedBackup::of_point(history.url(), point)];
    let definitions = &sources[0].header().keyspaces;
    let summaries = [BackupSummary::default()];
    let refusal = require_complete(&sources, &summaries, &KeySelection::default(), definitions).unwrap_err();
    assert!(refusal.line.contains(&format!("--before {}", output::utc_ms(3))), "{refusal}");
    assert!(refusal.line.contains("new repository"), "{refusal}");
}

#[tokio::test]
async fn damaged_rules_of_the_requested_time_fail_a_restore_of_intact_keys() {
    type Harm = fn(&History);
    // Each harm, and the earliest time that may include the hidden rules.
    let cases: [(Harm, u64); 2] = [
        (|history| history.corrupt_body(4), 4),
        (|history| std::fs::write(history.path(4), "").unwrap(), u64::MAX),
    ];
    for (harm, lost_ms) in cases {
        let mut history = three_rounds();
        history.access = serde_json::from_str(r#"{ "thief": "Revoked" }"#).unwrap();
        // No round needs this segment.
        history.append(Exact, vec![BatchEnd]);
        harm(&history);
        let VerifiedPoints { points, shortfall } = history.select(Round, lost_ms, false).await.unwrap();
        assert_eq!(points[0].keyspaces()[0].point.ended_ms, 3);
        assert!(shortfall.unwrap().line.contains("only older grants and revocations"));
        assert_eq!(history.restore(Round, 3).await, "a=3");
    }
}

#[tokio::test]
async fn lost_part_fails_a_restore_that_names_no_parts() {
    let mut history = History::new();
    history.last.part = "1/2".parse().unwrap();
    history.append(Round, vec![put("a", "1"), BatchEnd]);
    // The other writer may have its own URL.
    assert_eq!(history.select(Round, 2, false).await.unwrap().shortfall, None);
    history.last.progress.parts_found = 2;
    history.append(Round, vec![BatchEnd]);
    let VerifiedPoints { points, shortfall } = history.select(Round, 2, false).await.unwrap();
    assert_eq!(points.len(), 1);
    assert!(shortfall.unwrap().line.contains("part 2/2"));
    let args = PointArgs { part: vec![history.last.part], ..point_args(Round, 2) };
    assert_eq!(history.select_with(&args, RulesUse::Restore, false).await.unwrap().shortfall, None);
}

#[tokio::test]
async fn newest_rules_of_any_part_apply() {
    for stopped in ["1/2", "2/2"] {
        let mut history = History::new();
        let origin = history.last.clone();
        for part in ["1/2", "2/2"] {
            history.last = Preamble { part: part.parse().unwrap(), ..origin.clone() };
            let granted = json!({ "thief": { "Granted": { "db1": "Write" } } });
            history.access = serde_json::from_str(&granted.to_string()).unwrap();
            history.append(Round, vec![BatchEnd]);
            if part != stopped {
                history.access = serde_json::from_str(r#"{ "thief": "Revoked" }"#).unwrap();
                history.append(Round, vec![BatchEnd]);
            }
        }
        let points = history.select(Round, 1, false).await.unwrap().points;
        let rules = SavedRules::newest(points.iter().map(OpenedPoint::rules)).unwrap();
        assert_eq!(rules.grants_of(&KeyspaceName::new("db1").unwrap()), [], "{stopped}");
    }
}

#[tokio::test]
async fn only_a_dropped_keyspace_takes_its_grants_from_the_point() {
    for is_dropped in [true, false] {
        let mut history = History::new();
        let writer = json!({ "Granted": { "db1": "Write" } });
        let earlier = json!({ "shop": writer, "thief": writer, "tool": writer });
        history.access = serde_json::from_str(&earlier.to_string()).unwrap();
        history.append(Round, vec![BatchEnd]);
        let newest = json!({ "shop": { "Granted": {} }, "thief": "Revoked" });
        history.access = serde_json::from_str(&newest.to_string()).unwrap();
        history.last.progress.keyspaces[0].id = KeyspaceId(2);
        history.last.progress.existing = if is_dropped { Vec::new() } else { vec![KeyspaceId(1)] };
        history.append(Round, vec![BatchEnd]);
        let rules = history.verified(Round, 1).await.unwrap().rules();
        let grants = rules.grants_of(&KeyspaceName::new("db1").unwrap());
        let grants: Vec<_> = grants.iter().map(|(name, permission)| (name.as_str(), *permission)).collect();
        assert_eq!(grants, if is_dropped { vec![("shop", Permission::Write)] } else { Vec::new() });
    }
}

#[tokio::test]
async fn duration_and_age_follow_the_clock_of_the_nodes() {
    let history = three_rounds();
    // This machine is decades ahead of the nodes.
    let local_ms = now_ms();
    let clock = NodesClock::with_offset(2 - local_ms.cast_signed());
    let args = PointArgs { before: Some(RequestedTime::Relative(local_ms)), ..point_args(Round, 0) };
    let request = PointRequest {
        keyspaces: &[],
        rules: RulesUse::Report,
        overwrites: true,
        retry_for: Duration::ZERO,
        clock,
    };
    let verified = args.select(history.url(), request).await.unwrap().verify(clock).await.unwrap();
    let point = verified.points[0].keyspaces().remove(0);
    assert_eq!(point.point.ended_ms, 2);
    assert!(point.selected_ms <= clock.now_ms());
}

#[tokio::test]
async fn copy_warns_of_its_distance_from_the_requested_time() {
    let mut history = three_rounds();
    history.last.progress.keyspaces[0].is_copied = true;
    history.append(Round, vec![BatchEnd]);
    assert_eq!(history.verified(Round, 3).await.unwrap().keyspaces()[0].copy_warning(true), None);
    let warning = history.verified(Round, 30_004).await.unwrap().keyspaces()[0].copy_warning(true).unwrap();
    assert!(warning.contains("30 seconds older") && warning.contains("deleted"), "{warning}");
}
