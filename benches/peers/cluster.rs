//! A common interface to the servers and clients of the compared available stores.

use crate::dynomite::{Dynomite, DynomiteClient};
use crate::network::Network;
use crate::redis::{self, Redis, RedisClient};
use crate::resp::Connection;
use anser_benches::cpu::Cpu;
use anser_benches::load::key;
use anser_benches::servers::Servers;
use anser_client::{KeyspaceHandle, Level};
use bytes::Bytes;
use std::path::Path;

/// The running servers of a store, which are stopped on drop.
pub enum Cluster {
    Anser(Servers),
    Redis(Redis),
    Dynomite(Dynomite),
}

/// A client that shares no connection or socket with another, like a separate process.
pub enum Client {
    Anser(anser_client::Client, KeyspaceHandle),
    Redis(RedisClient),
    Dynomite(DynomiteClient),
}

impl Cluster {
    /// Starts Redis, or prints a note if it is not installed.
    pub async fn redis(network: &Network) -> Option<Cluster> {
        let Some(program) = Redis::program() else {
            eprintln!("skipping Redis: run `apt-get install redis-server`, or set BENCH_REDIS to its path");
            return None;
        };
        Some(Cluster::Redis(Redis::start(&program, network).await))
    }

    /// Starts Dynomite, or prints a note if it or Redis is not installed.
    pub async fn dynomite(network: &Network) -> Option<Cluster> {
        let Some((program, redis)) = Dynomite::program().zip(Redis::program()) else {
            eprintln!(
                "skipping Dynomite: install Redis, build it (see benches/methods.md) and set BENCH_DYNOMITE"
            );
            return None;
        };
        Some(Cluster::Dynomite(Dynomite::start(&program, &redis, network).await))
    }

    /// The directory of all servers, for a store that serves its data from disk.
    pub fn data_directory(&self) -> Option<&Path> {
        match self {
            Cluster::Anser(servers) => Some(servers.directory()),
            Cluster::Redis(_) | Cluster::Dynomite(_) => None,
        }
    }

    /// The display name.
    pub fn name(&self) -> &'static str {
        match self {
            Cluster::Anser(_) => "Anser",
            Cluster::Redis(redis) if redis.is_valkey => "Valkey",
            Cluster::Redis(_) => "Redis",
            Cluster::Dynomite(_) => "Dynomite",
        }
    }

    /// The IDs of the server processes.
    pub fn pids(&self) -> Vec<u32> {
        match self {
            Cluster::Anser(servers) => servers.pids().to_vec(),
            Cluster::Redis(redis) => redis.pids(),
            Cluster::Dynomite(dynomite) => dynomite.pids(),
        }
    }

    /// The total CPU time of the servers.
    pub fn cpu(&self) -> Cpu {
        Cpu::of_all(&self.pids())
    }

    /// A connection to each of the store's Redis servers.
    pub fn monitors(&self) -> &[Connection] {
        match self {
            Cluster::Anser(_) => &[],
            Cluster::Redis(redis) => &redis.monitors,
            Cluster::Dynomite(dynomite) => &dynomite.monitors,
        }
    }

    /// Whether a child process rewrites an append-only file. Its CPU time counts only once it has exited.
    pub async fn is_rewriting(&self) -> bool {
        redis::info(self.monitors(), "persistence", "aof_rewrite_in_progress")
            .await
            .is_some_and(|count| count > 0.0)
    }

    /// The port on which a node serves the Redis protocol. Any number selects a node.
    pub fn redis_port(&self, node: usize) -> u16 {
        match self {
            Cluster::Anser(servers) => servers.redis_port(node),
            Cluster::Redis(redis) => redis.port,
            Cluster::Dynomite(dynomite) => dynomite.port(node),
        }
    }

    /// Connects a new client, whose puts wait for two of the three servers.
    pub async fn client(&self) -> Client {
        match self {
            Cluster::Anser(servers) => {
                let client = servers.client().await;
                let keyspace = client
                    .keyspace("default")
                    .with_level(Level::Count(2))
                    .with_timeout(crate::REQUEST_TIMEOUT);
                Client::Anser(client, keyspace)
            }
            Cluster::Redis(redis) => Client::Redis(redis.client().await),
            Cluster::Dynomite(dynomite) => Client::Dynomite(dynomite.client().await),
        }
    }
}

impl Client {
    /// Writes key `n`.
    pub async fn put(&self, n: u64, value: Bytes) -> Result<(), String> {
        match self {
            Client::Anser(_, keyspace) => {
                keyspace.put(key(n), value).send().await.map(|_| ()).map_err(|error| error.to_string())
            }
            Client::Redis(redis) => redis.put(key(n), value).await,
            Client::Dynomite(dynomite) => dynomite.put(n, &value).await,
        }
    }

    /// Reads key `n`.
    pub async fn get(&self, n: u64) -> Result<Option<Bytes>, String> {
        match self {
            Client::Anser(_, keyspace) => {
                keyspace.get(key(n)).send().await.map_err(|error| error.to_string())
            }
            Client::Redis(redis) => redis.get(&key(n)).await,
            Client::Dynomite(dynomite) => dynomite.get(n).await,
        }
    }

    /// Ends the sessions of an SDK client, which nodes would otherwise keep until their idle timeout.
    pub async fn close(&self) {
        if let Client::Anser(client, _) = self {
            client.close().await;
        }
    }
}
