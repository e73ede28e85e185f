//! Closes the connections to a peer that has stopped answering or has restarted, in a large cluster.
//!
//! There, keep-alives are too rare for QUIC's idle timeout to notice a failure soon. Until a connection is
//! closed, it accepts requests that could be refused as not sent, and its retransmissions back off without
//! limit, which would delay the recovery from a network partition.
//!
//! Invariant: a connection is as quick to fail as in a small cluster, counted from the first packet that gets
//! no answer. Checks are counted instead of time, so a pause of this node closes nothing.

use crate::connection::settings::{BULK_IDLE_MS, NODE_IDLE_MS};
use crate::rejection::CLOSE_REPLACED;
use crate::server::shared::NetworkState;
use anser_model::NodeId;
use anser_proto::hello::Purpose;
use anser_proto::keep_alive::{KEEP_ALIVE_MS_MIN, keep_alive_ms};
use quinn::Connection;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const CHECK_MS: u64 = 500;

/// A connection's counters at the last check.
#[derive(Clone, Copy, Default)]
struct Progress {
    received: u64,
    /// The frames sent that require an acknowledgement.
    sent: u64,
    /// The checks since such a frame was sent, if nothing has been received since.
    unanswered_checks: u64,
}

impl Progress {
    fn update(self, connection: &Connection) -> Progress {
        let stats = connection.stats();
        let received = stats.udp_rx.datagrams;
        let sent = stats.frame_tx.stream + stats.frame_tx.datagram + stats.frame_tx.ping;
        let is_waiting = received == self.received && (sent > self.sent || self.unanswered_checks > 0);
        Progress {
            received,
            sent,
            unanswered_checks: if is_waiting { self.unanswered_checks + 1 } else { 0 },
        }
    }
}

/// Checks all connections between nodes until the network closes.
pub(crate) async fn run(shared: Arc<NetworkState>) {
    let mut known: HashMap<(NodeId, usize, Instant), Progress> = HashMap::new();
    while !shared.is_closing() {
        tokio::time::sleep(Duration::from_millis(CHECK_MS)).await;
        if keep_alive_ms(shared.peer_count()) == KEEP_ALIVE_MS_MIN {
            continue;
        }
        let before = std::mem::take(&mut known);
        for peer in shared.all_peers() {
            let control = peer.control.active();
            for (link, active) in peer.links().into_iter().filter_map(|link| Some((link, link.active()?))) {
                let key = (peer.node, active.connection.stable_id(), active.since);
                let progress = before.get(&key).copied().unwrap_or_default().update(&active.connection);
                known.insert(key, progress);
                if progress.unanswered_checks * CHECK_MS > silence_ms_max(link.purpose) {
                    active.connection.close(CLOSE_REPLACED, b"the peer does not answer");
                } else if control
                    .as_ref()
                    .is_some_and(|new| new.boot != active.boot && new.since > active.since)
                {
                    active.connection.close(CLOSE_REPLACED, b"the node has restarted");
                }
            }
        }
    }
}

fn silence_ms_max(purpose: Purpose) -> u64 {
    match purpose {
        Purpose::Control | Purpose::Data | Purpose::Session => NODE_IDLE_MS.into(),
        Purpose::Bulk | Purpose::Backlog => BULK_IDLE_MS.into(),
    }
}
