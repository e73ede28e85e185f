//! Checks of linearizable keyspaces: conditions, revisions, atomic updates, counters and modes.

use anser_client::keyspaces::Properties;
use anser_client::linearizable::{Command, Mode, Reply};
use anser_client::{Client, Error, ErrorKind, KeyspaceHandle, KeyspaceName, Revision, StoredValue};
use anser_testkit::TestCluster;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);

/// Creates a keyspace, and waits until every node knows it.
pub async fn create(cluster: &TestCluster, db: &Client, name: &str, mode: Mode) -> KeyspaceHandle {
    let name = KeyspaceName::new(name).unwrap();
    match mode {
        Mode::Linearizable => db.create_linearizable_keyspace(&name, Properties::default()).await.unwrap(),
        _ => db.create_keyspace(&name, Properties::default()).await.unwrap(),
    }
    cluster.wait_ring_known();
    db.keyspace(name.as_str())
}

fn current(error: Error) -> Option<Revision> {
    assert_eq!(error.kind(), ErrorKind::ConditionFailed, "{error}");
    assert!(!error.is_retryable() && !error.is_unknown());
    error.current_revision()
}

pub async fn failed_conditions_return_the_current_revision(keys: &KeyspaceHandle) {
    let keys = keys.clone().text();
    let absent = keys.entry("name").await.unwrap();
    assert_eq!(absent.revision(), None);
    let first = keys.put("name", "a").if_absent().await.unwrap().revision.unwrap();
    assert_eq!(current(keys.put("name", "x").if_absent().await.unwrap_err()), Some(first));
    assert_eq!(current(keys.put("name", "x").context(absent.context).await.unwrap_err()), Some(first));
    let second = keys.put("name", "b").if_revision(first).await.unwrap().revision.unwrap();
    assert_eq!(current(keys.delete("name").if_revision(first).await.unwrap_err()), Some(second));
    let plain = keys.put("name", "c").await.unwrap();
    let entry = keys.entry("name").await.unwrap();
    assert_eq!((entry.versions[0].value.as_str(), entry.revision()), ("c", plain.revision));
    let third = plain.revision.unwrap();
    assert_eq!(keys.delete("name").if_revision(third).await.unwrap().revision, None);
    assert_eq!(current(keys.put("name", "x").if_revision(third).await.unwrap_err()), None);
    assert_eq!(current(keys.put("name", "x").context(plain.context).await.unwrap_err()), None);
    let fourth = keys.put("name", "d").if_absent().await.unwrap().revision.unwrap();
    assert!(first < second && second < third && third < fourth);
    assert_eq!(keys.put("name", "x").context("junk").await.unwrap_err().kind(), ErrorKind::InvalidInput);
    keys.delete("name").await.unwrap();
    assert_eq!(keys.get("name").await.unwrap(), None);
}

