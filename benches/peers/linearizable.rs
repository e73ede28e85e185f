//! Puts and gets in a linearizable keyspace, through one SDK client with its default routing and retries.
//!
//! `cargo measure peers -- linearizable` compares them with etcd; `throughput` or `failover` selects one
//! half. Both stores have three servers with default settings, sync a write on two of them, and serve
//! linearizable reads. etcd's client uses gRPC over one unencrypted connection to the leader. A transaction
//! is one `Txn` without conditions in etcd.

use anser_benches::load::{key, value};
use anser_benches::servers::Servers;
use anser_client::KeyspaceHandle;

const KEYSPACE: &str = "registers";

/// Three nodes, and their linearizable keyspace.
pub struct Linearizable {
    keyspace: KeyspaceHandle,
    pub servers: Servers,
}

impl Linearizable {
    /// Starts the nodes and creates the keyspace.
    pub async fn start() -> Linearizable {
        let servers = Servers::start();
        servers.create_linearizable(KEYSPACE);
        let keyspace = servers.client().await.keyspace(KEYSPACE).with_timeout(crate::REQUEST_TIMEOUT);
        Linearizable { keyspace, servers }
    }

    /// Writes key `n`.
    pub async fn put(&self, n: u64) -> Result<(), String> {
        self.keyspace.put(key(n), value(n)).await.map(|_| ()).map_err(|error| error.to_string())
    }

    /// Writes two keys in one transaction.
    pub async fn put_both(&self, [first, second]: [u64; 2]) -> Result<(), String> {
        let transaction = self.keyspace.transaction(|tx| async move {
            tx.put(key(first), value(first)).await?;
            tx.put(key(second), value(second)).await
        });
        transaction.await.map_err(|error| error.to_string())
    }

    /// Reads key `n` and verifies its value.
    pub async fn get(&self, n: u64) -> Result<(), String> {
        match self.keyspace.get(key(n)).await.map_err(|error| error.to_string())? {
            Some(found) if found == value(n) => Ok(()),
            other => Err(format!("key {n} was read as {other:?}")),
        }
    }
}
