//! Serves `anser cluster accept-loss`: passes the acceptance to the shards.
//!
//! Invariant (I-401): the operator gets a reply only once every shard has stored it. Deliberately absent: a
//! timer. The request of a shard that cannot store it ends at its sender.

use super::Components;
use crate::context::{Context, ReplyTo};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::{AcceptedLoss, Fact};
use anser_model::merkle::TreeId;
use anser_model::{NodeId, PartitionId};
use anser_proto::Refusal;
use anser_proto::admin::AdminReply;
use anser_proto::quorum::sync::MerkleTreeName;

/// The latest request, until the shards have stored it.
#[derive(Debug)]
pub(super) struct HeldAcceptance {
    operator: ReplyTo,
    number: u64,
}

impl Components {
    pub(super) fn accept_loss(
        &mut self,
        cx: &mut Context,
        operator: ReplyTo,
        whole: Vec<(PartitionId, Vec<NodeId>)>,
        gone: Vec<MerkleTreeName>,
    ) {
        // Without a record, the shards have no replicas, and report nothing.
        if cx.record().is_none() {
            return cx.respond_admin(operator, AdminReply::LossAccepted);
        }
        // The clock, unlike a counter, also increases when only this actor restarts.
        let reported = self.shards.replicas().filter_map(|shard| shard.stored_acceptance);
        let used = reported.chain(self.held_acceptance.as_ref().map(|held| held.number));
        let number = used.map(|number| number + 1).fold(cx.now.0, u64::max);
        let whole = whole.into_iter().map(|(partition, nodes)| (partition, nodes.into_iter().collect()));
        let gone =
            gone.into_iter().map(|MerkleTreeName { partition, keyspace }| TreeId { partition, keyspace });
        let loss = AcceptedLoss { number, whole: whole.collect(), gone: gone.collect() };
        cx.out.publish(Fact::LossAccepted(Arc::new(loss)));
        // The new fact may replace the earlier one before a shard has seen that.
        if let Some(earlier) = self.held_acceptance.replace(HeldAcceptance { operator, number }) {
            cx.refuse(earlier.operator, Refusal::Busy);
        }
    }

    /// Replies to the operator if the last shard has just reported.
    pub(super) fn confirm_acceptance(&mut self, cx: &mut Context) {
        let shards = cx.local.config.shards as usize;
        let stored = self.held_acceptance.take_if(|held| {
            self.shards.replicas().filter(|shard| shard.stored_acceptance == Some(held.number)).count()
                >= shards
        });
        if let Some(held) = stored {
            cx.respond_admin(held.operator, AdminReply::LossAccepted);
        }
    }
}
