//! A pool of connections to the Redis gateways, with one command at a time on each, as most libraries have.

use super::phase::Outcome;
use crate::resp::Connection;
use anser_benches::servers::Servers;
use anser_client::ErrorKind;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The idle connections.
pub struct Pool(RefCell<VecDeque<Connection>>);

impl Pool {
    pub async fn connect(servers: &Servers, count: usize) -> Pool {
        let mut idle = VecDeque::new();
        for node in 0..count {
            let connection = Connection::to(([127, 0, 0, 1], servers.redis_port(node)).into()).await.unwrap();
            connection.ask(&[b"PING"]).await.unwrap();
            idle.push_back(connection);
        }
        Pool(RefCell::new(idle))
    }

    /// Sets a key. Fails if no connection is idle. A reply after `timeout` counts as an unknown outcome.
    pub async fn set(&self, key: &[u8], value: &[u8], timeout: Duration) -> Outcome {
        let Some(connection) = self.0.borrow_mut().pop_front() else {
            return Outcome::Failed(ErrorKind::Overloaded);
        };
        let sent = Instant::now();
        let reply = connection.ask(&[b"SET", key, value]).await;
        self.0.borrow_mut().push_back(connection);
        match reply {
            _ if sent.elapsed() > timeout => Outcome::Unknown,
            Ok(_) => Outcome::Acknowledged,
            Err(error) if error.starts_with("TRYAGAIN") => Outcome::Failed(ErrorKind::Overloaded),
            Err(_) => Outcome::Unknown,
        }
    }
}
