//! Finds the keys of a tree that a source has and the local replica lacks.
//!
//! The *source* is the node that is read. A *fingerprint* is the hash of one key and its live versions.
//!
//! 1. The diff asks the source for the children of the root (`ReadNodes`), and compares their hashes with the
//!    local ones. The children that differ form the *frontier*, whose children it requests next.
//! 2. A differing leaf stands for a range of keys. So does an inner node at which the descent stops early.
//! 3. For each range, the diff lists a page of the local keys, and computes their fingerprints.
//! 4. It asks the source for the same keys, except those with these fingerprints (`ReadRange`). The reply has
//!    the states that are missing or different here, and the session merges them.
//! 5. Steps 3 and 4 repeat to the end of each range.
//!
//! A small tree has only its root, so its diff begins with step 3.
//!
//! Deliberately absent: the opposite direction. The source fetches its own missing keys in its own session.

use crate::shard::Shard;
use crate::shard::hashes::{UNKNOWN_HASH, children_of};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::Key;
use anser_model::merkle::{FAN_OUT, MerkleTree, TreeId, short};
use anser_proto::quorum::sync::KeyRange;
use anser_proto::replicate::{NODES_MAX, PageEntry, ReplicaReply, ReplicaRequest};
use anser_storage::fingerprint_of;

/// Once more nodes than this differ on a level, the descent stops and the remaining keys are compared.
const FRONTIER_MAX: usize = 4096;

/// The addressee of a request. Local keys are requested by message too, since they may need block reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Source,
    Local,
}

/// The request that the diff needs answered next.
#[derive(Clone, Debug)]
enum Query {
    /// The source's hashes of the children of these nodes.
    Children(Vec<u32>),
    /// A page of the local keys in a range.
    LocalKeys(KeyRange),
    /// The source's keys in the range of one local page, `except` those with the local fingerprints.
    /// `rest` is the last key of that page, if the differing range continues after it.
    MissingKeys { range: KeyRange, except: Vec<u64>, rest: Option<Key> },
}

/// The progress of one comparison.
#[derive(Clone, Debug)]
pub(super) struct MerkleDiff {
    tree: TreeId,
    level: u8,
    /// The differing nodes of `level` that have not been expanded yet, and those found on the next level.
    frontier: Vec<u32>,
    next_frontier: Vec<u32>,
    /// Inclusive ranges of key hashes that must be compared key by key.
    ranges: Vec<(u32, u32)>,
    query: Option<Query>,
    /// Whether the source is asked for all its keys in a differing range, without a list of the local ones.
    pub skips_local_keys: bool,
    /// The number of local keys listed so far.
    pub listed_keys: u64,
}

impl MerkleDiff {
    pub fn new(tree: TreeId) -> MerkleDiff {
        let frontier = alloc::vec![0];
        MerkleDiff {
            tree,
            level: 0,
            frontier,
            next_frontier: Vec::new(),
            ranges: Vec::new(),
            query: None,
            skips_local_keys: false,
            listed_keys: 0,
        }
    }

    /// The next request, or `None` if the diff is complete. Repeats the request until it is answered.
    pub fn next_request(&mut self, shard: &Shard) -> Option<(Side, ReplicaRequest)> {
        let TreeId { partition, keyspace } = self.tree;
        let gc_generation = shard.gc_generation();
        if self.query.is_none() {
            self.query = self.next_query(shard.merkle_tree(self.tree));
        }
        let read_range = |range: &KeyRange, except| ReplicaRequest::ReadRange {
            partition,
            gc_generation,
            range: Box::new(range.clone()),
            except,
        };
        Some(match self.query.as_ref()? {
            Query::Children(nodes) => {
                let level = self.level;
                let nodes = nodes.clone();
                (Side::Source, ReplicaRequest::ReadNodes { partition, gc_generation, keyspace, level, nodes })
            }
            Query::LocalKeys(range) => (Side::Local, read_range(range, Vec::new())),
            Query::MissingKeys { range, except, .. } => (Side::Source, read_range(range, except.clone())),
        })
    }

