//! The access rules of repositories that have lost some, and the advice for missing grants.
//!
//! I-460: a restore that applies older access rules than a generation records says so, and fails if the lost
//! ones are from the requested time or earlier.
//!
//! I-481: ring versions order the access rules of parts. Times decide only if a version is unknown or equal.
//!
//! I-482: a damaged segment counts as a loss of access rules, unless an intact one has its ring version.
//!
//! I-462: a restore advises a grant only from the newest rules, and never for an existing keyspace that has
//! grants.

use super::*;
use crate::backup::repository::{GAP_MS_MIN, Timeline};
use serde_json::{Value, json};

fn list(rules: &Value) -> AccessList {
    serde_json::from_str(&rules.to_string()).unwrap()
}

fn writer() -> Value {
    json!({ "Granted": { "db1": "Write" } })
}

/// Three generations of two rounds each. The second revokes a name, and the third's writer saves no rules.
fn history_with_revocation(has_lineage: bool) -> History {
    let mut history = History::new();
    let rules = [Some(json!({ "thief": writer() })), Some(json!({ "thief": "Revoked" })), None];
    for (start_ms, rules) in [0, 10, 20].into_iter().zip(rules) {
        history.start_ms = start_ms;
        history.saves_access = rules.is_some();
        history.access = rules.as_ref().map(list).unwrap_or_default();
        history.last.progress.complete_ms = Some(start_ms + 1);
        history.append(Round, vec![put("a", "first"), BatchEnd]);
        history.append(Round, vec![put("a", "second"), BatchEnd]);
        history.start_generation();
        // Retention can explain a missing generation, but never missing rules.
        let lineage = history.last.progress.lineage.filter(|_| has_lineage);
        history.last.progress.lineage = lineage.map(|it| Lineage { keep_for_ms: Some(1), ..it });
    }
    history
}

async fn select(history: &History, before_ms: u64, rules: RulesUse) -> VerifiedPoints {
    history.select_with(&point_args(Round, before_ms), rules, false).await.unwrap()
}

#[tokio::test]
async fn lost_rules_fail_a_restore_of_intact_keys() {
    let removals: [&[&str]; 3] = [&["0000000002"], &["0000000002/0000000002"], &["0000000001", "0000000002"]];
    for removed in removals {
        let history = history_with_revocation(true);
        assert!(!history.verified(Round, 22).await.unwrap().rules().may_be_outdated);
        removed.iter().for_each(|path| history.remove(path));
        assert_eq!(Repository::open(history.url()).unwrap().lost_access_ms().await, Ok(Some(12)));
        let VerifiedPoints { points, shortfall } = select(&history, 22, RulesUse::Restore).await;
        assert!(points[0].keyspaces()[0].is_complete && points[0].rules().may_be_outdated);
        assert!(shortfall.unwrap().line.contains("only older grants and revocations"), "{removed:?}");
        for unrestored in [RulesUse::Report, RulesUse::Advice] {
            assert_eq!(select(&history, 22, unrestored).await.shortfall, None);
        }
    }
}

#[tokio::test]
async fn rules_that_are_later_or_not_proven_to_be_lost_are_reported() {
    for (has_lineage, before_ms) in [(true, 2), (false, 22)] {
        let history = history_with_revocation(has_lineage);
        history.remove("0000000002");
        assert!(history.verified(Round, before_ms).await.unwrap().rules().may_be_outdated);
    }
}

#[tokio::test]
async fn damaged_segment_loses_no_rules_if_the_ring_is_unchanged() {
    for (versions, is_lost) in [([Some(1), Some(1)], false), ([Some(1), Some(2)], true), ([None, None], true)]
    {
        let mut history = History::new();
        for version in versions {
            history.last.progress.ring_version = version;
            history.append(Round, vec![BatchEnd]);
        }
        history.corrupt_body(2);
        let earlier = history.verified(Round, 1).await.unwrap();
        assert_eq!(earlier.rules().may_be_outdated, is_lost, "{versions:?}");
        let shortfall = select(&history, 2, RulesUse::Restore).await.shortfall.unwrap();
        assert_eq!(shortfall.line.contains("only older grants"), is_lost, "{shortfall}");
    }
}

