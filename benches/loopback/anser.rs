//! Puts and gets through one SDK client, at a quorum of two out of three replicas.

use anser_benches::load::{key, value};
use anser_client::{Client, GetOptions, Key, KeyspaceName, Level, PutOptions};
use std::time::Duration;

/// Timeout of an operation including retries. Generous, so that none fails on a busy machine.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(30);
/// The consistency level of puts and gets.
const LEVEL: Level = Level::Count(2);

/// An SDK client and the keyspace that it uses.
#[derive(Clone)]
pub struct Anser {
    client: Client,
    keyspace: KeyspaceName,
}

impl Anser {
    /// Uses the default keyspace.
    pub fn new(client: Client) -> Anser {
        Anser { client, keyspace: KeyspaceName::default() }
    }

    /// Writes key `n`.
    pub async fn put(&self, n: u64) -> Result<(), String> {
        let options = PutOptions { level: Some(LEVEL), timeout: REPLY_TIMEOUT, ..PutOptions::default() };
        let put = self.client.put(&self.keyspace, &named(n), value(n), options).await;
        put.map(|_| ()).map_err(|error| error.to_string())
    }

    /// Reads key `n` and verifies its value.
    pub async fn get(&self, n: u64) -> Result<(), String> {
        let options = GetOptions { level: Some(LEVEL), timeout: REPLY_TIMEOUT };
        let found = self.client.get(&self.keyspace, &named(n), options).await;
        match found.map_err(|error| error.to_string())?.value() {
            Some(found) if *found == value(n) => Ok(()),
            other => Err(format!("key {n} was read as {other:?}")),
        }
    }

    /// Total attempts made by the SDK: one per operation, plus retries.
    pub fn attempts(&self) -> u64 {
        self.client.counts().attempts
    }

    /// Closes the client's connections.
    pub async fn close(self) {
        self.client.close().await;
    }
}

fn named(n: u64) -> Key {
    Key::new(key(n).into_bytes()).unwrap()
}
