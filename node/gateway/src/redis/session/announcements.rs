//! Tells the other members which workers of job queues use this node.
//!
//! A load balancer may give a worker's new connection to another node. That node must not take the worker for
//! a producer, whose writes an outage refuses. It cannot ask its peers in an outage, so it learns beforehand.
//!
//! Invariant (I-645): a node announces only its own clients, so the announcements of a worker end with it.

use super::RedisService;
use crate::lock::lock;
use crate::store::NodeHealth;
use anser_proto::Capability;
use anser_proto::gateway::{GatewayRequest, WorkerIdentity};
use foldhash::HashSet;
use std::rc::Rc;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// The longest pause after an announcement. A node that has started learns of the workers within this time.
const INTERVAL_MAX: Duration = Duration::from_secs(2);
/// The shortest pause, which applies while new workers arrive.
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// An announcement is dropped if it cannot be delivered within this time.
const DELIVERY_TIMEOUT_MS: u64 = 5_000;
/// The most workers in one message.
const MESSAGE_WORKERS_MAX: usize = 1024;
/// The most processes and tasks in one announcement. Its receivers may remember no more.
const PENDING_MAX: usize = 1 << 15;

/// The input of the next announcement, from all connections of the node.
#[derive(Default)]
pub(super) struct Announcements {
    /// The processes of Dramatiq that have called since the last one, and the tasks that have become due.
    pending: Mutex<HashSet<WorkerIdentity>>,
    has_new_worker: Notify,
}

impl Announcements {
    /// Includes a process or a task. An idle worker of Dramatiq fetches every second, and so is in each one.
    pub(super) fn add(&self, identity: WorkerIdentity) {
        let mut pending = lock(&self.pending);
        if pending.len() < PENDING_MAX {
            pending.insert(identity);
        }
    }

    /// Starts the next announcement early. Call it after a new worker has been recorded.
    pub(super) fn hasten(&self) {
        self.has_new_worker.notify_one();
    }
}

/// Announces for all threads on the first one, until the task is aborted. Sends nothing without workers.
pub(crate) async fn run(service: Rc<RedisService>) {
    let announcements = &service.announcements;
    loop {
        let _is_early = timeout(INTERVAL_MAX - INTERVAL_MIN, announcements.has_new_worker.notified()).await;
        // The announcements of other nodes cannot arrive, but their workers' jobs go on.
        if service.store.standing() == NodeHealth::Failing {
            service.workers.remember_longer();
        }
        let mut workers = service.workers.connected();
        workers.extend(std::mem::take(&mut *lock(&announcements.pending)));
        if service.store.cluster_version().supports(Capability::WorkerIds) {
            for part in workers.chunks(MESSAGE_WORKERS_MAX) {
                let request = GatewayRequest::AnnounceWorkers(part.to_vec());
                service.store.tell_peers(&request, DELIVERY_TIMEOUT_MS);
            }
        }
        sleep(INTERVAL_MIN).await;
    }
}

impl RedisService {
    /// Records the workers that another member has announced.
    pub(super) fn record_announced_workers(&self, workers: &[WorkerIdentity]) {
        for worker in workers {
            match *worker {
                WorkerIdentity::Process(id) => {
                    lock(&self.dramatiq_workers).add(vec![u128::from_be_bytes(id)])
                }
                WorkerIdentity::DueTask(id) => self.held_tasks.add_due(vec![u128::from_be_bytes(id)]),
                WorkerIdentity::WaitingHost(address) => self.workers.remember(address),
                WorkerIdentity::PoppingHost(address, keyspace) => {
                    self.workers.remember_pop((address, keyspace));
                }
            }
        }
    }
}
