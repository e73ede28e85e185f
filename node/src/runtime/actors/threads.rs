//! The actor threads. Each is an arbiter with its own current-thread runtime, because tokio's multi-thread
//! runtime takes two to five times the CPU for QUIC.

use anser_host::runtime::Arbiter;
use anyhow::{Result, anyhow};
use std::future::Future;
use std::num::NonZeroUsize;
use tokio::sync::oneshot;

/// The node's arbiters.
pub(crate) struct Arbiters {
    /// Runs membership and the background actors. Nothing slow may run here, since it would delay failure
    /// detection.
    pub(crate) control: Arbiter,
    /// Runs QUIC, client sessions and the coordinator, which interact on every request; sometimes also the
    /// only shard.
    pub(crate) network: Arbiter,
    /// One per shard; empty if the only shard runs on the network thread.
    shard_threads: Vec<Arbiter>,
}

impl Arbiters {
    /// Starts the threads. With at most two CPUs a single shard shares the network thread, because a thread
    /// switch costs a put more than the replica's step. With more CPUs the network thread is the bottleneck,
    /// so shards get their own.
    pub(crate) fn start(shards: u32) -> Arbiters {
        let processors = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let shard_threads = if shards > 1 || processors > 2 { shards } else { 0 };
        Arbiters {
            control: Arbiter::new(),
            network: Arbiter::new(),
            shard_threads: (0..shard_threads).map(|_| Arbiter::new()).collect(),
        }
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
        let (done, result) = oneshot::channel();
        self.network.spawn(async move {
            // Without a receiver, the caller was cancelled.
            let _ = done.send(work.await);
        });
        result.await.map_err(|_| anyhow!("the network thread has exited"))
    }

    pub(crate) fn stop(self) {
        for arbiter in [self.control, self.network].into_iter().chain(self.shard_threads) {
            arbiter.stop();
        }
    }
}
