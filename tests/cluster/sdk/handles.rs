//! Checks of keyspace handles: codecs, conflicts, updates, many keys and errors.

use anser_client::{Client, ErrorKind, Level};
use anser_testkit::{SOON, TestCluster};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct User {
    name: String,
    born: i32,
}

pub async fn values_round_trip_in_each_codec(db: &Client, cluster: &TestCluster) {
    let bytes = db.keyspace("default");
    let stored = bytes.put([0xff, 0], vec![0xfe, 1]).level(Level::All).await.unwrap();
    assert_eq!((stored.receipt.durable, stored.receipt.level), (3, Level::All));
    assert_eq!(bytes.get(b"\xff\0").await.unwrap().unwrap(), [0xfe, 1][..]);

    let texts = bytes.clone().text().with_level(Level::All);
    texts.put("text", "größe").await.unwrap();
    assert_eq!(texts.get("text").await.unwrap().as_deref(), Some("größe"));
    assert_eq!(texts.entry("text").await.unwrap().receipt.answered, 3);
    texts.delete("text").await.unwrap();
    assert_eq!(texts.get("text").await.unwrap(), None);

    let users = bytes.json::<User>();
    let ada = User { name: "Ada".to_owned(), born: 1815 };
    tokio::spawn(users.put("ada", &ada).send()).await.unwrap().unwrap();
    assert_eq!(users.get("ada").await.unwrap(), Some(ada));
    assert_eq!(cluster.anser(&["get", "ada"]).exits(0).text(), r#"{"name":"Ada","born":1815}"#);
}

pub async fn wrong_type_is_an_error_and_changes_nothing(db: &Client) {
    let users = db.keyspace("default").json::<User>();
    for (value, why) in [
        (&br#"{"name":"Ada","born":"1815"}"#[..], r#"invalid type: string "1815", expected i32"#),
        (br#"{"name":"Ada"}"#, "missing field `born`"),
        (b"\xff", "expected value at line 1"),
    ] {
        users.raw().put("odd", value).await.unwrap();
        for error in [users.get("odd").await.unwrap_err(), users.update("odd", |_| {}).await.unwrap_err()] {
            let message = error.to_string();
            assert!(["default/odd", "User", why].iter().all(|part| message.contains(part)), "{message}");
            assert!(error.kind() == ErrorKind::Decode && !error.is_retryable());
        }
        assert_eq!(users.raw().get("odd").await.unwrap().unwrap(), value);
    }
    assert_eq!(users.raw().text().get("odd").await.unwrap_err().kind(), ErrorKind::Decode);
}

pub async fn bad_input_is_a_final_error_of_the_call(db: &Client) {
    let keys = db.keyspace("default");
    let not_json = BTreeMap::from([((1, 2), 3)]);
    let maps = keys.clone().json::<BTreeMap<(u8, u8), u8>>();
    for (put, kind, words) in [
        (db.keyspace("No such").put("bad", "v"), ErrorKind::InvalidInput, "invalid keyspace name"),
        (db.keyspace("users").put("bad", "v"), ErrorKind::UnknownKeyspace, "`anser keyspace create users`"),
        (keys.put("", "v"), ErrorKind::InvalidInput, "the key is empty"),
        (keys.put("bad", vec![0; (16 << 20) + 1]), ErrorKind::InvalidInput, "too large"),
        (keys.put("bad", "v").context("x"), ErrorKind::InvalidInput, "context"),
        (keys.put("bad", "v").level(Level::Count(4)), ErrorKind::InvalidInput, "at most 3"),
        (maps.put("bad", not_json), ErrorKind::Encode, "key must be a string"),
    ] {
        let error = put.await.unwrap_err();
        assert!(error.kind() == kind && error.to_string().contains(words), "{error:?}");
        assert!(!error.is_retryable() && !error.is_unknown(), "{error:?}");
    }
    assert_eq!(keys.get("bad").await.unwrap(), None);
    assert_eq!(db.keyspace("users").get("bad").await.unwrap_err().kind(), ErrorKind::UnknownKeyspace);
}

pub async fn conflict_is_an_error_or_resolved(db: &Client) {
    let plain = db.keyspace("default").text();
    for value in ["a", "b", "c"] {
        plain.put("conflict", value).sibling().await.unwrap();
        // Versions are ordered by whole milliseconds.
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(plain.update("conflict", String::clear).await.unwrap_err().kind(), ErrorKind::Conflict);
    let resolving = plain.clone().resolve(|older, newer| older + &newer);
    assert_eq!(resolving.get("conflict").await.unwrap().unwrap(), "abc");

    let error = plain.get("conflict").await.unwrap_err();
    assert_eq!((error.kind(), error.siblings().len()), (ErrorKind::Conflict, 3), "reads store nothing");
    plain.put("conflict", "unseen").sibling().await.unwrap();
    tokio::time::sleep(Duration::from_millis(2)).await;
    plain.put("conflict", " merged").context(error.context().unwrap()).await.unwrap();
    assert_eq!(resolving.update("conflict", |text| text.push('!')).await.unwrap(), "unseen merged!");
    assert_eq!(plain.get("conflict").await.unwrap().unwrap(), "unseen merged!");
}

pub async fn concurrent_updates_lose_nothing(db: &Client) {
    let sets = db.keyspace("default").json::<BTreeSet<u32>>().resolve(|a, b| &a | &b);
    let updates = (0..20).map(|number| sets.update("set", move |set| set.extend([number])).send());
    for updated in tokio::task::JoinSet::from_iter(updates).join_all().await {
        updated.unwrap();
    }
    assert_eq!(sets.get("set").await.unwrap().unwrap(), (0..20).collect());
}

pub async fn update_keeps_the_expiry_time(db: &Client) {
    let texts = db.keyspace("default").text();
    let expiry = async || texts.entry("expiring").await.unwrap().versions[0].expires_at_ms;
    let at_ms = (SystemTime::now() + HOUR).duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    texts.put("expiring", "a").expires_at(UNIX_EPOCH + Duration::from_millis(at_ms)).await.unwrap();
    texts.update("expiring", |text| text.push('b')).await.unwrap();
    assert_eq!(expiry().await, Some(at_ms));
    texts.update("expiring", |_| {}).ttl(HOUR * 3).await.unwrap();
    assert!(expiry().await.unwrap() > at_ms + 3_600_000);
    texts.put("expiring", "for ever").sibling().await.unwrap();
    texts.clone().resolve(|a, _| a).update("expiring", |_| {}).await.unwrap();
    assert_eq!(expiry().await, None, "merging never shortens a sibling's life");
}

pub async fn update_with_creates_and_deletes(db: &Client) {
    let numbers = db.keyspace("default").json::<u32>();
    assert_eq!(numbers.update_with("number", |current| current).await.unwrap(), None);
    assert_eq!(numbers.get("number").await.unwrap(), None);
    assert_eq!(numbers.update_with("number", |current| current.or(Some(7))).await.unwrap(), Some(7));
    let seen = std::sync::Mutex::new(None);
    let take = |current| std::mem::replace(&mut *seen.lock().unwrap(), current);
    assert_eq!(numbers.update_with("number", take).await.unwrap(), None);
    assert_eq!((seen.into_inner().unwrap(), numbers.get("number").await.unwrap()), (Some(7), None));
}

pub async fn many_keys_have_a_result_each(db: &Client) {
    let numbers = db.keyspace("default").json::<usize>();
    let key = |nth| if nth == 7 { String::new() } else { format!("many{nth}") };
    let stored = numbers.put_many((0..300).map(|nth| (key(nth), nth))).ttl(HOUR).await;
    let failed: Vec<_> = (0..300).filter(|nth| stored[*nth].is_err()).collect();
    assert_eq!(failed, [7]);
    assert!(numbers.entry(key(0)).await.unwrap().versions[0].expires_at_ms.is_some());
    numbers.put(key(8), 0).sibling().await.unwrap();
    let found = numbers.get_many((0..301).map(key)).concurrency(16).await;
    assert_eq!(found.len(), 301);
    for (nth, found) in found.into_iter().enumerate() {
        let expected = match nth {
            7 => Err(ErrorKind::InvalidInput),
            8 => Err(ErrorKind::Conflict),
            300 => Ok(None),
            _ => Ok(Some(nth)),
        };
        assert_eq!(found.map_err(|error| error.kind()), expected);
    }
}

/// Kills a node. Until the others notice, a write at `all` is unknown; then it is refused.
pub async fn missed_level_is_retryable_once_nothing_is_attempted(db: &Client, cluster: &TestCluster) {
    let keys = db.keyspace("default").with_level(Level::All).with_timeout(Duration::from_secs(1));
    cluster.nodes[2].kill();
    let started = Instant::now();
    for nth in 0.. {
        assert!(started.elapsed() < SOON, "no write was refused");
        let error = keys.put(format!("all{nth}"), "v").await.unwrap_err();
        assert_ne!(error.is_unknown(), error.is_retryable(), "{error:?}");
        if let Some(shortfall) = error.shortfall()
            && error.is_retryable()
        {
            assert_eq!((error.kind(), shortfall.needed, shortfall.available), (ErrorKind::Unavailable, 3, 2));
            assert_eq!(db.keyspace("default").get(format!("all{nth}")).await.unwrap(), None);
            break;
        }
    }
}