    fn next_query(&mut self, local: Option<&MerkleTree>) -> Option<Query> {
        while !(self.frontier.is_empty() && self.next_frontier.is_empty()) {
            if self.frontier.is_empty() {
                self.frontier = core::mem::take(&mut self.next_frontier);
                self.level += 1;
            }
            if local.is_some_and(|local| self.level < local.depth())
                && self.next_frontier.len() <= FRONTIER_MAX
            {
                let count = self.frontier.len().min(NODES_MAX);
                return Some(Query::Children(self.frontier.drain(..count).collect()));
            }
            // The descent ends: these nodes are leaves, the local tree is absent, or too many nodes differ.
            let nodes = core::mem::take(&mut self.frontier);
            self.add_ranges(&nodes);
        }
        let (from, to) = self.ranges.pop()?;
        let range = KeyRange { keyspace: self.tree.keyspace, from, to, after: None, until: None };
        Some(match self.skips_local_keys {
            true => Query::MissingKeys { range, except: Vec::new(), rest: None },
            false => Query::LocalKeys(range),
        })
    }

    /// Queues the key ranges of some nodes for comparison, and joins adjacent ranges.
    fn add_ranges(&mut self, nodes: &[u32]) {
        for node in nodes {
            let hashes = MerkleTree::positions(self.level, *node);
            let from = hashes.start().0;
            let to = hashes.end().0;
            match self.ranges.last_mut() {
                Some((_, end)) if end.checked_add(1) == Some(from) => *end = to,
                Some(_) | None => self.ranges.push((from, to)),
            }
        }
    }

    /// Consumes a reply. Returns the entries to merge, or `None` if the reply does not match the request.
    pub fn on_reply(&mut self, shard: &Shard, reply: ReplicaReply) -> Option<Vec<PageEntry>> {
        // A source with a hole sends the keys around it. The session has already noted the hole.
        let reply = match reply {
            ReplicaReply::PartialPage { entries, more } => {
                ReplicaReply::Range { entries, more: more.map(|last| last.key) }
            }
            complete => complete,
        };
        match (self.query.take()?, reply) {
            (Query::Children(nodes), ReplicaReply::Nodes { children }) => {
                self.compare_children(shard, &nodes, &children);
            }
            (Query::LocalKeys(range), ReplicaReply::Range { entries, more }) => {
                let ring = shard.assignment.as_ref()?;
                let fingerprint = |PageEntry { place, state }: &PageEntry| {
                    let key = ring.store_key(self.tree.partition, place.keyspace, &place.key);
                    fingerprint_of(key.as_bytes(), state).ok().map(|fingerprint| short(fingerprint.0))
                };
                self.listed_keys += entries.len() as u64;
                let except = entries.iter().filter_map(fingerprint).collect();
                // The fingerprints cover only this page. Beyond it, the source would send keys that are
                // equal.
                let range = KeyRange { until: more.clone(), ..range };
                self.query = Some(Query::MissingKeys { range, except, rest: more });
            }
            (Query::MissingKeys { range, except, rest }, ReplicaReply::Range { entries, more }) => {
                self.query = match (more, rest) {
                    // The source has more keys within the same local page.
                    (after @ Some(_), rest) => {
                        Some(Query::MissingKeys { range: KeyRange { after, ..range }, except, rest })
                    }
                    // That page is done, and the range continues.
                    (None, after @ Some(_)) => {
                        Some(Query::LocalKeys(KeyRange { after, until: None, ..range }))
                    }
                    (None, None) => None,
                };
                return Some(entries);
            }
            (Query::Children(_) | Query::LocalKeys(_) | Query::MissingKeys { .. }, _) => return None,
        }
        Some(Vec::new())
    }

    /// Adds the children whose hashes differ, and are not empty at the source, to the next frontier.
    fn compare_children(&mut self, shard: &Shard, nodes: &[u32], remote: &[u64]) {
        let has_children = shard.merkle_tree(self.tree).is_some_and(|local| self.level < local.depth());
        if remote.len() != nodes.len() * FAN_OUT || !has_children {
            // The nodes are leaves at the source, or have become leaves here.
            return self.add_ranges(nodes);
        }
        for (node, remote) in nodes.iter().zip(remote.chunks(FAN_OUT)) {
            let local = shard.child_hashes(self.tree, self.level, *node);
            let pairs = children_of(*node).zip(local.into_iter().zip(remote.iter().copied()));
            let differing = pairs
                .filter(|(_, (local, remote))| *remote != 0 && (local != remote || *local == UNKNOWN_HASH));
            self.next_frontier.extend(differing.map(|(child, _)| child));
        }
    }
}
