//! Starts anti-entropy repair on every node, and polls its progress until it completes.

use crate::client::Client;
use crate::error::RepairError;
use crate::transport::peer::Peer;
use crate::transport::shared::ClientCore;
use anser_model::{KeyspaceName, NodeId};
use anser_proto::Role;
use anser_proto::client::{ClientRequest, Failure, Outcome, RepairReply};
use anser_proto::drivers::retry::Attempt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a request to one node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A node counts as down after this many consecutive failed polls.
const FAILED_POLLS_MAX: u32 = 8;
/// A node is no longer awaited after it has reported a full disk in this many consecutive polls.
const FULL_POLLS_MAX: u32 = 40;

/// The progress or final result of [`Client::repair`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Repair {
    /// The number of pairs of nodes whose repair has not finished.
    pub left: usize,
    /// Members that could not be repaired because they are down.
    pub away: BTreeSet<NodeId>,
    /// Members whose disks are full. Background anti-entropy repairs them once they have space.
    pub full: BTreeSet<NodeId>,
    /// Members that report damaged keys when the repair ends. They restore those keys by themselves, if
    /// enough other replicas have them. Only the final result lists them.
    pub damaged: BTreeSet<NodeId>,
    /// The number of partition comparisons: each replica counts once per node that it was compared with.
    pub compared: u64,
    /// The number of keys that were missing or stale on a replica, and were repaired.
    pub repaired: u64,
    /// The bytes of keys and values that were fetched for those repairs.
    pub bytes: u64,
}

/// The progress of one node.
struct NodeProgress {
    peer: Arc<Peer>,
    /// The node's first reply; its counters are the baseline.
    first: RepairReply,
    latest: RepairReply,
    has_started: bool,
    failed_polls: u32,
    full: u32,
    /// Whether the last poll was refused as not ready, which a node does until it has a ring record.
    is_unready: bool,
}

impl Client {
    /// Runs anti-entropy repair on every node and waits for completion. Repairs all keyspaces if `keyspace`
    /// is `None`. Reports progress through `on_progress`, about four times a second.
    ///
    /// Members that are down or have a full disk cause no error: check [`Repair::away`] and [`Repair::full`].
    /// Nor does disk damage: check [`Repair::damaged`]. The call can also wait until damaged keys are
    /// restored, which may need an operator, so give it a timeout.
    ///
    /// # Errors
    /// See [`RepairError`].
    pub async fn repair(
        &self,
        keyspace: Option<&KeyspaceName>,
        mut on_progress: impl FnMut(&Repair),
    ) -> Result<Repair, RepairError> {
        self.shared.runtime.check().map_err(|_| RepairError::RuntimeEnded)?;
        let mut nodes = Vec::new();
        for peer in &self.shared.view().members {
            nodes.push(NodeProgress::of(Arc::clone(peer)));
        }
        loop {
            for progress in &mut nodes {
                progress.poll(&self.shared, keyspace).await?;
            }
            if nodes.iter().all(NodeProgress::is_down) && nodes.iter().any(|progress| progress.is_unready) {
                return Err(RepairError::OldMembers);
            }
            let mut repair = sum(&nodes);
            on_progress(&repair);
            if repair.left == 0 {
                if let Ok(cluster) = self.cluster().await {
                    repair.damaged = self.open_holes(&cluster, keyspace).await.members;
                }
                return Ok(repair);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl NodeProgress {
    fn of(peer: Arc<Peer>) -> NodeProgress {
        let first = RepairReply::default();
        let latest = RepairReply::default();
        NodeProgress { peer, first, latest, has_started: false, failed_polls: 0, full: 0, is_unready: false }
    }

    fn is_full(&self) -> bool {
        self.full >= FULL_POLLS_MAX
    }

    fn is_down(&self) -> bool {
        self.failed_polls >= FAILED_POLLS_MAX
    }

    async fn poll(
        &mut self,
        shared: &ClientCore,
        keyspace: Option<&KeyspaceName>,
    ) -> Result<(), RepairError> {
        if self.is_down() || self.is_full() || (self.has_started && self.latest.left.is_empty()) {
            return Ok(());
        }
        let request = ClientRequest::Repair { begin: !self.has_started, keyspace: keyspace.cloned() };
        let answer = shared.send(&self.peer, Role::Syncer, request, REQUEST_TIMEOUT).await;
        self.is_unready = matches!(answer, Attempt::NotReady);
        match answer {
            Attempt::Done(Outcome::Repair(reply)) => {
                let reply = *reply;
                if !self.has_started {
                    self.first = reply.clone();
                }
                self.full = if reply.is_full { self.full + 1 } else { 0 };
                self.latest = reply;
                self.has_started = true;
                self.failed_polls = 0;
            }
            Attempt::Denied(Failure::UnknownKeyspace) => return Err(RepairError::UnknownKeyspace),
            Attempt::Denied(Failure::NotAllowed) => return Err(RepairError::NotAllowed),
            _ => self.failed_polls += 1,
        }
        Ok(())
    }
}

fn sum(nodes: &[NodeProgress]) -> Repair {
    let mut repair = Repair::default();
    for progress in nodes {
        if progress.is_down() {
            repair.away.insert(progress.peer.node);
            continue;
        }
        let NodeProgress { first, latest, .. } = progress;
        if progress.is_full() {
            repair.full.insert(progress.peer.node);
        } else {
            repair.left += if progress.has_started { latest.left.len() } else { 1 };
        }
        repair.away.extend(&latest.away);
        repair.compared += latest.compared.saturating_sub(first.compared);
        repair.repaired += latest.keys.saturating_sub(first.keys);
        repair.bytes += latest.bytes.saturating_sub(first.bytes);
    }
    repair
}