#[tokio::test]
async fn stopped_part_that_is_dated_ahead_supplies_no_rules() {
    let mut history = History::new();
    let origin = history.last.clone();
    for (part, start_ms, version, thief) in [("1/2", 1000, 1, writer()), ("2/2", 0, 2, json!("Revoked"))] {
        history.last = Preamble { part: part.parse().unwrap(), ..origin.clone() };
        history.last.progress.ring_version = Some(version);
        history.start_ms = start_ms;
        history.access = list(&json!({ "thief": thief }));
        history.append(Round, vec![BatchEnd]);
    }
    let rules = select(&history, u64::MAX, RulesUse::Restore).await.points[0].rules();
    assert_eq!(rules.grants_of(&KeyspaceName::new("db1").unwrap()), []);
}

#[tokio::test]
async fn generation_without_rules_may_expire() {
    let mut history = history_with_revocation(true);
    history.start_ms = 30;
    history.last.progress.complete_ms = Some(31);
    history.append(Round, vec![put("a", "last"), BatchEnd]);
    history.remove("0000000003");
    assert!(!history.verified(Round, 31).await.unwrap().rules().may_be_outdated);
}

#[tokio::test]
async fn predecessor_can_have_newer_rules_than_a_complete_generation() {
    let mut history = History::new();
    history.start_ms = 10;
    history.access = list(&json!({ "thief": "Revoked" }));
    history.append(Round, vec![BatchEnd]);
    history.start_generation();
    history.start_ms = 0;
    history.access = list(&json!({ "thief": writer() }));
    history.append(Round, Vec::new());
    history.start_ms = 20;
    history.saves_access = false;
    history.last.progress.complete_ms = Some(22);
    history.append(Round, vec![BatchEnd]);
    assert_eq!(history.verified(Round, 22).await.unwrap().rules().time_ms, 11);
}

#[tokio::test]
async fn rules_of_a_corrected_clock_replace_those_that_are_dated_ahead() {
    let mut history = History::new();
    history.start_ms = 1000;
    history.append(Round, vec![BatchEnd]);
    history.start_generation();
    history.start_ms = 0;
    history.last.progress.timeline = Some(Timeline { epoch: 1, ..Timeline::default() });
    history.append(Round, Vec::new());
    let repository = Repository::open(history.url()).unwrap();
    let found = repository.find_access(|loss| panic!("{loss:?}")).await.unwrap();
    assert_eq!(found.unwrap().0.number, 2);
}

#[tokio::test]
async fn rules_that_no_writer_has_renewed_cause_a_warning() {
    for (start_ms, warns) in [(0, false), (GAP_MS_MIN + 1, true)] {
        let mut history = History::new();
        history.start_ms = start_ms;
        history.append(Round, vec![BatchEnd]);
        let part = shortfalls::part_at(&history, u64::MAX).await.0;
        assert_eq!(warnings::of_old_rules(&[part], 1).is_some(), warns);
    }
}

#[tokio::test]
async fn advice_names_no_grant_that_an_operator_has_replaced() {
    let none = json!({ "Granted": {} });
    let reader = json!({ "Granted": { "db1": "Read" } });
    // The keyspace's newest saved ID, the rights of `cart` then and now, and the advised names.
    let cases = [
        ("never dropped", 1, &writer(), &none, "cart shop"),
        ("withdrawn", 1, &none, &none, "shop"),
        ("recreated", 2, &none, &none, "cart shop"),
        ("recreated with other grants", 2, &reader, &reader, ""),
        ("recreated with other grants, and dropped again", 2, &reader, &none, "cart"),
        ("granted since the backup", 2, &none, &writer(), ""),
        ("revoked", 2, &json!("Revoked"), &none, "shop"),
    ];
    for (case, id, saved, present, expected) in cases {
        let mut history = History::new();
        history.access = list(&json!({ "cart": writer(), "shop": writer() }));
        history.append(Round, vec![BatchEnd]);
        history.last.progress.keyspaces[0].id = KeyspaceId(id);
        let shop = if id == 1 { writer() } else { none.clone() };
        history.access = list(&json!({ "cart": saved, "shop": shop }));
        history.name = Some("db1");
        history.append(Round, vec![BatchEnd]);
        let mut rules = select(&history, 1, RulesUse::Advice).await.points[0].rules();
        let present = list(&json!({ "cart": present, "shop": none }));
        let keyspace = KeyspaceName::new("db1").unwrap();
        let advised = rules.missing_grants(&keyspace, false, &present);
        let names: Vec<&str> = advised.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names.join(" "), expected, "{case}");
        rules.may_be_outdated = true;
        assert_eq!(rules.missing_grants(&keyspace, true, &present), []);
    }
}
