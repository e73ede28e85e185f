//! The `--json` output of `cluster status`.
//!
//! Invariant: scripts rely on this document, so fields may be added but never renamed.

use super::auto_join::Policies;
use super::data_centres::DataCentreJson;
use super::dead_members::DeadMemberJson;
use super::maintenance::ShownWindow;
use super::risks::{LiveReplicasJson, Risks};
use crate::output::json::Explained;
use crate::output::name_of;
use anser_client::ring::{Blocker, Ring};
use anser_client::{ClusterReply, DataCentre, Differences, MemberView};
use anser_model::NodeId;
use anser_node::runtime::{DiskDamage, MemberRisks, PartialCuts, Risk};
use anser_proto::risk::ComingRemoval;
use serde::Serialize;
use std::collections::BTreeMap;

/// Output of `cluster status --json`.
#[derive(Debug, Serialize)]
pub struct StatusJson {
    name: String,
    id: String,
    seen_by: String,
    step: u64,
    partitions: u16,
    members: Vec<MemberJson>,
    /// `None` if no node reported them.
    differences: Option<DifferencesJson>,
    /// Partition replicas left to move; `None` if the ring is not known.
    moving: Option<usize>,
    /// The reasons why rebalancing cannot finish; `None` if the ring is not known.
    blockers: Option<Vec<Explained<Blocker>>>,
    /// `None` if the ring is not known.
    data_centres: Option<Vec<DataCentreJson>>,
    /// The partitions by live replicas, for each replication setting; `None` if the ring is not known.
    live_replicas: Option<Vec<LiveReplicasJson>>,
    /// The risks that the members report; `None` if no node replies.
    risks: Option<Vec<Risk>>,
    /// The pairs of live members without a connection; `None` if no node replies.
    cuts: Option<PartialCuts>,
    /// `None` if no node reports them.
    dead_members: Option<Vec<DeadMemberJson>>,
    /// The members that will be removed unless they return; `None` if no node reports them.
    removals: Option<Vec<ComingRemoval>>,
    /// The open holes and quarantined directories; `None` if no node reports them.
    damage: Option<DiskDamage>,
    /// The join policies by data centre; `None` if no node reported them.
    auto_join: Option<Policies>,
    /// `None` unless a node reports a maintenance window.
    maintenance: Option<ShownWindow>,
}

/// Version and clock differences between the members, by node name.
#[derive(Debug, Serialize)]
struct DifferencesJson {
    /// Members that are not known to run the latest release.
    old: Vec<String>,
    /// Clock offsets relative to the majority or, if no majority agrees, to another member.
    clocks_ahead_ms: BTreeMap<String, i64>,
    clocks_agreed: bool,
}

#[derive(Debug, Serialize)]
struct MemberJson {
    name: String,
    node: String,
    dc: String,
    zone: String,
    weight: u16,
    address: Option<String>,
    state: &'static str,
    incarnation: u64,
    replicas: u32,
    /// `None` if the member is dead, or has not reported.
    risks: Option<MemberRisks>,
}

impl StatusJson {
    pub(super) fn of(
        cluster: &ClusterReply,
        differences: Option<&Differences>,
        ring: Option<&Ring>,
        risks: &Risks,
        centres: &[DataCentre],
    ) -> StatusJson {
        let name = |node: &NodeId| name_of(cluster, node);
        let differences = differences.map(|differences| DifferencesJson {
            old: differences.old.iter().map(name).collect(),
            clocks_ahead_ms: differences.clocks_ahead_ms.iter().map(|(node, ms)| (name(node), *ms)).collect(),
            clocks_agreed: differences.clocks_agreed,
        });
        StatusJson {
            name: cluster.name.clone(),
            id: cluster.id.clone(),
            seen_by: cluster.seen_by.to_string(),
            step: cluster.step.0,
            partitions: cluster.partitions,
            members: cluster.members.iter().map(|member| MemberJson::of(member, risks)).collect(),
            differences,
            moving: ring.map(Ring::moving),
            blockers: ring.map(|_| risks.explained_blockers()),
            data_centres: ring.map(|_| centres.iter().map(DataCentreJson::from).collect()),
            live_replicas: ring.map(|_| risks.live_replicas.clone()),
            risks: risks.reported(),
            cuts: risks.cuts.clone(),
            dead_members: risks.dead_members.as_ref().map(|dead| dead.iter().map(Into::into).collect()),
            removals: risks.removals.clone(),
            damage: risks.damage.clone(),
            auto_join: None,
            maintenance: None,
        }
    }

    pub(super) fn with_maintenance(self, maintenance: Option<ShownWindow>) -> StatusJson {
        StatusJson { maintenance, ..self }
    }

    pub(super) fn with_join_policies(self, auto_join: Option<Policies>) -> StatusJson {
        StatusJson { auto_join, ..self }
    }
}

impl MemberJson {
    fn of(member: &MemberView, risks: &Risks) -> MemberJson {
        MemberJson {
            name: member.name.to_string(),
            node: member.node.to_string(),
            dc: member.dc.to_string(),
            zone: member.zone.to_string(),
            weight: member.weight,
            address: member.address.map(|address| address.to_string()),
            state: member.state.name(),
            incarnation: member.incarnation,
            replicas: member.replicas,
            risks: risks.members.as_ref().and_then(|members| members.get(&member.node)).cloned(),
        }
    }
}