pub async fn concurrent_updates_and_increments_each_apply_once(keys: &KeyspaceHandle) {
    let numbers = keys.clone().json::<i64>();
    let updates = join_all((0..16).map(|_| numbers.update("updated", |number| *number += 1).send())).await;
    let increments = join_all((0..64).map(|_| numbers.increment("counted", 1))).await;
    for (key, results) in [("updated", updates), ("counted", increments)] {
        let count = results.len() as i64;
        let sums: BTreeSet<i64> = results.into_iter().map(Result::unwrap).collect();
        assert_eq!(sums, (1..=count).collect(), "{key}");
        assert_eq!(numbers.get(key).await.unwrap(), Some(count));
    }
    let before = numbers.entry("updated").await.unwrap().revision();
    let refuse = |number: &mut i64| Err::<(), _>(std::mem::take(number));
    assert_eq!(numbers.try_update("updated", refuse).await.unwrap(), Err(16));
    assert_eq!(numbers.entry("updated").await.unwrap().revision(), before);
    assert_eq!(numbers.update_with("updated", |_| None).await.unwrap(), None);
    assert_eq!(numbers.get("updated").await.unwrap(), None);

    keys.put("word", "seven").await.unwrap();
    for error in [keys.increment("word", 1).await, keys.increment("counted", i64::MAX).await] {
        assert_eq!(error.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}

pub async fn commands_run_in_order_and_restores_raise_the_revision(keys: &KeyspaceHandle) {
    let commands = [
        Command::put("1").if_present(),
        Command::put("2").if_absent().ttl(HOUR),
        Command::increment(3),
        Command::get(),
        Command::delete(),
    ];
    let replies = keys.execute("batch", commands).await.unwrap();
    let [
        Reply::ConditionFailed { current: None, .. },
        Reply::Written { .. },
        Reply::Number { value: 5, revision, .. },
        Reply::Found(Some(found)),
        Reply::Deleted { existed: true, .. },
    ] = replies.as_slice()
    else {
        panic!("{replies:?}");
    };
    assert_eq!((found.value.as_ref(), found.revision()), (&b"5"[..], Some(*revision)));
    assert!(found.expires_at_ms.is_some());
    for invalid in [vec![], vec![Command::get(); 257], vec![Command::increment(1).if_absent()]] {
        assert_eq!(keys.execute("batch", invalid).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    }

    let saved = Revision::new(1 << 62);
    let value = StoredValue::new("1", Some(4_000_000_000_000));
    let restored = keys.restore("restored", &value, saved).await.unwrap();
    keys.clone().json::<u8>().update("restored", |number| *number += 1).await.unwrap();
    let entry = keys.entry("restored").await.unwrap();
    assert!(saved < restored && Some(restored) < entry.revision());
    assert_eq!(entry.versions[0].expires_at_ms, value.expires_at_ms);
}

async fn assert_conditions_are_refused(keys: &KeyspaceHandle) {
    let text = keys.clone().text();
    for error in [
        keys.put("k", "x").if_absent().await.unwrap_err(),
        keys.delete("k").if_revision(Revision::new(1)).await.unwrap_err(),
        keys.increment("k", 1).await.unwrap_err(),
        text.update("k", String::clear).atomic().await.unwrap_err(),
        text.try_update("k", |_| Ok::<_, ()>(())).await.unwrap_err(),
        keys.lease("k", HOUR).try_acquire().await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::NotLinearizable, "{error}");
        assert!(error.to_string().contains("--mode linearizable") && !error.is_retryable(), "{error}");
    }
}

/// `other` does not change keyspaces, so it learns of each change late.
pub async fn handle_follows_a_keyspace_that_is_recreated_in_the_other_mode(
    cluster: &TestCluster,
    db: &Client,
    other: &Client,
) {
    let name = KeyspaceName::new("flip").unwrap();
    let keys = other.keyspace("flip");
    for mode in [Mode::Linearizable, Mode::Available, Mode::Linearizable] {
        create(cluster, db, "flip", mode).await;
        assert_eq!(other.keyspace_mode(&name).await.unwrap(), Some(mode));
        let is_linearizable = mode == Mode::Linearizable;
        assert_eq!(other.linearizable_keyspaces().await.unwrap().contains(&name), is_linearizable);
        assert_eq!(keys.put("k", "v").await.unwrap().revision.is_some(), is_linearizable);
        assert_eq!(keys.clone().text().update("k", |text| text.push('!')).await.unwrap(), "v!");
        if !is_linearizable {
            assert_conditions_are_refused(&keys).await;
        }
        let entry = keys.entry("k").await.unwrap();
        assert_eq!(
            (entry.versions[0].value.as_ref(), entry.revision().is_some()),
            (&b"v!"[..], is_linearizable)
        );
        db.drop_keyspace(&name).await.unwrap();
    }
}

/// Kills a node, which is the preferred proposer of about a third of the keys.
pub async fn increments_apply_once_while_a_proposer_is_killed(keys: &KeyspaceHandle, cluster: &TestCluster) {
    let count = |nth: usize| async move {
        for expected in 1..=20 {
            if (nth, expected) == (0, 10) {
                cluster.nodes[0].kill();
            }
            assert_eq!(keys.increment(format!("kill{nth}"), 1).await.unwrap(), expected);
        }
    };
    join_all((0..24).map(count)).await;
}
