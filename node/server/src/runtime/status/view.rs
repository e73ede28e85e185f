//! The health checks and status documents behind the HTTP endpoints.

use super::console::ClusterOverview;
use super::damage::DiskDamage;
use super::gauges;
use super::levels::LevelCheck;
use super::quorum;
use super::readiness::{check_replicas, unknown_cluster};
use super::safe_to_stop;
use super::warnings;
use crate::http::{PendingCheck, StatusSource};
use crate::runtime::messages;
use crate::runtime::monitors::stalled_rebuild::StalledRebuild;
use crate::runtime::monitors::{disk_hang, quarantine};
use crate::runtime::network::advertised::Advertised;
use crate::runtime::network::certificates;
use crate::runtime::switchboard::Switchboard;
use anser_machine::DirectoryTrust;
use anser_model::NodeId;
use anser_proto::client::WanLinkReport;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;

const NO_ADDRESS_REASON: &str = "this node has no address to advertise: the name in [listen] advertise does \
    not resolve; correct the setting or the DNS record";
const STALE_REASON: &str = "the data directory is stale: other members know of a newer state; it will be \
    quarantined and rebuilt once all other members are up and intact; start those that are down; to discard \
    the directory now, stop this node, save its data with `anser store salvage`, and move it away";
const CHECKING_REASON: &str = "this node is checking with the other members that its data directory is \
    current; if this lasts, check the network, [cluster] seeds and the certificate";

/// Implements [`StatusSource`] for a running node.
pub(crate) struct NodeView {
    pub(crate) me: NodeId,
    pub(crate) name: String,
    pub(crate) address: Arc<Advertised>,
    pub(crate) switchboard: Arc<Switchboard>,
    pub(crate) disk_timeout: Duration,
    /// Whether shutdown has begun.
    pub(crate) draining: AtomicBool,
    /// The data directories quarantined at this or an earlier start that still exist.
    pub(crate) quarantined: watch::Receiver<Vec<PathBuf>>,
    pub(crate) overview: ClusterOverview,
    pub(crate) levels: LevelCheck,
}

impl NodeView {
    /// Checks that this member may stop. Another member that has not answered counts as unreachable.
    fn check_stop(&self, has_answered: impl Fn(&NodeId) -> bool) -> Result<(), String> {
        // A node without a record fails too: it may be a member that is about to rebuild its replicas.
        self.ready()?;
        let mut facts = self.switchboard.peers().facts();
        let record = facts.record.clone().ok_or("this node has not joined a cluster")?;
        let members = record.roster.iter().map(|entry| entry.member.node);
        let silent = members.filter(|node| *node != self.me && !has_answered(node));
        Arc::make_mut(&mut facts.unreachable).extend(silent);
        safe_to_stop::check(self.me, &record, &facts)
            .map_err(|reason| format!("{reason}; {}", safe_to_stop::LAUNCH_HOOK_ADVICE))
    }
}

impl StatusSource for NodeView {
    fn live(&self) -> Result<(), String> {
        disk_hang::check(self.switchboard.oldest_disk_call_age(), self.disk_timeout)?;
        let actors = self.switchboard.actors().ok_or("this node is starting")?;
        if self.switchboard.peers().is_unresponsive() {
            return Err("the network task is stuck or has exited, so this node receives nothing; if that persists, it exits to be restarted".to_owned());
        }
        match actors.all().find(|handle| handle.status().stuck) {
            Some(handle) => Err(format!("actor {} {} is stuck", handle.name(), handle.slot())),
            None => Ok(()),
        }
    }

