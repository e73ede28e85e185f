//! A common interface to the compared linearizable stores, each with its servers and client.

use crate::etcd::Etcd;
use crate::linearizable::Linearizable;
use crate::network::Network;
use anser_benches::cpu::Cpu;

/// A running store, whose servers are stopped on drop.
pub enum Store {
    Linearizable(Linearizable),
    Etcd(Etcd),
}

impl Store {
    /// Starts Anser with a linearizable keyspace, and then etcd. Prints a note if etcd is missing.
    pub async fn linearizable() -> Vec<Store> {
        let mut stores = vec![Store::Linearizable(Linearizable::start().await)];
        let Some(program) = Etcd::program() else {
            println!("skipping etcd: run `apt-get install etcd-server`, or set BENCH_ETCD to its path");
            return stores;
        };
        let etcd = Etcd::start(&program, &Network::Loopback).await;
        println!("etcd {}", etcd.version);
        stores.push(Store::Etcd(etcd));
        stores
    }

    /// The display name.
    pub fn name(&self) -> &'static str {
        match self {
            Store::Linearizable(_) => "Anser",
            Store::Etcd(_) => "etcd",
        }
    }

    /// The total CPU time of the store's servers.
    pub fn cpu(&self) -> Cpu {
        match self {
            Store::Linearizable(anser) => anser.servers.cpu(),
            Store::Etcd(etcd) => Cpu::of_all(&etcd.pids()),
        }
    }

    /// Kills the given Anser node, or etcd's leader.
    pub async fn kill(&self, node: u16) {
        match self {
            Store::Linearizable(anser) => anser.servers.kill(node),
            Store::Etcd(etcd) => etcd.kill_leader().await,
        }
    }

    /// Writes key `n`.
    pub async fn put(&self, n: u64) -> Result<(), String> {
        match self {
            Store::Linearizable(anser) => anser.put(n).await,
            Store::Etcd(etcd) => etcd.put(n).await,
        }
    }

    /// Writes two keys in one transaction.
    pub async fn put_both(&self, numbers: [u64; 2]) -> Result<(), String> {
        match self {
            Store::Linearizable(anser) => anser.put_both(numbers).await,
            Store::Etcd(etcd) => etcd.put_both(numbers).await,
        }
    }

    /// Reads key `n` and verifies its value.
    pub async fn get(&self, n: u64) -> Result<(), String> {
        match self {
            Store::Linearizable(anser) => anser.get(n).await,
            Store::Etcd(etcd) => etcd.get(n).await,
        }
    }
}
