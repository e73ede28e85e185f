//! The choice of the nodes that may mint a put, which its caller supplies.

use crate::quorum::operation::Cx;
use crate::quorum::route::{FallbackNode, Plan, RoutedReplica};
use crate::quorum::view::{RequestHeader, View};
use crate::quorum::write::QuorumWrite;
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use anser_model::state::Write;
use anser_model::{Key, Level, NodeId, RequestId, minter_rank};
use anser_proto::replicate::{KeyLocation, ReplicaRequest};

/// A caller's rules for the minting of its put. A plain put follows those of its [`PutSender`].
pub(crate) trait Minters: core::fmt::Debug + Send {
    /// The nodes that may mint the request `rid`. It is called again when the key's replicas change.
    fn order(&self, write: &QuorumWrite, rid: RequestId, view: &View) -> MintOrder;

    /// The node that leads the order if it [may mint](may_mint). The order is then built only if that fails.
    fn favourite(&self, _view: &View) -> Option<NodeId> {
        None
    }

    /// The sender of the put, or `None` if this coordinator has made it for a command. Nobody retries such
    /// a put, or needs a context for it.
    fn sender(&self) -> Option<PutSender>;

    /// Whether the put may turn to its next minter now.
    fn may_move_on(&mut self) -> bool {
        true
    }

    /// Whether a first attempt at another node goes to its replica, instead of its coordinator.
    fn asks_replica_of(&self, _node: NodeId) -> bool {
        false
    }

    /// Asks a replica to mint.
    fn ask_replica(&mut self, node: NodeId, header: RequestHeader, mint: MintRequest, cx: &mut Cx<'_>) {
        cx.view.ask(node, header, mint.into(), cx.out);
    }
}

/// The origin of a plain put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PutSender {
    /// Any replica may mint a client's put.
    Client,
    /// Only this node may mint a forwarded put, since the sender tries the others itself.
    Coordinator,
}

impl Minters for PutSender {
    fn order(&self, write: &QuorumWrite, rid: RequestId, view: &View) -> MintOrder {
        let me = view.config.me;
        let plan = write.plan();
        match self {
            PutSender::Client => any_replica(view, plan, rid, write.is_sloppy()),
            PutSender::Coordinator if plan.is_current_replica(&me) => {
                MintOrder { replicas: vec![me], fallbacks: Vec::new() }
            }
            PutSender::Coordinator if write.is_sloppy() && plan.is_fallback(&me) => {
                MintOrder { replicas: Vec::new(), fallbacks: vec![me] }
            }
            PutSender::Coordinator => MintOrder::default(),
        }
    }

    fn sender(&self) -> Option<PutSender> {
        Some(*self)
    }
}

/// A write for a replica to mint.
pub(crate) struct MintRequest {
    pub place: KeyLocation,
    pub key: Key,
    pub write: Box<Write>,
}

impl From<MintRequest> for ReplicaRequest {
    fn from(MintRequest { place, key, write }: MintRequest) -> ReplicaRequest {
        ReplicaRequest::MintVersion { place, key, write }
    }
}

/// The nodes that may mint, in the order to try.
#[derive(Debug, Default)]
pub(crate) struct MintOrder {
    pub replicas: Vec<NodeId>,
    pub fallbacks: Vec<NodeId>,
}

/// The live replicas in the order to try, local data centre first; and the fallback nodes, this node first.
pub(crate) fn any_replica(view: &View, plan: &Plan, rid: RequestId, is_sloppy: bool) -> MintOrder {
    // The order follows from the request ID, so a retry at any coordinator reaches the same minter first.
    let rank = minter_rank(rid);
    ranked_replicas(view, plan, is_sloppy, |node| (view.peer_state(node), !plan.is_local(node), rank(node)))
}

/// Whether a node is a live replica that may mint at the plan's level.
pub(crate) fn may_mint(view: &View, plan: &Plan, node: &NodeId) -> bool {
    plan.replicas.iter().any(|replica| replica.node == *node && is_minter(view, plan, replica))
}

fn is_minter(view: &View, plan: &Plan, replica: &RoutedReplica) -> bool {
    !replica.is_incoming && (replica.local || !is_near_only(plan)) && !view.is_dead(&replica.node)
}

/// A coordinator in another data centre would apply a local level to its own replicas.
fn is_near_only(plan: &Plan) -> bool {
    match plan.level {
        Level::LocalOne | Level::LocalQuorum => true,
        Level::Count(_) | Level::Quorum | Level::All | Level::EachQuorum => false,
    }
}

/// The live replicas, lowest `rank` first; and the fallback nodes, this node first.
pub(crate) fn ranked_replicas<R: Ord>(
    view: &View,
    plan: &Plan,
    is_sloppy: bool,
    rank: impl Fn(&NodeId) -> R,
) -> MintOrder {
    let near_only = is_near_only(plan);
    let replicas = plan.replicas.iter().filter(|replica| is_minter(view, plan, replica));
    let mut order: Vec<NodeId> = replicas.map(|replica| replica.node).collect();
    order.sort_unstable_by_key(rank);
    let is_near =
        |fallback: &&FallbackNode| !near_only || fallback.replicas.iter().any(|near| plan.is_local(near));
    let fallbacks = plan.fallbacks.iter().filter(|fallback| is_sloppy && !view.is_dead(&fallback.node));
    let mut fallbacks: Vec<NodeId> = fallbacks.filter(is_near).map(|fallback| fallback.node).collect();
    fallbacks.sort_by_key(|node| (*node != view.config.me, view.peer_state(node)));
    MintOrder { replicas: order, fallbacks }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use anser_model::ring::DcName;

    #[test]
    fn local_replicas_mint_first_and_alone_for_local_levels() {
        let view = View::new(Config::new(NodeId([9; 16]), DcName::new("dc1").unwrap(), 1, 1));
        let node = |n: u8| NodeId([n; 16]);
        let replica = |n| RoutedReplica { node: node(n), local: n % 2 == 0, is_incoming: false };
        let replicas: Vec<RoutedReplica> = (1..=6).map(replica).collect();
        for seq in 0..50 {
            let plan = |level| Plan::of_replicas(level, replicas.clone(), Vec::new());
            let order = |level| any_replica(&view, &plan(level), RequestId { writer: 1, seq }, true).replicas;
            let local = order(Level::LocalQuorum);
            assert!(local.len() == 3 && local.iter().all(|near| near.0[0] % 2 == 0), "{local:?}");
            let all = order(Level::Quorum);
            assert_eq!((all.len(), &all[..3]), (6, &local[..]));
        }
    }
}
