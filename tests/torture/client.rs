//! The SDK client of the torture test: `torture-client CA CERTIFICATE KEY HOST...`.
//!
//! It connects, prints one line, and then answers each line of JSON on stdin with one line on stdout. An
//! answer is `{"ok": RESULT}`, `{"refused": WHY}` or `{"unknown": WHY}`. The action `watch` instead answers
//! with each report of its watch. It judges nothing, and repeats no request.
//!
//! It uses only the SDK of 0.5.0, so that it also builds against that release.

use anser_client::codec::Text;
use anser_client::{Client, Entry, KeyspaceHandle, Result};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::mpsc;

const TIMEOUT: Duration = Duration::from_secs(4);
/// The field of a map that serves as a counter.
const FIELD: &str = "field";

/// The fields of `Request` in `calls.py`.
#[derive(Deserialize)]
struct Request {
    action: String,
    keyspace: String,
    key: String,
    shape: String,
    value: String,
    ttl_ms: u64,
    accounts: Vec<String>,
    amount: i64,
    /// Only pops use it.
    timeout_s: f64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [ca, certificate, key, hosts @ ..] = arguments.as_slice() else {
        panic!("usage: torture-client CA CERTIFICATE KEY HOST...");
    };
    let builder = Client::builder().hosts(hosts).tls_files(ca, certificate, key).timeout(TIMEOUT);
    let client = match builder.connect().await {
        Ok(client) => client,
        Err(error) => return answer(Err(error)),
    };
    answer(Ok(Value::Null));

    // A thread reads stdin, so that the client's background tasks run between requests.
    let (sender, mut lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        std::io::stdin()
            .lines()
            .map_while(std::io::Result::ok)
            .try_for_each(|line| sender.blocking_send(line))
    });
    while let Some(line) = lines.recv().await {
        let request: Request = serde_json::from_str(&line).expect("a request");
        let keys = client.keyspace(request.keyspace.as_str()).text();
        answer(perform(&keys, request).await);
    }
    client.close().await;
}

fn answer(result: Result<Value>) {
    let line = match result {
        Ok(value) => json!({ "ok": value }),
        Err(error) if error.is_unknown() => json!({ "unknown": error.to_string() }),
        Err(error) => json!({ "refused": error.to_string() }),
    };
    println!("{line}");
}

async fn perform(keys: &KeyspaceHandle<Text>, request: Request) -> Result<Value> {
    let key = request.key;
    let value = request.value;
    let ttl = (request.ttl_ms > 0).then(|| Duration::from_millis(request.ttl_ms));
    let timeout = Duration::from_secs_f64(request.timeout_s);
    Ok(match (request.action.as_str(), request.shape.as_str()) {
        ("get", _) => values(keys.entry(key).await?),
        ("put", _) => keys.put(key, value).ttl(ttl).await.map(|_| Value::Null)?,
        ("delete", _) => keys.delete(key).await.map(|_| Value::Null)?,
        ("swap", _) => swap(keys, key, value).await?,
        ("increment", "map") => json!(keys.map(key).increment(FIELD, 1).await?),
        ("increment", _) => json!(keys.counter(key).add(1).await?),
        ("count", "map") => number(keys.map(key).get(FIELD).await?),
        ("count", _) => json!(keys.counter(key).get().await?.unwrap_or(0)),
        ("add", "set") => keys.set(key).insert(value).await.map(|_| Value::Null)?,
        ("add", "list") => keys.list(key).push_back(value).await.map(|_| Value::Null)?,
        ("add", "map") => keys.map(key).insert(value, "1").await.map(|_| Value::Null)?,
        ("add", "sorted_set") => keys.sorted_set(key).insert(value, 1.0).await.map(|_| Value::Null)?,
        ("remove", "set") => json!(keys.set(key).remove(value).await?),
        ("remove", "list") => json!(keys.list(key).remove(value).await? > 0),
        ("remove", "map") => json!(keys.map(key).remove(value).await?),
        ("remove", "sorted_set") => json!(keys.sorted_set(key).remove(value).await?),
        ("elements", "set") => json!(keys.set(key).members().await?),
        ("elements", "list") => json!(keys.list(key).all().await?),
        ("elements", "map") => keys.map(key).all().await?.into_keys().collect(),
        ("elements", "sorted_set") => {
            keys.sorted_set(key).range(0, -1).await?.into_iter().map(|(member, _)| member).collect()
        }
        ("pop", "set") => keys.set(key).pop().timeout(timeout).await?.into_iter().collect(),
        ("pop", "list") => keys.list(key).pop_front().timeout(timeout).await?.into_iter().collect(),
        ("pop", "sorted_set") => {
            let popped = keys.sorted_set(key).pop_min().timeout(timeout).await?;
            popped.into_iter().map(|(member, _)| member).collect()
        }
        ("transfer", _) => transfer(keys, &request.accounts, request.amount).await?,
        ("audit", _) => audit(keys, &request.accounts).await?,
        ("watch", _) => watch(keys, key).await?,
        unsupported => panic!("unsupported request {unsupported:?}"),
    })
}

/// The values of all siblings.
fn values(entry: Entry<String>) -> Value {
    entry.versions.into_iter().map(|version| version.value).collect()
}

fn number(text: Option<String>) -> Value {
    json!(text.map_or(0, |text| text.parse::<i64>().expect("a number")))
}

/// Replaces the value if it has not changed since it was read, and returns the previous one.
async fn swap(keys: &KeyspaceHandle<Text>, key: String, value: String) -> Result<Value> {
    let entry = keys.entry(key.clone()).await?;
    let put = keys.put(key, value);
    match entry.revision() {
        Some(revision) => put.if_revision(revision).await?,
        None => put.if_absent().await?,
    };
    Ok(values(entry))
}

/// Moves `amount` from the first account to the second.
async fn transfer(keys: &KeyspaceHandle<Text>, accounts: &[String], amount: i64) -> Result<Value> {
    let bank = keys.raw().json::<i64>();
    bank.transaction(|transaction| async move {
        for (account, change) in accounts.iter().zip([-amount, amount]) {
            let balance = transaction.get(account.clone()).await?.unwrap_or(0);
            transaction.put(account.clone(), balance + change).await?;
        }
        Ok(Value::Null)
    })
    .await
}

async fn audit(keys: &KeyspaceHandle<Text>, accounts: &[String]) -> Result<Value> {
    let bank = keys.raw().json::<i64>();
    bank.transaction(|transaction| async move {
        let mut balances = Vec::new();
        for account in accounts {
            balances.push(transaction.get(account.clone()).await?.unwrap_or(0));
        }
        Ok(json!(balances))
    })
    .await
}

/// Prints the reports of a watch until an error ends it.
async fn watch(keys: &KeyspaceHandle<Text>, key: String) -> Result<Value> {
    let mut watch = keys.watch(key);
    loop {
        match watch.next_entry().await.expect("only an error ends a watch") {
            Ok(entry) => answer(Ok(values(entry))),
            Err(error) if error.is_retryable() => {}
            Err(error) => return Err(error),
        }
    }
}
