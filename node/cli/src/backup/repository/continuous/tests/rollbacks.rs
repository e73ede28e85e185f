//! Tests of a writer whose cluster has been rolled back.
//!
//! I-590: a writer that sees a rollback of the cluster starts a generation. No keyspace of that one or a
//! later one takes a point or a definition from before it. Also checked by
//! `restore/point/tests/rollbacks.rs`.

use super::*;
use anser_model::KeyspaceName;

fn with_name(name: &str) -> BackupScope {
    let names = [(KeyspaceId(1), KeyspaceName::new(name).unwrap())];
    BackupScope { history: RingHistory::new(1, &[], &names, 1), ..scope() }
}

#[tokio::test]
async fn generation_from_before_a_rollback_is_never_continued() {
    let (_directory, repository) = empty();
    let mut appender = start(&repository).await;
    add_round(&mut appender, &with_name("secret"), &[0, BANK]).await;
    add_exact(&mut appender, 0).await;
    let resumed = async |name: &str| {
        let mut resumption = resume(&repository, CLUSTER, false).await.unwrap();
        resumption.leave_if_undone(&with_name(name));
        assert!(resumption.next.is_none());
        let current = resumption.current;
        (current.generation, current.number, current.progress.ancestry.first_generation)
    };
    assert_eq!(resumed("secret").await, (1, 2, 0));
    assert_eq!(resumed("public").await, (2, 0, 2));
    let mut successor = appender.after_rollback(&with_name("public"));
    add_round(&mut successor, &with_name("public"), &[0]).await;
    assert_eq!(successor.stored.progress.complete_ms, None);
    assert_eq!(resumed("public").await, (2, 1, 2));
    assert_eq!(generations::recent_progress(&repository, 2).await.unwrap().len(), 1);
    assert_eq!(successor.successor(&with_name("public")).progress.ancestry.first_generation, 2);
}
