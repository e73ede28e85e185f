//! A common interface to the compared stores, each with its servers and client.

use crate::anser::Anser;
use crate::cpu::Cpu;
use crate::dynomite::Dynomite;
use crate::etcd::Etcd;
use crate::linearizable::Linearizable;
use crate::redis::Redis;
use crate::servers::Servers;

/// A running store, whose servers are stopped on drop.
pub enum Store {
    Anser(Anser, Servers),
    Redis(Redis),
    Dynomite(Dynomite),
    Linearizable(Linearizable),
    Etcd(Etcd),
}

impl Store {
    /// Starts Anser with an available keyspace.
    pub async fn anser() -> Store {
        let servers = Servers::start();
        Store::Anser(Anser::new(servers.client().await), servers)
    }

    /// Starts Anser, and then Redis and Dynomite if they are installed. Prints a note about missing ones.
    pub async fn available(outstanding_max: u64) -> Vec<Store> {
        let mut stores = vec![Store::anser().await];
        let Some(redis) = Redis::program() else {
            println!(
                "skipping Redis and Dynomite: run `apt-get install redis-server`, or set BENCH_REDIS to its path"
            );
            return stores;
        };
        stores.push(Store::Redis(Redis::start(&redis, outstanding_max).await));
        match Dynomite::program() {
            Some(program) => stores.push(Store::Dynomite(Dynomite::start(&program, &redis).await)),
            None => println!(
                "skipping Dynomite: build it (see benches/README.md) and set BENCH_DYNOMITE to its path"
            ),
        }
        stores
    }

    /// Starts Anser with a linearizable keyspace, and then etcd. Prints a note if etcd is missing.
    pub async fn linearizable() -> Vec<Store> {
        let mut stores = vec![Store::Linearizable(Linearizable::start().await)];
        let Some(program) = Etcd::program() else {
            println!("skipping etcd: run `apt-get install etcd-server`, or set BENCH_ETCD to its path");
            return stores;
        };
        let etcd = Etcd::start(&program).await;
        println!("etcd {}", etcd.version);
        stores.push(Store::Etcd(etcd));
        stores
    }

    /// The display name.
    pub fn name(&self) -> &'static str {
        match self {
            Store::Anser(..) | Store::Linearizable(_) => "Anser",
            Store::Redis(_) => "Redis",
            Store::Dynomite(_) => "Dynomite",
            Store::Etcd(_) => "etcd",
        }
    }

    /// The total CPU time of the store's servers.
    pub fn cpu(&self) -> Cpu {
        match self {
            Store::Anser(_, servers) | Store::Linearizable(Linearizable { servers, .. }) => servers.cpu(),
            Store::Redis(redis) => Cpu::of_all(&redis.pids()),
            Store::Dynomite(dynomite) => Cpu::of_all(&dynomite.pids()),
            Store::Etcd(etcd) => Cpu::of_all(&etcd.pids()),
        }
    }

    /// The port on which a node serves the Redis protocol. Any number selects a node.
    pub fn redis_port(&self, node: usize) -> u16 {
        match self {
            Store::Anser(_, servers) => servers.redis_port(node),
            Store::Redis(redis) => redis.port,
            Store::Dynomite(dynomite) => dynomite.port(node),
            Store::Linearizable(_) | Store::Etcd(_) => {
                panic!("only available keyspaces are compared over RESP")
            }
        }
    }

    /// Kills the given Anser node, or etcd's leader.
    pub async fn kill(&self, node: u16) {
        match self {
            Store::Anser(_, servers) | Store::Linearizable(Linearizable { servers, .. }) => {
                servers.kill(node)
            }
            Store::Etcd(etcd) => etcd.kill_leader().await,
            Store::Redis(_) | Store::Dynomite(_) => panic!("failover is not measured for {}", self.name()),
        }
    }

    /// Writes key `n`.
    pub async fn put(&self, n: u64) -> Result<(), String> {
        match self {
            Store::Anser(anser, _) => anser.put(n).await,
            Store::Redis(redis) => redis.put(n).await,
            Store::Dynomite(dynomite) => dynomite.put(n).await,
            Store::Linearizable(anser) => anser.put(n).await,
            Store::Etcd(etcd) => etcd.put(n).await,
        }
    }

    /// Reads key `n` and verifies its value.
    pub async fn get(&self, n: u64) -> Result<(), String> {
        match self {
            Store::Anser(anser, _) => anser.get(n).await,
            Store::Redis(redis) => redis.get(n).await,
            Store::Dynomite(dynomite) => dynomite.get(n).await,
            Store::Linearizable(anser) => anser.get(n).await,
            Store::Etcd(etcd) => etcd.get(n).await,
        }
    }
}
