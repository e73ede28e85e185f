//! Answers the polls of change feeds, without reading a block.
//!
//! Invariant (I-289): a checkpoint leaves the shard only once its start, its LSN and the replica numbers up
//! to its counter are durable. A crash could otherwise give them another meaning.

use crate::queries::pins;
use crate::requester::Requester;
use crate::shard::Shard;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::{Lsn, Now, Outbox};
use anser_model::merkle::TreeId;
use anser_proto::Refusal;
use anser_proto::checkpoint::Checkpoint;
use anser_proto::feed::changes::{PollShard, PolledReplica, ShardChanges};
use anser_proto::replicate::ReplicaReply;

/// Maximum number of polls that wait for a save.
const WAITING_MAX: usize = 256;

/// The polls that wait for a save of the status slot.
#[derive(Debug, Default)]
pub(crate) struct ShardPolls {
    waiting: Vec<(Requester, PollShard)>,
}

impl ShardPolls {
    pub(crate) fn on_request(
        &mut self,
        shard: &mut Shard,
        requester: Requester,
        poll: PollShard,
        out: &mut Outbox,
    ) {
        let trees = match polled_trees(shard, &requester, &poll) {
            Ok(trees) => trees,
            Err(refusal) => return shard.refuse(&requester, refusal, out),
        };
        trees.iter().for_each(|tree| shard.status.feeds.number(*tree));
        if shard.status.feeds.is_saved() {
            answer(shard, &requester, &poll, &trees, out);
        } else if shard.log.is_closed() {
            shard.refuse(&requester, Refusal::DiskFailed, out);
        } else {
            shard.status.save_feeds(out);
            if self.waiting.len() >= WAITING_MAX {
                return shard.refuse(&requester, Refusal::Busy, out);
            }
            self.waiting.push((requester, poll));
        }
    }

    /// Repeats the waiting polls, after a save has ended or has become impossible.
    pub fn retry(&mut self, shard: &mut Shard, now: Now, out: &mut Outbox) {
        for (requester, poll) in core::mem::take(&mut self.waiting) {
            if !requester.has_expired(now) {
                self.on_request(shard, requester, poll, out);
            }
        }
    }

    pub(crate) fn abort(&mut self) -> impl Iterator<Item = Requester> + use<> {
        core::mem::take(&mut self.waiting).into_iter().map(|(requester, _)| requester)
    }
}

/// Admits a poll, and returns the keyspace's current, intact replicas.
fn polled_trees(shard: &Shard, requester: &Requester, poll: &PollShard) -> Result<Vec<TreeId>, Refusal> {
    pins::admit(shard, requester)?;
    let ring = shard.serving()?;
    let keyspace = poll.keyspace;
    if shard.status.feeds.horizon(keyspace).is_none() {
        return Err(Refusal::NotServing);
    }
    let current = ring.partitions().filter(|partition| ring.is_current_replica(keyspace, *partition));
    let trees = current.map(|partition| TreeId { partition, keyspace });
    Ok(trees.filter(|replica| shard.can_pin(*replica)).collect())
}

fn answer(shard: &mut Shard, requester: &Requester, poll: &PollShard, trees: &[TreeId], out: &mut Outbox) {
    let describe = |&tree: &TreeId| {
        let after = shard.continuous_after(tree, poll.checkpoint.as_ref());
        PolledReplica {
            partition: tree.partition,
            epoch: shard.epoch(tree),
            is_continuous: after.is_some(),
            is_named: after.is_none_or(|after| shard.engine.highest_lsn(tree) > after),
        }
    };
    // The horizon of a new feed may not be synced yet. A checkpoint below it would be useless.
    let horizon = shard.status.feeds.horizon(poll.keyspace).unwrap_or(Lsn::NONE);
    let lsn = shard.log.last_synced().max(horizon);
    let changes = ShardChanges {
        shards: u16::try_from(shard.config.shards).unwrap_or(u16::MAX),
        checkpoint: Checkpoint {
            instance: shard.config.instance_id,
            lsn: lsn.0,
            counter: shard.status.feeds.counter(),
            missed: None,
        },
        replicas: trees.iter().map(describe).collect(),
    };
    shard.log.return_when_synced(requester, ReplicaReply::Polled(Box::new(changes)), Some(lsn), out);
}
