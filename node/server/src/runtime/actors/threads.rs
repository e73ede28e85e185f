//! The actor threads. Each is an arbiter with its own current-thread runtime, because tokio's multi-thread
//! runtime takes two to five times the CPU for QUIC.

use super::coordinators;
use anser_coordinator::CoordinatorPool;
use anser_host::runtime::Arbiter;
use anyhow::{Result, anyhow};
use std::future::Future;
use std::num::NonZeroUsize;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The node's arbiters.
pub(crate) struct Arbiters {
    /// Runs membership and the background actors. Nothing slow may run here, since it would delay failure
    /// detection.
    pub(crate) control: Arbiter,
    /// Runs the main QUIC endpoint and the Redis gateway. Without request threads it also runs the
    /// connections and the coordinator, which interact on every request, and sometimes the only shard.
    pub(crate) network: Arbiter,
    /// Each runs a share of the connections, and a coordinator. Empty if one thread is to do that.
    pub(crate) requests: Vec<Arbiter>,
    /// One per shard; empty if the only shard runs on the network thread.
    shard_threads: Vec<Arbiter>,
}

impl Arbiters {
    /// Starts the network thread, which runs the Redis gateway before the number of shards is known.
    pub(crate) fn start_network() -> Arbiter {
        named("network".to_owned())
    }

    /// Starts the other threads. With at most two CPUs a single shard shares the network thread, because a
    /// thread switch costs a put more than the replica's step. With more CPUs the network thread is the
    /// bottleneck, so shards get their own.
    pub(crate) fn start(network: Arbiter, shards: u32, request_threads: CoordinatorPool) -> Arbiters {
        let processors = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let requests = if request_threads == CoordinatorPool::ONE { 0 } else { request_threads.size() };
        let shard_threads = if shards > 1 || processors > 2 || requests > 0 { shards } else { 0 };
        let request_thread = |number| {
            let arbiter = named(format!("request-{number}"));
            arbiter.spawn_fn(move || coordinators::count_received_as(number));
            arbiter
        };
        Arbiters {
            control: named("control".to_owned()),
            network,
            requests: (0..requests).map(request_thread).collect(),
            shard_threads: (0..shard_threads).map(|shard| named(format!("shard-{shard}"))).collect(),
        }
    }

    /// The arbiter of the first coordinator.
    pub(crate) fn first_request(&self) -> &Arbiter {
        self.requests.first().unwrap_or(&self.network)
    }

    /// The runtimes of the request threads.
    pub(crate) async fn request_runtimes(&self) -> Result<Vec<Handle>> {
        let mut runtimes = Vec::new();
        for arbiter in &self.requests {
            runtimes.push(run_on(arbiter, async { Handle::current() }).await?);
        }
        Ok(runtimes)
    }

    /// The arbiter of each shard, in order.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &Arbiter> {
        let lone = self.shard_threads.is_empty().then_some(&self.network);
        self.shard_threads.iter().chain(lone)
    }

    /// Runs a future on the network thread and returns its output.
    pub(crate) async fn on_network<R: Send + 'static>(
        &self,
        work: impl Future<Output = R> + Send + 'static,
    ) -> Result<R> {
        run_on(&self.network, work).await
    }

    pub(crate) fn stop(self) {
        for arbiter in [self.control, self.network].into_iter().chain(self.requests).chain(self.shard_threads)
        {
            arbiter.stop();
        }
    }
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