    fn serves(&self) -> Result<(), String> {
        self.live()?;
        if self.draining.load(Ordering::Relaxed) {
            return Err("this node is stopping".to_owned());
        }
        if let Some(reason) = self.switchboard.fenced() {
            return Err(reason);
        }
        let actors = self.switchboard.actors().ok_or("this node is starting")?;
        if let Some(handle) = actors.all().find(|handle| !handle.status().up) {
            return Err(format!("actor {} {} is down", handle.name(), handle.slot()));
        }
        if self.address.now().ip().is_unspecified() {
            return Err(NO_ADDRESS_REASON.to_owned());
        }
        let facts = self.switchboard.peers().facts();
        if facts.record.is_none() && facts.directory == Some(DirectoryTrust::Removed) {
            return Err(messages::WITHDRAWN_REASON.to_owned());
        }
        if facts.is_entry_held() {
            return Err(messages::HELD_ENTRY_REASON.to_owned());
        }
        if facts.record.is_none() {
            let unknown = || unknown_cluster(&self.quarantined.borrow(), facts.clustered_peer.as_deref());
            return Err(facts.join_status.map_or_else(unknown, messages::describe_join_status));
        }
        match facts.directory {
            Some(DirectoryTrust::Current) => {}
            Some(DirectoryTrust::Stale { .. }) => return Err(STALE_REASON.to_owned()),
            Some(DirectoryTrust::Removed) => return Err(messages::REMOVED_REASON.to_owned()),
            None => return Err(CHECKING_REASON.to_owned()),
        }
        let shards = actors.replicas.len();
        let serving = facts.serving.values().filter(|serving| **serving).count();
        if serving < shards {
            return Err(format!(
                "{serving} of {shards} shards are serving; the others are replaying the commit log or have \
                 failed; if this lasts for minutes, see the node's log"
            ));
        }
        Ok(())
    }

    fn ready(&self) -> Result<(), String> {
        // First, because an unusable certificate causes several of the other reasons.
        certificates::check_usable(&self.switchboard, &self.name)?;
        self.serves()?;
        check_replicas(&self.switchboard.peers().facts(), &self.quarantined.borrow())
    }

    fn reaches_quorum(&self, min_nodes: usize) -> Result<(), String> {
        let facts = self.switchboard.peers().facts();
        let record = facts.record.as_ref().ok_or("this node has not joined a cluster")?;
        quorum::check(record, self.me, min_nodes, |node| facts.is_reachable(node))
    }

    fn meets_levels(&self) -> Result<(), String> {
        let facts = self.switchboard.peers().facts();
        let record = facts.record.as_ref().ok_or("this node has not joined a cluster")?;
        self.levels.check(record, self.me, |node| facts.is_reachable(node))
    }

