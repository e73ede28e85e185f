//! A poll: asks every live shard for its checkpoint, and finds the partitions that a round must read.
//!
//! Invariant (I-294): a partition is omitted only if it is not moving, no shard has named it, and a majority
//! of its replicas has answered in its epoch.

use super::outcome;
use super::scope::{FeedScope, local_site};
use crate::config::{TRIES_MAX, retry_delay_us};
use crate::queries::snapshot::SHARDS_MAX;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::timers::take_due;
use crate::quorum::view::{RequestHeader, View};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_model::{KeyspaceId, NodeId, PartitionId};
use anser_proto::checkpoint::Checkpoint;
use anser_proto::checkpoint::ShardId;
use anser_proto::client::Failure;
use anser_proto::feed::changes::{PollShard, ShardChanges};
use anser_proto::feed::read::{FeedPoll, FeedReply, FeedRequest, PolledShard};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Address, Body, Refusal, Tick};

/// The remaining shards get twice the time that the majorities took, plus this. A shard that misses a poll
/// keeps its checkpoint, so its changes are read again.
const STRAGGLER_WAIT_US: u64 = 500_000;

/// A poll in flight. It counts by the ring record at its start.
#[derive(Debug)]
pub(crate) struct ShardPoll {
    header: RequestHeader,
    keyspace: KeyspaceId,
    began: Tick,
    ends_at: Tick,
    /// By partition.
    scopes: Vec<FeedScope>,
    /// The number of leading partitions for which a majority of shards has answered.
    covered: usize,
    /// The number of shards of each node that has answered.
    counts: BTreeMap<NodeId, u16>,
    /// The shards that may still answer, by node and index.
    pending: BTreeMap<(NodeId, u16), PendingShard>,
    answered: BTreeMap<(NodeId, u16), ShardChanges>,
    /// The reply, without the shards' answers.
    reply: FeedPoll,
}

#[derive(Debug)]
struct PendingShard {
    checkpoint: Option<Checkpoint>,
    /// When the request is sent; `None` while its reply is awaited.
    due: Option<Tick>,
    retries: u8,
}

impl PendingShard {
    fn new(checkpoint: Option<Checkpoint>, now: Tick) -> PendingShard {
        PendingShard { checkpoint, due: Some(now), retries: 0 }
    }
}

impl ShardPoll {
    /// Creates a poll, which starts on [`Input::Timeout`].
    pub fn new(
        header: RequestHeader,
        request: &FeedRequest,
        is_local: bool,
        cx: &Cx<'_>,
    ) -> Result<ShardPoll, Failure> {
        let view = &*cx.view;
        let now = cx.now.tick;
        let record = view.ring.as_ref().ok_or(Failure::NotReady)?.record();
        let keyspace = request.keyspace_id;
        let site = (is_local && !record.is_linearizable(keyspace)).then(|| local_site(view, record, request));
        let scopes = (0..record.partitions)
            .map(|partition| FeedScope::new(view, keyspace, PartitionId(partition), site.as_ref()))
            .collect::<Result<Vec<FeedScope>, Failure>>()?;
        // Every node has a first shard, whose answer reveals the shards that the cursor lacks.
        let mut pending = BTreeMap::new();
        for node in scopes.iter().flat_map(|scope| &scope.current).filter(|node| !view.is_dead(node)) {
            pending.insert((*node, 0), PendingShard::new(None, now));
        }
        let mut removed = BTreeSet::new();
        for (shard, checkpoint) in &request.checkpoints {
            let may_exist = usize::from(shard.index) < SHARDS_MAX.min(scopes.len());
            if view.is_removed(&shard.node) {
                removed.insert(shard.node);
            } else if site == request.site && may_exist && pending.contains_key(&(shard.node, 0)) {
                pending.insert((shard.node, shard.index), PendingShard::new(Some(*checkpoint), now));
            }
        }
        Ok(ShardPoll {
            header,
            keyspace,
            began: now,
            ends_at: header.deadline,
            scopes,
            covered: 0,
            counts: BTreeMap::new(),
            pending,
            answered: BTreeMap::new(),
            reply: FeedPoll {
                site,
                partitions: record.partitions,
                is_grouped: record.is_grouped(keyspace),
                retention_ms: record.feed_retention_ms(keyspace).unwrap_or_default(),
                shards: Vec::new(),
                to_read: Vec::new(),
                removed: removed.into_iter().collect(),
            },
        })
    }
}

