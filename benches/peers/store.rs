//! A common interface to the compared stores, each with its servers and client.

use crate::anser::Anser;
use crate::cpu::Cpu;
use crate::dynomite::Dynomite;
use crate::redis::Redis;
use crate::servers::Servers;

/// A running store, whose servers are stopped on drop.
pub enum Store {
    Anser(Anser, Servers),
    Redis(Redis),
    Dynomite(Dynomite),
}

impl Store {
    /// Starts Anser and then each installed store. Prints a note about missing ones.
    pub async fn all(outstanding_max: u64) -> Vec<Store> {
        let servers = Servers::start();
        let mut stores = vec![Store::Anser(Anser::new(servers.client().await), servers)];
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

    /// The display name.
    pub fn name(&self) -> &'static str {
        match self {
            Store::Anser(..) => "Anser",
            Store::Redis(_) => "Redis",
            Store::Dynomite(_) => "Dynomite",
        }
    }

    /// The total CPU time of the store's servers.
    pub fn cpu(&self) -> Cpu {
        match self {
            Store::Anser(_, servers) => servers.cpu(),
            Store::Redis(redis) => Cpu::of_all(&redis.pids()),
            Store::Dynomite(dynomite) => Cpu::of_all(&dynomite.pids()),
        }
    }

    /// Writes key `n`.
    pub async fn put(&self, n: u64) -> Result<(), String> {
        match self {
            Store::Anser(anser, _) => anser.put(n).await,
            Store::Redis(redis) => redis.put(n).await,
            Store::Dynomite(dynomite) => dynomite.put(n).await,
        }
    }

    /// Reads key `n` and verifies its value.
    pub async fn get(&self, n: u64) -> Result<(), String> {
        match self {
            Store::Anser(anser, _) => anser.get(n).await,
            Store::Redis(redis) => redis.get(n).await,
            Store::Dynomite(dynomite) => dynomite.get(n).await,
        }
    }
}
