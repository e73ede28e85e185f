//! Sends single requests to the nodes of any store, and checks the replies.
//!
//! Invariant: a Redis connection has at most one request in flight, like an independent client.

use super::rows::Action;
use super::zoned::ZonedNodes;
use crate::cluster::Cluster;
use crate::etcd::Etcd;
use crate::network::Network;
use crate::redis;
use crate::resp::{Connection, Reply};
use anser_benches::cpu::Cpu;
use anser_benches::load::{key, value};
use anser_benches::servers::NODES;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use tokio::sync::Semaphore;

/// The running servers of a store, which are stopped on drop.
pub enum Deployment {
    Cluster(Cluster),
    Zoned(ZonedNodes),
    Etcd(Etcd),
}

/// Clients that are spread evenly over a store's nodes.
pub struct ClientPool {
    deployment: Rc<Deployment>,
    has_zones: bool,
    /// A request takes the connection that has been idle longest, so lone requests visit the nodes in turn.
    idle: RefCell<VecDeque<Connection>>,
    /// One permit for each client.
    permits: Semaphore,
}

impl Deployment {
    pub fn is_anser(&self) -> bool {
        matches!(self, Deployment::Cluster(Cluster::Anser(_)) | Deployment::Zoned(_))
    }

    pub fn supports(&self, action: Action) -> bool {
        match action {
            Action::Get | Action::Set | Action::Del => true,
            Action::Incr | Action::Hset => !matches!(self, Deployment::Etcd(_)),
            Action::SdkPut => matches!(self, Deployment::Zoned(_)),
        }
    }

    /// The total CPU time of the servers.
    pub fn cpu(&self) -> Cpu {
        match self {
            Deployment::Cluster(cluster) => cluster.cpu(),
            Deployment::Zoned(nodes) => Cpu::of_all(&nodes.pids()),
            Deployment::Etcd(etcd) => Cpu::of_all(&etcd.pids()),
        }
    }

    fn has_primary(&self) -> bool {
        matches!(self, Deployment::Cluster(Cluster::Redis(_)))
    }
}

impl ClientPool {
    /// Connects `count` clients, each from beside its node.
    pub async fn connect(deployment: &Rc<Deployment>, network: &Network, count: u64) -> Rc<ClientPool> {
        let nodes = if deployment.has_primary() { 1 } else { NODES };
        let mut idle = VecDeque::new();
        for node in (0..nodes).cycle().take(count as usize) {
            let port = match &**deployment {
                Deployment::Cluster(cluster) => cluster.redis_port(usize::from(node)),
                Deployment::Zoned(zoned) => zoned.port,
                Deployment::Etcd(_) => break,
            };
            let _zone = network.enter(node);
            idle.push_back(redis::connect(port).await);
        }
        Rc::new(ClientPool {
            deployment: deployment.clone(),
            has_zones: network.has_zones(),
            idle: RefCell::new(idle),
            permits: Semaphore::new(count as usize),
        })
    }

    /// Waits for an idle client, and runs an action on key `n`.
    pub async fn execute(&self, action: Action, n: u64) -> Result<(), String> {
        let _permit = self.permits.acquire().await.unwrap();
        match &*self.deployment {
            // Boxed, so that these large futures do not slow down the other stores' requests.
            Deployment::Etcd(etcd) => Box::pin(self.ask_etcd(etcd, action, n)).await,
            Deployment::Zoned(nodes) if action == Action::SdkPut => {
                let put = nodes.keyspace.put(format!("sdk:{n:012}"), value(n));
                Box::pin(put.send()).await.map(|_| ()).map_err(|error| error.to_string())
            }
            _ => {
                let connection = self.idle.borrow_mut().pop_front().unwrap();
                let reply = self.ask_redis(&connection, action, n).await;
                self.idle.borrow_mut().push_back(connection);
                match reply? {
                    Some(reply) if is_expected(action, n, &reply) => Ok(()),
                    other => Err(format!("unexpected reply to {action:?} of key {n}: {other:?}")),
                }
            }
        }
    }

    async fn ask_etcd(&self, etcd: &Etcd, action: Action, n: u64) -> Result<(), String> {
        if self.has_zones {
            etcd.rotate();
        }
        match action {
            Action::Get => etcd.get(n).await,
            Action::Set => etcd.put(n).await,
            Action::Del => etcd.delete(n).await,
            Action::Incr | Action::Hset | Action::SdkPut => unreachable!("etcd has no {action:?}"),
        }
    }

    async fn ask_redis(&self, connection: &Connection, action: Action, n: u64) -> Reply {
        let reply = match action {
            Action::Get => connection.ask(&[b"GET", key(n).as_bytes()]),
            Action::Set => connection.ask(&[b"SET", key(n).as_bytes(), &value(n)]),
            Action::Incr => connection.ask(&[b"INCR", format!("counter:{n}").as_bytes()]),
            Action::Hset => {
                // A store could skip a write that changes nothing.
                let fresh = value(getrandom::u64().unwrap());
                connection.ask(&[b"HSET", format!("hash:{n}").as_bytes(), b"field", &fresh])
            }
            Action::Del => connection.ask(&[b"DEL", key(n).as_bytes()]),
            Action::SdkPut => unreachable!("only nodes in zones have an SDK client"),
        };
        if action != Action::Get && self.deployment.has_primary() {
            redis::wait_for_replica(connection).await?;
        }
        reply.await
    }
}

fn is_expected(action: Action, n: u64, reply: &[u8]) -> bool {
    match action {
        Action::Get => *reply == value(n),
        Action::Set | Action::SdkPut => reply == b"OK",
        Action::Incr => matches!(reply, [b'1'..=b'9', ..]),
        Action::Hset => reply == b"0" || reply == b"1",
        Action::Del => reply == b"1",
    }
}
