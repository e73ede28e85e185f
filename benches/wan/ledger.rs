//! The acknowledged writes, and the check that every replica holds exactly those.
//!
//! Invariant: the check cannot repair what it checks. Each node is read while all other nodes are suspended,
//! so neither read repair nor anti-entropy has a source. Not the test kit's `History`, since that
//! permits a range of versions, and knows neither deletes nor siblings that must exist.

use crate::cluster::{self, Cluster, NODES};
use anser_client::{Key, KeyspaceName, Level};
use anser_proto::client::{ClientReply, ClientRequest, GetRequest, Outcome};
use anser_proto::{Body, Role};
use anser_quic::{ClientConnection, ClientEndpoint, Credentials};
use anser_testkit::load::concurrently;
use bytes::Bytes;
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::time::Duration;

const READS_IN_FLIGHT: usize = 32;
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The values that each key must have: none after a delete, and several after concurrent writes.
#[derive(Default)]
pub struct Ledger(BTreeMap<String, Vec<Bytes>>);

impl Ledger {
    /// Records a write that supersedes the key's values. `None` is a delete.
    pub fn set(&mut self, key: String, value: Option<Bytes>) {
        self.0.insert(key, Vec::from_iter(value));
    }

    /// Adds the writes of another client. A key that both have written has siblings.
    pub fn merge(&mut self, other: Ledger) {
        for (key, values) in other.0 {
            let siblings = self.0.entry(key).or_default();
            siblings.extend(values);
            siblings.sort();
        }
    }

    pub fn keys(&self) -> usize {
        self.0.len()
    }

    /// The size of the keys and values.
    pub fn user_bytes(&self) -> u64 {
        let bytes =
            self.0.iter().map(|(key, values)| key.len() + values.iter().map(Bytes::len).sum::<usize>());
        bytes.sum::<usize>() as u64
    }

    /// Compares each node's replicas with the ledger, and describes the first node that differs. Every node
    /// has a replica of every key.
    pub fn audit(&self, cluster: &Cluster) -> Result<(), String> {
        cluster.signal(NODES, Signal::STOP);
        let result = NODES.into_iter().try_for_each(|node| {
            cluster.signal(node..node + 1, Signal::CONT);
            let wrong = cluster.namespace_of(node).block_on(async || self.wrong_keys(cluster, node).await);
            cluster.signal(node..node + 1, Signal::STOP);
            let Some(first) = wrong.first() else { return Ok(()) };
            Err(format!(
                "{} of {} keys differ on {}, such as {first}",
                wrong.len(),
                self.keys(),
                cluster::name(node)
            ))
        });
        cluster.signal(NODES, Signal::CONT);
        result
    }

    /// Reads through a connection to this one node, since the SDK chooses among the replicas.
    async fn wrong_keys(&self, cluster: &Cluster, node: usize) -> Vec<String> {
        let profile = cluster.profile(cluster::site_of(node));
        let endpoint =
            ClientEndpoint::new(Credentials::load(&profile.ca, &profile.cert, &profile.key).unwrap());
        let connection = endpoint.connect(cluster::address(node), REPLY_TIMEOUT).await.unwrap();
        let reads =
            self.0.iter().map(async |(key, values)| (read(&connection, key).await != *values).then_some(key));
        let wrong = concurrently(READS_IN_FLIGHT, reads).await;
        endpoint.close().await;
        wrong.into_iter().flatten().cloned().collect()
    }
}

/// The sorted values of a key in the node's own replica.
async fn read(connection: &ClientConnection, key: &str) -> Vec<Bytes> {
    let get = GetRequest {
        keyspace: KeyspaceName::default(),
        key: Key::new(key.to_owned()).unwrap(),
        level: Some(Level::Count(1)),
    };
    match connection.call(Role::Coordinator, Body::Client(ClientRequest::Get(get)), REPLY_TIMEOUT).await {
        Ok(Body::ClientReply(ClientReply { outcome: Outcome::Get(reply), .. })) => {
            let mut values: Vec<Bytes> = reply.versions.into_iter().map(|version| version.value).collect();
            values.sort();
            values
        }
        other => panic!("cannot read {key}: {other:?}"),
    }
}
