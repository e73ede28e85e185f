//! The stores that are compared, each with its servers and what asks them.

use crate::anser::Anser;
use crate::cpu::Cpu;
use crate::dynomite::Dynomite;
use crate::redis::Redis;
use crate::servers::Servers;

/// A running store. Its servers end when this is dropped.
pub enum Store {
    Anser(Anser, Servers),
    Redis(Redis),
    Dynomite(Dynomite),
}

impl Store {
    /// Starts those that are installed, Anser first, and names the others.
    pub async fn all(outstanding_max: u64) -> Vec<Store> {
        let servers = Servers::start();
        let mut stores = vec![Store::Anser(Anser::new(servers.client().await), servers)];
        let Some(redis) = Redis::program() else {
            println!(
                "without Redis, and Dynomite that needs it: `apt-get install redis-server`, or name the program in BENCH_REDIS"
            );
            return stores;
        };
        stores.push(Store::Redis(Redis::start(&redis, outstanding_max).await));
        match Dynomite::program() {
            Some(program) => stores.push(Store::Dynomite(Dynomite::start(&program, &redis).await)),
            None => println!(
                "without Dynomite: build it (see benches/README.md), and name the program in BENCH_DYNOMITE"
            ),
        }
        stores
    }

    /// What people call it.
    pub fn name(&self) -> &'static str {
        match self {
            Store::Anser(..) => "Anser",
            Store::Redis(_) => "Redis",
            Store::Dynomite(_) => "Dynomite",
        }
    }

    /// CPU time of all its servers together.
    pub fn cpu(&self) -> Cpu {
        match self {
            Store::Anser(_, servers) => servers.cpu(),
            Store::Redis(redis) => Cpu::of_all(&redis.pids()),
            Store::Dynomite(dynomite) => Cpu::of_all(&dynomite.pids()),
        }
    }

    /// Puts the value of a key.
    pub async fn put(&self, n: u64) -> Result<(), String> {
        match self {
            Store::Anser(anser, _) => anser.put(n).await,
            Store::Redis(redis) => redis.put(n).await,
            Store::Dynomite(dynomite) => dynomite.put(n).await,
        }
    }

    /// Gets a key, and compares what it gets.
    pub async fn get(&self, n: u64) -> Result<(), String> {
        match self {
            Store::Anser(anser, _) => anser.get(n).await,
            Store::Redis(redis) => redis.get(n).await,
            Store::Dynomite(dynomite) => dynomite.get(n).await,
        }
    }
}