impl OpMachine for ShardPoll {
    fn wakes_at(&self) -> Tick {
        self.pending.values().filter_map(|shard| shard.due).fold(self.ends_at, Tick::min)
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress {
        match input {
            Input::Answer(from, _, body) => self.on_answer(from, body, cx.now.tick),
            Input::Deaths => self.pending.retain(|(node, _), _| !cx.view.is_dead(node)),
            // A replica that has moved or lost data since its answer is new at the next poll.
            Input::Timeout | Input::Ring | Input::Loss(_) => {}
        }
        self.send_due(cx);
        self.advance(cx.view, cx.now.tick)
    }
}

impl ShardPoll {
    fn on_answer(&mut self, from: Address, body: Body, now: Tick) {
        let Ok(index) = u16::try_from(from.slot) else { return };
        let Some(mut shard) = self.pending.remove(&(from.node, index)) else { return };
        match body {
            Body::Replicated(ReplicaReply::Polled(changes)) => {
                self.on_polled(from.node, index, *changes, now)
            }
            // A shard does not serve a new feed until it has the ring record.
            Body::Refused(Refusal::Busy | Refusal::NotServing) if shard.retries < TRIES_MAX => {
                shard.due = Some(now.plus_us(retry_delay_us(shard.retries)));
                shard.retries += 1;
                self.pending.insert((from.node, index), shard);
            }
            _ => {}
        }
    }

    fn on_polled(&mut self, node: NodeId, index: u16, changes: ShardChanges, now: Tick) {
        if !self.counts.contains_key(&node) {
            let indices = (0..changes.shards.min(self.reply.partitions)).take(SHARDS_MAX);
            for other in indices.filter(|other| *other != index) {
                self.pending.entry((node, other)).or_insert(PendingShard::new(None, now));
            }
        }
        // The cursor may name shards of an earlier data directory, which had more of them.
        let count = *self.counts.entry(node).or_insert(changes.shards);
        if changes.shards == count && index < count {
            self.answered.insert((node, index), changes);
        }
    }

    fn send_due(&mut self, cx: &mut Cx<'_>) {
        for ((node, index), shard) in &mut self.pending {
            if take_due(&mut shard.due, cx.now.tick) {
                let poll = PollShard {
                    partition: PartitionId(*index),
                    keyspace: self.keyspace,
                    checkpoint: shard.checkpoint,
                };
                cx.view.ask(*node, self.header, ReplicaRequest::PollShard(Box::new(poll)), cx.out);
            }
        }
    }

    fn advance(&mut self, view: &View, now: Tick) -> Progress {
        while let Some(scope) = self.scopes.get(self.covered) {
            let has_answered = |node: &NodeId| self.answer_of(node, scope.partition).is_some();
            if !scope.has_majority(has_answered) {
                let is_hopeless = self.pending.is_empty() || now >= self.ends_at;
                return if is_hopeless {
                    Progress::Failed(scope.shortfall(has_answered))
                } else {
                    Progress::Wait
                };
            }
            self.covered += 1;
        }
        // The reply must reach a distant client before its deadline.
        let wait_us =
            (now.since_us(self.began) + STRAGGLER_WAIT_US).min(self.header.deadline.since_us(now) / 2);
        self.ends_at = self.ends_at.min(now.plus_us(wait_us));
        let expects_more = self.pending.keys().any(|(node, _)| view.peer_state(node) == PeerState::Alive);
        if expects_more && now < self.ends_at {
            return Progress::Wait;
        }
        Progress::Done(outcome(FeedReply::Poll(self.result())))
    }

    /// The answer of the shard that serves a partition on a node.
    fn answer_of(&self, node: &NodeId, partition: PartitionId) -> Option<&ShardChanges> {
        self.answered.get(&(*node, partition.0.checked_rem(*self.counts.get(node)?)?))
    }

    /// Whether any write on a majority would have made a shard name the partition.
    fn is_observed(&self, scope: &FeedScope) -> bool {
        let epoch_on = |node: &NodeId| {
            let replicas = &self.answer_of(node, scope.partition)?.replicas;
            let at = replicas.binary_search_by_key(&scope.partition, |replica| replica.partition).ok()?;
            Some(replicas.get(at)?.epoch)
        };
        !scope.is_moving && scope.has_majority(|node| epoch_on(node) == Some(scope.epoch))
    }

    fn result(&self) -> FeedPoll {
        let unobserved = self.scopes.iter().filter(|scope| !self.is_observed(scope));
        let mut to_read: BTreeSet<PartitionId> = unobserved.map(|scope| scope.partition).collect();
        let mut shards = Vec::new();
        for (&(node, index), changes) in &self.answered {
            let named = changes.replicas.iter().filter(|replica| replica.is_named);
            let named: Vec<PartitionId> = named.map(|replica| replica.partition).collect();
            to_read.extend(&named);
            shards.push(PolledShard {
                id: ShardId { node, index, count: changes.shards },
                checkpoint: changes.checkpoint,
                named,
                has_continuous: changes.replicas.iter().any(|replica| replica.is_continuous),
            });
        }
        FeedPoll { shards, to_read: to_read.into_iter().collect(), ..self.reply.clone() }
    }
}
