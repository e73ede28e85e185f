//! The runtimes that serve the main endpoint's connections: encryption, streams, decoding and sending.
//!
//! One endpoint receives the packets of all connections. Not one endpoint per thread with `SO_REUSEPORT`,
//! since the kernel would hand the replies to a dialled connection to any of them, which would reset it, and
//! a second process could bind the same port unnoticed. The endpoint finds a packet's connection by its
//! connection ID, so a client with a new address keeps its worker.
//!
//! Invariant: a new connection goes to a worker with the fewest connections. It never moves, because quinn
//! drives a connection on the runtime that created it.

use anser_proto::hello::Purpose;
use quinn::Connection;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::runtime::Handle;

/// The workers of one endpoint. Without any, the endpoint's own runtime serves its connections.
#[derive(Default)]
pub(crate) struct Workers {
    /// Each [`WorkerAssignment`] holds a reference, so the reference count is the worker's load.
    workers: Vec<Arc<Worker>>,
    /// Rotates among equally loaded workers.
    turn: AtomicUsize,
}

struct Worker {
    runtime: Handle,
    /// The number of its data connections to peers.
    peers: AtomicUsize,
}

/// The runtime of one connection. It counts towards the worker's load until it is dropped.
pub(crate) struct WorkerAssignment(Arc<Worker>);

impl Worker {
    fn new(runtime: Handle) -> Arc<Worker> {
        Arc::new(Worker { runtime, peers: AtomicUsize::new(0) })
    }
}

impl Workers {
    pub fn new(runtimes: Vec<Handle>) -> Workers {
        Workers { workers: runtimes.into_iter().map(Worker::new).collect(), turn: AtomicUsize::new(0) }
    }

    pub fn runtimes(&self) -> impl Iterator<Item = &Handle> {
        self.workers.iter().map(|worker| &worker.runtime)
    }

    pub fn peer_connections(&self) -> Vec<usize> {
        self.workers.iter().map(|worker| worker.peers.load(Ordering::Relaxed)).collect()
    }

    /// Chooses the runtime of a new connection; `own` if there are no workers.
    pub fn assign(&self, own: &Handle) -> WorkerAssignment {
        let count = self.workers.len();
        let first = self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(count).unwrap_or(0);
        let candidates = self.workers.iter().cycle().skip(first).take(count);
        let least_loaded = candidates.min_by_key(|worker| Arc::strong_count(worker));
        WorkerAssignment(least_loaded.map_or_else(|| Worker::new(own.clone()), Arc::clone))
    }
}

impl WorkerAssignment {
    pub fn runtime(&self) -> Handle {
        self.0.runtime.clone()
    }

    /// Keeps the assignment until the connection closes.
    pub fn keep_while_open(self, connection: Connection, purpose: Purpose) {
        let WorkerAssignment(worker) = self;
        let peers = usize::from(purpose == Purpose::Data);
        worker.peers.fetch_add(peers, Ordering::Relaxed);
        worker.runtime.clone().spawn(async move {
            connection.closed().await;
            worker.peers.fetch_sub(peers, Ordering::Relaxed);
        });
    }
}
