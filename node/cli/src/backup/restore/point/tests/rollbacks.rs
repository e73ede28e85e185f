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
