//! The coordinators of one node, and the choice among them for each message.
//!
//! They share the node's coordinator address, so other nodes and clients cannot tell how many there are.
//!
//! Invariants: all requests for one key reach the same coordinator, which therefore holds the key's only
//! proposer or executor on this node, and has seen every timestamp of the key that passed through this node.
//! A reply reaches the coordinator that sent its request.
//!
//! With *shard affinity*, a key's coordinator follows from its partition, which never changes while its
//! keyspace exists. A request names its keyspace, though, and may have been routed by a ring record in which
//! that name is unknown, or belongs to a dropped keyspace. Each coordinator therefore checks the choice by
//! its own record (I-258). Watches are exempt, and always go by the hash of their key.
//!
//! Replies are routed by generation, not by the address's slot, since a relay does not pass the slot on.
//! Replicas of all releases batch their acknowledgements by generation.

use anser_model::ring::Record;
use anser_model::{Key, KeyspaceName, PartitionId};
use anser_proto::client::ClientRequest;
use anser_proto::{Body, Envelope};
use xxhash_rust::xxh3::xxh3_64;

/// The number of coordinators in a node, and the way in which they divide the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CoordinatorPool {
    size: u32,
    has_shard_affinity: bool,
}

impl CoordinatorPool {
    /// A single coordinator.
    pub const ONE: CoordinatorPool = CoordinatorPool { size: 1, has_shard_affinity: false };
    /// Most coordinators. Their numbers then take four of a generation's 32 random bits.
    pub const SIZE_MAX: u32 = 16;

    /// `None` unless `size` is between 1 and [`CoordinatorPool::SIZE_MAX`].
    pub fn new(size: u32) -> Option<CoordinatorPool> {
        (1..=CoordinatorPool::SIZE_MAX)
            .contains(&size)
            .then_some(CoordinatorPool { size, ..CoordinatorPool::ONE })
    }

    /// Sets whether coordinator `k` serves the keys of shard `k`, in a node with as many shards as
    /// coordinators. Otherwise a hash of the key divides them, which is more even.
    #[must_use]
    pub fn with_shard_affinity(self, is_wanted: bool) -> CoordinatorPool {
        CoordinatorPool { has_shard_affinity: is_wanted && self.size > 1, ..self }
    }

    /// The number of coordinators.
    pub fn size(self) -> u32 {
        self.size
    }

    /// The part of a node's limit that each coordinator may use. All parts together are at most twice the
    /// limit (I-279).
    ///
    /// Not an equal split, since a key can use only one part, and few keys often have most of the load. Not a
    /// shared counter, since one coordinator cannot evict another's pages.
    pub fn share(self, limit: usize) -> usize {
        limit / self.size.div_ceil(2) as usize
    }

    /// The [`Config::generation`](crate::Config::generation) of coordinator `number`, given the generation of
    /// its actor. It changes with each restart, and never equals that of another coordinator.
    pub fn generation(self, number: u32, of_actor: u32) -> u32 {
        of_actor.wrapping_mul(self.stride()) | number
    }

    /// The numbers of all coordinators but the one with this generation.
    pub(crate) fn others(self, generation: u32) -> impl Iterator<Item = u32> {
        (0..self.size).filter(move |number| *number != generation % self.stride())
    }

    /// The number of the coordinator that must receive a message, given the node's newest ring record.
    ///
    /// Scans all go to one coordinator, so that its limit on pages holds for the node. That is the last one,
    /// which receives each ring record last: the reads that it passes to the others are never ahead of them.
    /// The foreground pages of a range go by their group. Pub/sub also belongs to the last coordinator.
    pub fn receiver(self, envelope: &Envelope, record: Option<&Record>) -> u32 {
        let last = self.size - 1;
        if !envelope.body.is_request() {
            // A higher number comes from an earlier process, and any coordinator drops the reply.
            return (envelope.op.generation % self.stride()).min(last);
        }
        if let Some(shard) = self.shard_of(&envelope.body, record) {
            return shard;
        }
        let key = match &envelope.body {
            Body::Relay(relay) => Some(&relay.key),
            body => key_of(body).map(|(_, key)| key),
        };
        key.map_or(last, |key| (xxh3_64(key.as_bytes()) % u64::from(self.size)) as u32)
    }

    /// Whether the coordinator with this generation and ring record must leave a request to another.
    pub(crate) fn is_misrouted(self, body: &Body, generation: u32, record: Option<&Record>) -> bool {
        self.shard_of(body, record).is_some_and(|shard| shard != generation % self.stride())
    }

    /// The shard of a request's key. `None` without shard affinity, a key, or a known keyspace.
    fn shard_of(self, body: &Body, record: Option<&Record>) -> Option<u32> {
        // Tickets need none of the key's other state, and those of a key group would exceed one share.
        let is_watch = matches!(body, Body::Client(ClientRequest::Wait(_) | ClientRequest::Follow(_)));
        if !self.has_shard_affinity || is_watch {
            return None;
        }
        Some(u32::from(partition_of(body, record)?.0) % self.size)
    }

    /// A power of two, so that a generation keeps its coordinator's number when it wraps around.
    fn stride(self) -> u32 {
        self.size.next_power_of_two()
    }
}