    fn safe_to_stop(&self) -> PendingCheck<'_> {
        Box::pin(async move {
            if self.switchboard.peers().facts().directory == Some(DirectoryTrust::Removed) {
                return Ok(());
            }
            // Probes can only add obstacles, so a refusal needs none.
            self.check_stop(|_| true)?;
            let alive = self.switchboard.probe_members().await;
            self.check_stop(|node| alive.contains(node))
        })
    }

    fn settled(&self) -> Result<(), String> {
        self.ready()?;
        let facts = self.switchboard.peers().facts();
        let record = facts.record.as_ref().ok_or("this node has not joined a cluster")?;
        safe_to_stop::check_settled(self.me, record)
    }

    fn notes(&self) -> Value {
        let facts = self.switchboard.peers().facts();
        let (serving, joining, alone) = facts.copies();
        let serves = facts.directory == Some(DirectoryTrust::Current);
        let serving = if serves { serving } else { 0 };
        let is_read_only = self.switchboard.opened_disk().is_some_and(|disk| disk.is_read_only());
        let quarantined = quarantine::displayed(&self.quarantined.borrow());
        let damage = DiskDamage::of_node(self.me, &facts, &quarantined);
        let mut warnings = warnings::list(self.me, &facts, is_read_only);
        warnings.extend(damage.risks().into_iter().map(|risk| risk.message));
        json!({
            "warnings": warnings,
            "damage": damage,
            "partitions": { "serving": serving, "joining": joining, "alone": alone, "gone": facts.gone().0 },
            "forgetting_waits_for": facts.gc_waits_for(),
            "waiting": StalledRebuild::of(&facts).map(|awaited| awaited.to_json()),
            "set_aside": quarantined,
        })
    }

    fn cluster(&self) -> Value {
        let facts = self.switchboard.peers().facts();
        if facts.directory == Some(DirectoryTrust::Removed) {
            return json!({ "node": self.name, "id": self.me.to_string(), "founded": false, "removed": true });
        }
        let Some(record) = facts.record else {
            return json!({ "node": self.name, "id": self.me.to_string(), "founded": false });
        };
        let members: Vec<Value> = record
            .roster
            .iter()
            .map(|entry| {
                let node = entry.member.node;
                let peer = facts.peers.get(&node);
                let state =
                    if node == self.me { "alive" } else { peer.map_or("dead", |peer| peer.state.name()) };
                let address =
                    if node == self.me { Some(self.address.now()) } else { peer.map(|peer| peer.address) };
                json!({
                    "node": entry.name.as_str(), "id": node.to_string(), "dc": entry.dc.as_str(),
                    "zone": entry.zone.as_str(), "weight": entry.weight.get(), "state": state,
                    "address": address, "incarnation": peer.map(|peer| peer.incarnation),
                })
            })
            .collect();
        let wan_links: Vec<Value> = self.switchboard.meter().wan_links().iter().map(wan_link).collect();
        json!({
            "node": self.name, "id": self.me.to_string(), "founded": true, "cluster": record.cluster_name,
            "cluster_id": record.cluster.to_string(), "step": record.ring_version.0, "partitions": record.partitions,
            "members": members, "this_node": self.notes(), "wan_links": wan_links,
        })
    }

    fn actors(&self) -> Value {
        let Some(actors) = self.switchboard.actors() else { return json!([]) };
        let actors: Vec<Value> = actors
            .all()
            .map(|handle| {
                let status = handle.status();
                let state = match (status.stuck, status.up) {
                    (true, _) => "stuck",
                    (false, true) => "up",
                    (false, false) => "down",
                };
                json!({
                    "actor": handle.name(), "slot": handle.slot(), "state": state,
                    "mailbox_depth": status.mailbox_depth, "restarts": status.restarts, "last_panic": status.last_panic,
                })
            })
            .collect();
        json!(actors)
    }

    fn console(&self) -> Value {
        let meter = self.switchboard.meter();
        json!({
            "node": self.name,
            "rebuilding": self.switchboard.peers().facts().copies().1,
            "wan_links": meter.wan_links().iter().map(wan_link).collect::<Vec<_>>(),
            "cluster": self.overview.document(&self.switchboard, self.address.now()),
        })
    }

    #[cfg(feature = "faults")]
    fn inject_panic(&self, actor: &str, slot: u32) -> bool {
        let mut actors = self.switchboard.actors().into_iter().flat_map(|actors| actors.all());
        let found = actors.find(|handle| handle.name() == actor && handle.slot() == slot);
        found.map(anser_host::ActorHandle::inject_panic).is_some()
    }

    #[cfg(feature = "faults")]
    fn slow_disk(&self, delay_ms: u64) {
        self.switchboard.slow_disk(delay_ms);
    }

    fn refresh_metrics(&self) {
        gauges::refresh(self.me, self.switchboard.peers());
        let is_removed = self.switchboard.peers().facts().directory == Some(DirectoryTrust::Removed);
        metrics::gauge!("anser_removed").set(f64::from(is_removed));
        if is_removed {
            gauges::forget_cluster();
            self.switchboard.meter().forget_cluster();
        }
        self.switchboard.meter().refresh();
        self.switchboard.meter().refresh_risks(self.switchboard.clock().now().wall_ms);
    }

    fn record_ring_metrics(&self) {
        gauges::record_per_peer(self.switchboard.peers());
        let facts = self.switchboard.peers().facts();
        quarantine::record_gauge(&facts, &self.quarantined.borrow());
        DiskDamage::of_node(self.me, &facts, &[]).record_gauges();
        self.switchboard.meter().record_ring_series(self.address.now());
        self.overview.record_metrics(&self.switchboard);
    }
}

fn wan_link(link: &WanLinkReport) -> Value {
    json!({
        "dc": link.dc.as_str(), "lag_seconds": link.lag_ms as f64 / 1e3,
        "sent_bytes": link.sent_bytes, "received_bytes": link.received_bytes,
        "sent_bytes_per_second": link.sent_bytes_per_second,
        "received_bytes_per_second": link.received_bytes_per_second,
    })
}
