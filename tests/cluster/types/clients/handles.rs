//! Checks of the SDK's typed handles.

use anser_client::{Bytes, Client, Error, ErrorKind, KeyspaceHandle, StoredValue};
use anser_testkit::TestCluster;
use futures_util::future::join_all;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);

#[track_caller]
fn assert_wrong_type(error: Error, found: &str) {
    assert_eq!(
        (error.kind(), error.is_unknown(), error.is_retryable()),
        (ErrorKind::WrongType, false, false)
    );
    assert!(error.to_string().contains(found), "{error}");
}

pub async fn each_type_has_its_operations(keys: &KeyspaceHandle) {
    let text = keys.clone().text();
    let counter = keys.counter("counter");
    assert_eq!(counter.get().await.unwrap(), None);
    let mut sums =
        Vec::from_iter(join_all((0..20).map(|_| counter.add(-1).send())).await.into_iter().flatten());
    sums.sort_unstable();
    assert_eq!((sums, counter.get().await.unwrap()), (Vec::from_iter(-20..0), Some(-20)));
    assert_eq!(text.get("counter").await.unwrap().unwrap(), "-20");

    let set = text.set("set");
    assert_eq!(set.insert_all(["b", "a", "b"]).await.unwrap(), 2);
    assert!(!set.insert("a").await.unwrap() && set.contains("a").await.unwrap());
    assert_eq!(set.members().await.unwrap(), ["a", "b"]);
    assert!(set.remove("a").await.unwrap());
    assert_eq!(set.pop().await.unwrap().unwrap(), "b");
    assert!(!set.exists().await.unwrap() && set.pop().await.unwrap().is_none());

    let map = keys.map("map").json::<u32>();
    assert_eq!(map.insert_all([("a", 1), ("b", 2)]).await.unwrap(), 2);
    assert_eq!(map.increment("a", 4).await.unwrap(), 5);
    assert!(map.remove("b").await.unwrap() && map.get("b").await.unwrap().is_none());
    assert_eq!(map.all().await.unwrap(), [("a".to_owned(), 5)].into());

    let list = text.list("list");
    list.extend_back(["b", "c", "d"]).await.unwrap();
    assert_eq!(list.push_front("a").await.unwrap(), 4);
    list.set(-1, "e").await.unwrap();
    assert_eq!(list.pop_front().await.unwrap().unwrap(), "a");
    assert_eq!(list.all().await.unwrap(), ["b", "c", "e"]);
    assert_eq!(list.set(9, "x").await.unwrap_err().kind(), ErrorKind::InvalidInput);
    // The item is gone although it cannot be returned, so the call must not count as failed.
    let error = keys.list("list").json::<u32>().pop_back().await.unwrap_err();
    assert!(error.is_unknown());
    assert_eq!(error.removed_elements(), ["e"]);
    assert!(list.delete().await.unwrap() && list.len().await.unwrap() == 0);

    let scores = text.sorted_set("scores");
    scores.insert_all([("a", 1.0), ("b", 2.0), ("c", f64::INFINITY)]).await.unwrap();
    assert_eq!(scores.increment("a", 1.5).await.unwrap(), 2.5);
    assert_eq!(scores.range_by_score(..2.5).await.unwrap(), [("b".to_owned(), 2.0)]);
    assert_eq!(
        (scores.rank("c").await.unwrap(), scores.rank_from_top("c").await.unwrap()),
        (Some(2), Some(0))
    );
    assert_eq!(scores.pop_max().await.unwrap(), Some(("c".to_owned(), f64::INFINITY)));
    assert_eq!(scores.remove_by_score(2.0..=2.5).await.unwrap(), 2);
    assert_eq!(scores.insert("d", f64::NAN).await.unwrap_err().kind(), ErrorKind::InvalidInput);
}

pub async fn expiry_is_set_in_the_same_step(keys: &KeyspaceHandle) {
    let counter = keys.counter("expiring").with_ttl(HOUR);
    let hours_left = async || counter.time_to_live().await.unwrap().map(|left| left.as_secs().div_ceil(4000));
    counter.add(1).await.unwrap();
    counter.add(1).ttl(HOUR * 2).keep_expiry().await.unwrap();
    assert_eq!(hours_left().await, Some(1));
    counter.add(1).ttl(HOUR * 2).await.unwrap();
    assert_eq!((counter.get().await.unwrap(), hours_left().await), (Some(3), Some(2)));
    assert!(counter.persist().await.unwrap());
    assert_wrong_type(keys.set("expiring").insert("a").ttl(HOUR).await.unwrap_err(), "string or counter");
    assert_eq!(hours_left().await, None);
}

pub async fn wrong_types_and_limits_change_nothing(keys: &KeyspaceHandle) {
    let set = keys.set("typed");
    set.insert("a").await.unwrap();
    assert_wrong_type(keys.counter("typed").add(1).await.unwrap_err(), "holds a set");
    assert_wrong_type(keys.get("typed").await.unwrap_err(), "holds a set");
    assert_wrong_type(keys.update("typed", |_| {}).await.unwrap_err(), "holds a set");
    let error = set.insert(vec![0; 7 << 20]).await.unwrap_err();
    assert!(error.exceeds_limit() && !error.is_unknown() && error.to_string().contains(" MiB"), "{error}");
    assert_eq!(set.members().await.unwrap(), ["a"]);

    let rendering = keys.entry("typed").await.unwrap().versions.remove(0).value;
    keys.put("lookalike", &rendering).await.unwrap();
    assert_eq!(keys.update("lookalike", |_| {}).await.unwrap(), rendering);
    assert_wrong_type(keys.counter("lookalike").get().await.unwrap_err(), "not a decimal");
}

pub async fn siblings_replace_a_collection(keys: &KeyspaceHandle) {
    assert_wrong_type(keys.update("counter", |_| {}).await.unwrap_err(), "holds a counter");
    keys.replace("typed", &["a", "b", "c"].map(|value| StoredValue::new(value, None))).await.unwrap();
    let versions = keys.entry("typed").await.unwrap().versions;
    let mut values: Vec<Bytes> = versions.into_iter().map(|version| version.value).collect();
    values.sort();
    assert_eq!(values, ["a", "b", "c"]);
}

/// There are enough keys for the node to be the executor of some.
pub async fn increments_apply_at_most_once_while_a_node_is_killed(db: &Client, cluster: &TestCluster) {
    let count = async |keyspace: &str, number: u32| {
        let counter = db.counter(keyspace, format!("killed{number}"));
        let mut acknowledged = 0;
        let mut unknown = 0;
        for round in 0..10 {
            if (keyspace, number, round) == ("default", 0, 3) {
                cluster.nodes[1].kill();
            }
            match counter.add(1).timeout(Duration::from_secs(3)).await {
                Ok(_) => acknowledged += 1,
                Err(error) => unknown += i64::from(error.is_unknown()),
            }
        }
        let total = counter.get().await.unwrap().unwrap();
        assert!((acknowledged..=acknowledged + unknown).contains(&total), "{total} {acknowledged} {unknown}");
        assert!(acknowledged >= 5, "only {acknowledged} increments of {keyspace}/killed{number} succeeded");
    };
    join_all(super::KEYSPACES.iter().flat_map(|keyspace| (0..12).map(|number| count(keyspace, number))))
        .await;
}