fn partition_of(body: &Body, record: Option<&Record>) -> Option<PartitionId> {
    if let Body::Relay(relay) = body {
        return Some(relay.place.partition);
    }
    let (keyspace, key) = key_of(body)?;
    let record = record?;
    Some(record.partition_of(record.keyspace(keyspace)?.id, key))
}

/// The keyspace and key that a request to a coordinator names, if any.
fn key_of(body: &Body) -> Option<(&KeyspaceName, &Key)> {
    match body {
        Body::Client(ClientRequest::Get(get)) => Some((&get.keyspace, &get.key)),
        Body::Client(ClientRequest::CopyKey(copy)) => Some((&copy.keyspace, &copy.key)),
        Body::Client(ClientRequest::Put(put)) | Body::ForwardPut(put) => Some((&put.keyspace, &put.key)),
        Body::Client(ClientRequest::Execute(execute))
        | Body::ForwardExecute(execute)
        | Body::Detour(execute) => Some((&execute.keyspace, &execute.key)),
        Body::ForwardUpdate(update) => Some((&update.execute.keyspace, &update.execute.key)),
        Body::Client(ClientRequest::ScanRange(range)) if range.is_foreground => {
            Some((&range.keyspace, range.keys.group().as_key()))
        }
        Body::Client(ClientRequest::Wait(wait)) => Some((&wait.keyspace, wait.selection.routing_key())),
        Body::Client(ClientRequest::Follow(follow)) => {
            Some((&follow.wait.keyspace, follow.wait.selection.routing_key()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::{GcGeneration, Hlc, NodeId, RequestId, RingVersion};
    use anser_proto::client::{ContextArg, GetRequest, PutRequest};
    use anser_proto::consensus::register::ExecuteRequest;
    use anser_proto::replicate::ReplicaReply;
    use anser_proto::types::update::{EarlyRead, ForwardUpdate};
    use anser_proto::{Address, OpId, Refusal, Role, Tick};

    fn groups() -> impl Iterator<Item = CoordinatorPool> {
        (0..=CoordinatorPool::SIZE_MAX + 1).filter_map(CoordinatorPool::new)
    }

    fn message(generation: u32, body: Body) -> Envelope {
        let to = Address { node: NodeId([1; 16]), role: Role::Coordinator, slot: 0 };
        let op = OpId { generation, seq: 1 };
        Envelope { from: to, to, op, ring_version: RingVersion(1), deadline: Tick(1), body }
    }

    fn requests(key: u32) -> [Body; 7] {
        let keyspace = KeyspaceName::new("a").unwrap();
        let key = Key::new(format!("key{key}")).unwrap();
        let execute = Box::new(ExecuteRequest::probe(keyspace.clone(), key.clone()));
        let put = Box::new(PutRequest {
            keyspace: keyspace.clone(),
            key: key.clone(),
            rid: RequestId { writer: 1, seq: 1 },
            issued: Hlc::default(),
            expires: None,
            body: anser_model::VersionBody::Tombstone,
            context: ContextArg::Blind,
            level: None,
            retry: false,
        });
        let read = EarlyRead {
            state: bytes::Bytes::new(),
            epoch: RingVersion(1),
            gc_generation: GcGeneration(0),
            answered: 2,
        };
        [
            Body::ForwardUpdate(Box::new(ForwardUpdate { execute: (*execute).clone(), read })),
            Body::Detour(execute.clone()),
            Body::Client(ClientRequest::Get(GetRequest { keyspace, key, level: None })),
            Body::Client(ClientRequest::Put(put.clone())),
            Body::Client(ClientRequest::Execute(execute.clone())),
            Body::ForwardPut(put),
            Body::ForwardExecute(execute),
        ]
    }

    #[test]
    fn each_key_has_one_coordinator_and_keys_are_spread_evenly() {
        for group in groups() {
            let mut keys = vec![0; group.size() as usize];
            for key in 0..400 * group.size() {
                let sent = requests(key).into_iter().zip(0..).map(|(body, sender)| message(sender, body));
                let receivers: Vec<u32> = sent.map(|request| group.receiver(&request, None)).collect();
                assert_eq!(receivers, [receivers[0]; 7], "{group:?} {key}");
                keys[receivers[0] as usize] += 1;
            }
            assert!(keys.iter().all(|count| (320..480).contains(count)), "{keys:?}");
        }
    }

    #[test]
    fn replies_reach_their_coordinator_across_restarts() {
        for group in groups() {
            for (number, of_actor) in (0..group.size()).flat_map(|n| [0, 7, u32::MAX].map(|g| (n, g))) {
                let generation = group.generation(number, of_actor);
                assert_ne!(generation, group.generation(number, of_actor.wrapping_add(1)));
                let acks = Body::Replicated(ReplicaReply::DurableAll { seqs: vec![1, 2] });
                for reply in [acks, Body::Refused(Refusal::Busy)] {
                    assert_eq!(group.receiver(&message(generation, reply), None), number, "{group:?}");
                }
            }
            let stray = |generation| group.receiver(&message(generation, Body::Refused(Refusal::Busy)), None);
            assert!((0..64).all(|generation| stray(generation) < group.size()), "{group:?}");
        }
        assert_eq!(CoordinatorPool::ONE.generation(0, u32::MAX), u32::MAX);
    }
}
