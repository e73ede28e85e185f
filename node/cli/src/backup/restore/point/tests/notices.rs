//! What a restore says about its points before it writes.
//!
//! I-591: a point of an available keyspace is incomplete if its writer found a silent node or undelivered
//! hints while it was read. Also checked by `repository/continuous/tests.rs`.

use super::super::part::{PartSelection, SelectionOptions};
use super::super::warnings::{of_earlier, of_points};
use super::rollbacks::rolled_back;
use super::*;

/// The warnings about the newest point.
async fn warnings_of(history: &History) -> String {
    let options = SelectionOptions {
        query: PointQuery::default(),
        per_key: true,
        needs_all_parts: true,
        keyspaces: Vec::new(),
        identities: Vec::new(),
        rules: RulesUse::Report,
        overwrites: false,
        scratch: PathBuf::new(),
        clock: NodesClock::default(),
    };
    let mut part = PartSelection::open(Repository::open(history.url()).unwrap(), &options).await.unwrap();
    let mut lines = of_points(&part, &options);
    of_earlier(&mut part, &options, |line| lines.push(line)).await.unwrap();
    lines.join("\n")
}

#[tokio::test]
async fn earlier_keyspace_is_omitted_only_if_no_restored_one_has_its_name() {
    let mut history = rolled_back();
    history.append(Round, vec![BatchEnd]);
    assert!(warnings_of(&history).await.contains("omits keyspace secret"));
    history.name = Some("secret");
    history.last.progress.keyspaces[0].id = KeyspaceId(2);
    history.append(Round, vec![BatchEnd]);
    assert!(!warnings_of(&history).await.contains("omits"));
}

#[tokio::test]
async fn point_that_is_dated_ahead_has_no_age() {
    let mut history = History::new();
    history.start_ms = now_ms() + 3_600_000;
    history.append(Round, vec![BatchEnd]);
    assert!(warnings_of(&history).await.contains("in the future"));
    let line = history.verified(Round, u64::MAX).await.unwrap().keyspaces()[0].line();
    assert!(line.contains("dated in the future") && !line.contains("old"), "{line}");
}

#[tokio::test]
async fn unread_replicas_make_only_an_available_keyspace_incomplete() {
    for (mode, is_complete) in [(Mode::Available, false), (Mode::Linearizable, true)] {
        let mut history = History { mode, ..History::new() };
        history.last.progress.keyspaces[0].unread.in_round = true;
        history.append(Round, vec![BatchEnd]);
        assert_eq!(history.verified(Round, 1).await.unwrap().keyspaces()[0].is_complete, is_complete);
        assert_eq!(warnings_of(&history).await.contains("were not read"), !is_complete);
    }
}
