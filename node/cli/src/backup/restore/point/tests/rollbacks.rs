//! Points on both sides of a rollback of the cluster, which has given an ID to a second keyspace.

use super::*;
use crate::backup::repository::Ancestry;
use serde_json::json;

/// `secret` is saved at time 1. The generation of `public` starts at time 10.
pub(super) fn rolled_back() -> History {
    let mut history = History::new();
    history.name = Some("secret");
    let rights = json!({
        "payroll": { "Granted": { "secret": "Write" } },
        "web": { "Granted": { "pages": "Read" } },
    });
    history.access = serde_json::from_str(&rights.to_string()).unwrap();
    history.append(Round, vec![put("a", "secret"), BatchEnd]);
    history.start_generation();
    history.last.progress.ancestry = Ancestry::starting_at(2);
    history.name = Some("public");
    history.access = AccessList::default();
    history.start_ms = 10;
    history
}

#[tokio::test]
async fn unfinished_keyspace_takes_no_point_from_before_a_rollback() {
    let mut history = rolled_back();
    history.last.progress.keyspaces[0].behind_since = Some(PointStart { segment: 1, time_ms: 10 });
    history.append(Round, vec![BatchEnd]);
    let failure = history.select(Round, 11, false).await.err().unwrap();
    assert!(failure.line.contains("keyspace public is not restored"), "{failure}");
    assert!(failure.line.ends_with("restored by --before 1970-01-01T00:00:00.001Z"), "{failure}");
    assert_eq!(history.restore(Round, 1).await, "a=secret");
}

#[tokio::test]
async fn vanished_keyspace_takes_its_grants_and_restrictions_from_the_point() {
    let mut history = rolled_back();
    history.append(Round, vec![BatchEnd]);
    let rules = history.verified(Round, 1).await.unwrap().rules();
    for keyspace in ["secret", "pages"] {
        assert_eq!(rules.grants_of(&KeyspaceName::new(keyspace).unwrap()).len(), 1, "{keyspace}");
    }
}

fn set_rules(history: &mut History, rights: &serde_json::Value) {
    history.access = serde_json::from_str(&rights.to_string()).unwrap();
}

async fn grantees(history: &History, before_ms: u64) -> Vec<String> {
    let rules = history.verified(Round, before_ms).await.unwrap().rules();
    let grants = rules.grants_of(&KeyspaceName::new("secret").unwrap());
    grants.iter().map(|(name, _)| name.to_string()).collect()
}

#[tokio::test]
async fn vanished_keyspace_keeps_its_grants_if_an_unsaved_one_has_its_id() {
    let mut history = rolled_back();
    set_rules(&mut history, &json!({ "payroll": { "Granted": { "pages": "Read" } } }));
    history.last.progress.keyspaces[0].id = KeyspaceId(2);
    history.last.progress.existing = vec![KeyspaceId(1), KeyspaceId(2)];
    history.append(Round, vec![BatchEnd]);
    assert_eq!(grantees(&history, 1).await, ["payroll"]);
}

#[tokio::test]
async fn rollbacks_undo_no_revocation_and_no_withdrawal_for_an_earlier_point() {
    let granted = json!({ "Granted": { "secret": "Write" } });
    let restricted = json!({ "Granted": { "pages": "Read" } });
    let after_rollback = [
        ("public", json!({})),
        ("public", json!({ "fired": restricted, "moved": restricted, "payroll": restricted })),
        ("secret", json!({ "fired": granted, "payroll": granted })),
    ];
    for (name, rights) in after_rollback {
        let mut history = History::new();
        history.name = Some("secret");
        set_rules(&mut history, &json!({ "fired": granted, "moved": granted, "payroll": granted }));
        history.append(Round, vec![put("a", "secret"), BatchEnd]);
        set_rules(&mut history, &json!({ "fired": "Revoked", "moved": restricted, "payroll": granted }));
        history.append(Round, vec![BatchEnd]);
        history.name = Some(name);
        set_rules(&mut history, &rights);
        for generation in [2, 3] {
            history.start_generation();
            history.last.progress.ancestry = Ancestry::starting_at(generation);
            history.start_ms = generation * 10;
            history.append(Round, vec![BatchEnd]);
            assert_eq!(grantees(&history, 1).await, ["payroll"], "{name} {rights}");
        }
    }
}

#[tokio::test]
async fn loss_of_the_last_rules_before_a_rollback_is_reported() {
    let mut history = History::new();
    history.append(Round, vec![put("a", "secret"), BatchEnd]);
    set_rules(&mut history, &json!({ "fired": "Revoked" }));
    history.append(Round, vec![BatchEnd]);
    history.start_generation();
    history.last.progress.ancestry = Ancestry::starting_at(2);
    history.start_ms = 10;
    set_rules(&mut history, &json!({}));
    history.append(Round, vec![BatchEnd]);
    let rules = history.verified(Round, 1).await.unwrap().rules();
    assert!(!rules.may_be_outdated);
    assert!(rules.warnings.iter().any(|line| line.contains("access of fired")), "{rules:?}");
    history.remove("0000000001/0000000002");
    assert!(history.verified(Round, 1).await.unwrap().rules().may_be_outdated);
}

#[tokio::test]
async fn keyspace_that_is_created_again_with_its_id_keeps_its_earlier_grants_for_advice() {
    let mut history = rolled_back();
    history.name = Some("secret");
    let rights = json!({ "payroll": { "Granted": {} }, "web": { "Granted": { "secret": "Read" } } });
    set_rules(&mut history, &rights);
    history.append(Round, vec![BatchEnd]);
    let rules = history.verified(Round, 1).await.unwrap().rules();
    assert!(rules.warnings.iter().any(|line| line.starts_with("web has more access")), "{rules:?}");

    set_rules(&mut history, &json!({ "payroll": { "Granted": {} } }));
    history.append(Round, vec![BatchEnd]);
    let rules = history.verified(Round, 1).await.unwrap().rules();
    assert_eq!(rules.missing_grants(&KeyspaceName::new("secret").unwrap(), false, &history.access).len(), 1);
}

#[test]
fn ring_versions_order_only_the_rules_on_one_side_of_a_rollback() {
    let rules = |time_ms, version, follows_rollback| {
        let mut rules = SavedRules::default();
        rules.time_ms = time_ms;
        rules.ring_version = Some(version);
        rules.follows_rollback = follows_rollback;
        rules.may_be_outdated = true;
        rules
    };
    assert_eq!(SavedRules::newest([rules(1, 9, true), rules(2, 8, true)]).unwrap().time_ms, 1);
    assert_eq!(SavedRules::newest([rules(1, 9, false), rules(2, 8, true)]).unwrap().time_ms, 2);
}
