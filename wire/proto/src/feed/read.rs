//! The requests by which a client reads a change feed from a coordinator: polls and pages.
//!
//! Each request carries the consumer's checkpoints, since nodes store no cursors. All are idempotent.

mod position;

pub use position::FeedPosition;

use crate::checkpoint::{Checkpoint, ShardId};
use crate::queries::range::Boundary;
use crate::queries::scan::KeyContent;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use anser_model::ring::DcName;
use anser_model::{Key, KeyspaceId, KeyspaceName, NodeId, PartitionId};
use serde::{Deserialize, Serialize};

/// A request to a coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRequest {
    /// The keyspace's name, by which grants are checked.
    pub keyspace: KeyspaceName,
    /// The ID that the keyspace must have.
    pub keyspace_id: KeyspaceId,
    /// The [site](FeedPoll::site) of the checkpoints.
    pub site: Option<DcName>,
    /// The consumer's checkpoints. A page needs only those of the shards that [serve](ShardId::serves) its
    /// partition.
    pub checkpoints: Vec<(ShardId, Checkpoint)>,
    /// The operation.
    pub action: FeedAction,
}

/// The operation of a [`FeedRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedAction {
    /// Asks the shards for their checkpoints and changed partitions.
    Poll {
        /// Whether to count the replicas of only one data centre. A linearizable keyspace ignores it.
        is_local: bool,
    },
    /// Reads the changes in a key range.
    Page(FeedPageRequest),
}

/// The range and form of a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPageRequest {
    /// The partition.
    pub partition: PartitionId,
    /// The start of the page.
    pub from: Boundary,
    /// The last position that the page may reach.
    pub last: u32,
    /// As in [`ScanRequest`](crate::queries::scan::ScanRequest::is_typed).
    pub is_typed: bool,
    /// The nodes for which the page waits a limited time, although a majority has answered. A client omits
    /// the nodes that have missed a poll or a page of the round, so that a slow node delays only few pages.
    pub awaited: Vec<NodeId>,
}

/// The reply to a [`FeedRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedReply {
    /// The reply to [`FeedAction::Poll`].
    Poll(FeedPoll),
    /// The reply to [`FeedAction::Page`].
    Page(FeedPage),
    /// The keyspace has no feed in the coordinator's ring record.
    NoFeed,
}

/// The result of a poll.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPoll {
    /// The data centre whose replicas count; `None` for all. If it differs from the request's, the poll has
    /// ignored the checkpoints. The client must then discard them, and begin a first round.
    pub site: Option<DcName>,
    /// The ring's number of partitions.
    pub partitions: u16,
    /// Whether the keyspace is grouped.
    pub is_grouped: bool,
    /// The feed's retention.
    pub retention_ms: u64,
    /// The shards that have answered, sorted.
    pub shards: Vec<PolledShard>,
    /// The partitions that the round must read, sorted.
    pub to_read: Vec<PartitionId>,
    /// The nodes of the request's checkpoints that have left the cluster, sorted.
    pub removed: Vec<NodeId>,
}

/// One shard's answer to a poll.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolledShard {
    /// The shard.
    pub id: ShardId,
    /// Its present checkpoint.
    pub checkpoint: Checkpoint,
    /// The partitions in which its replica is new or has a changed entry, sorted.
    pub named: Vec<PartitionId>,
    /// Whether any of its replicas is continuous.
    pub has_continuous: bool,
}

/// The changes in one key range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPage {
    /// The keys to report, by position and key. May be empty although more keys follow.
    pub changes: Vec<FeedKey>,
    /// The start of the next page, which is above this one's; `None` if the page reached its last position.
    pub next: Option<Boundary>,
    /// Whether `changes` has all live keys of the range and no deletes. The consumer deletes the other keys.
    pub is_resync: bool,
    /// The nodes whose changes in the range were all read, sorted. Every other node has missed the page.
    pub answered: Vec<NodeId>,
}

/// The latest state of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedKey {
    /// The key's position in its partition.
    pub position: u32,
    /// The key.
    pub key: Key,
    /// The content, as a scan with values returns it; `None` if the key is deleted or has expired. A
    /// collection with a lost page has only its summary, like a large one.
    pub content: Option<KeyContent>,
}

impl ShardId {
    /// Whether the node's replica of a partition, if it has one, belongs to this shard.
    pub fn serves(&self, partition: PartitionId) -> bool {
        partition.0.checked_rem(self.count) == Some(self.index)
    }
}

impl FeedRequest {
    /// The cause and the remedy if too few replicas have answered. Unlike other reads, a feed has no lower
    /// level, and no other coordinator can serve it from another data centre.
    pub fn explain_shortfall(&self, available: u32, needed: u32) -> String {
        let cause = format!("the feed reached {available} of the {needed} replicas that it needs");
        let remedy = "retry when the others are back (see `anser cluster status`)";
        match &self.site {
            // A global poll still has the cursor's previous data centre.
            Some(site) if !matches!(self.action, FeedAction::Poll { is_local: false }) => format!(
                "{cause} in data centre {site}, to which its cursor is bound; {remedy}, or continue with \
                 the consistency level quorum, which reports every key again"
            ),
            _ => format!("{cause}; {remedy}"),
        }
    }

    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        let action_bytes = match &self.action {
            FeedAction::Poll { .. } => 0,
            FeedAction::Page(page) => page.from.key.len() + size_of_val(page.awaited.as_slice()),
        };
        size_of_val(self.checkpoints.as_slice()) + action_bytes
    }
}

impl FeedReply {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        match self {
            FeedReply::Poll(poll) => {
                poll.shards.iter().map(|shard| size_of_val(shard) + size_of_val(shard.named.as_slice())).sum()
            }
            FeedReply::Page(page) => page.changes.iter().map(FeedKey::payload_bytes).sum(),
            FeedReply::NoFeed => 0,
        }
    }
}

impl FeedKey {
    /// The approximate payload size.
    pub fn payload_bytes(&self) -> usize {
        let content_bytes = self.content.as_ref().map_or(0, KeyContent::payload_bytes);
        size_of::<u32>() + self.key.as_bytes().len() + content_bytes
    }
}
