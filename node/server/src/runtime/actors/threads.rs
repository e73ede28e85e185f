//! The actor threads. Each is an arbiter with its own current-thread runtime, because tokio's multi-thread
//! runtime takes two to five times the CPU for QUIC.

use super::coordinators;
use crate::config::threads::{processors, shards_for};
use anser_coordinator::CoordinatorPool;
use anser_host::runtime::Arbiter;
use anyhow::{Result, anyhow};
use std::future::Future;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The threads that serve connections. They run the gateway before the number of shards is known.
pub(crate) struct ServingThreads {
    /// Runs the main QUIC endpoint.
    network: Arbiter,
    /// Empty if the network thread is the sole request thread.
    workers: Vec<Arbiter>,
}

/// The node's arbiters.
pub(crate) struct Arbiters {
    /// Runs membership and the background actors. Nothing slow may run here, since it would delay failure
    /// detection.
    pub(crate) control: Arbiter,
    serving: ServingThreads,
    /// One per shard; empty if the shards run on the request threads.
    shard_threads: Vec<Arbiter>,
}

impl ServingThreads {
    pub(crate) fn start(request_threads: CoordinatorPool) -> ServingThreads {
        let workers = if request_threads.size() == 1 { 0 } else { request_threads.size() };
        let worker = |number| {
            let arbiter = named(format!("request-{number}"));
            arbiter.spawn_fn(move || coordinators::count_received_as(number));
            arbiter
        };
        ServingThreads { network: named("network".to_owned()), workers: (0..workers).map(worker).collect() }
    }

    /// The request threads, in order. Each runs a share of the connections, a gateway and a coordinator.
    pub(crate) fn requests(&self) -> &[Arbiter] {
        if self.workers.is_empty() { std::slice::from_ref(&self.network) } else { &self.workers }
    }
}

impl Arbiters {
    /// Starts the remaining threads.
    pub(crate) fn start(serving: ServingThreads, shards: u32) -> Arbiters {
        let is_shared = can_share_threads(serving.requests().len(), shards, processors());
        let shard_threads = if is_shared { 0 } else { shards };
        Arbiters {
            control: named("control".to_owned()),
            serving,
            shard_threads: (0..shard_threads).map(|shard| named(format!("shard-{shard}"))).collect(),
        }
    }

    /// The arbiter of each coordinator, in order.
    pub(crate) fn requests(&self) -> &[Arbiter] {
        self.serving.requests()
    }

    /// The arbiter of the first coordinator.
    pub(crate) fn first_request(&self) -> &Arbiter {
        self.serving.workers.first().unwrap_or(&self.serving.network)
    }

    /// Whether shard `k` runs on request thread `k`.
    pub(crate) fn shards_share_threads(&self) -> bool {
        self.shard_threads.is_empty()
    }

    /// The runtimes of the request threads, if there are several.
    pub(crate) async fn request_runtimes(&self) -> Result<Vec<Handle>> {
        let mut runtimes = Vec::new();
        for arbiter in &self.serving.workers {
            runtimes.push(run_on(arbiter, async { Handle::current() }).await?);
        }
        Ok(runtimes)
    }

    /// The arbiter of each shard, in order.
    pub(crate) fn shards(&self) -> &[Arbiter] {
        if self.shards_share_threads() { self.requests() } else { &self.shard_threads }
    }

    /// Runs a future on the network thread and returns its output.
    pub(crate) async fn on_network<R: Send + 'static>(
        &self,
        work: impl Future<Output = R> + Send + 'static,
    ) -> Result<R> {
        run_on(&self.serving.network, work).await
    }

    pub(crate) fn stop(self) {
        let ServingThreads { network, workers } = self.serving;
        for arbiter in [self.control, network].into_iter().chain(workers).chain(self.shard_threads) {
            arbiter.stop();
        }
    }
}

/// Whether the shards should run on the request threads, since a thread switch costs a put more than the
/// replica's step. Unequal counts would load the threads unevenly, and too few threads would leave CPUs idle
/// (I-259).
fn can_share_threads(request_threads: usize, shards: u32, processors: usize) -> bool {
    request_threads == shards as usize && shards >= shards_for(processors)
}

/// Starts an arbiter whose thread has this name in `top -H` and profiles.
fn named(name: String) -> Arbiter {
    let arbiter = Arbiter::new();
    arbiter.spawn_fn(move || crate::platform::name_thread(&name));
    arbiter
}

/// Runs a future on an arbiter and returns its output.
pub(crate) async fn run_on<R: Send + 'static>(
    arbiter: &Arbiter,
    work: impl Future<Output = R> + Send + 'static,
) -> Result<R> {
    let (done, result) = oneshot::channel();
    arbiter.spawn(async move {
        // Without a receiver, the caller was cancelled.
        let _ = done.send(work.await);
    });
    result.await.map_err(|_| anyhow!("a thread of the node has exited during startup"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// I-259: shards run on request threads only one to one, and only if they are as many as the CPUs call
    /// for.
    #[test]
    fn shards_share_threads_only_in_pairs_that_cover_the_cpus() {
        for (threads, shards, cpus) in [(1, 1, 1), (1, 1, 2), (3, 3, 2), (3, 3, 4), (16, 16, 64)] {
            assert!(can_share_threads(threads, shards, cpus), "{threads} {shards} {cpus}");
        }
        for (threads, shards, cpus) in [(1, 1, 3), (1, 2, 2), (4, 7, 8), (7, 3, 8), (4, 4, 8)] {
            assert!(!can_share_threads(threads, shards, cpus), "{threads} {shards} {cpus}");
        }
    }
}
