//! The order in which a key's replicas are asked to mint a write, by rendezvous hashing of the request ID.
//!
//! Clients and coordinators use the same order, so a retry first reaches the replica that may already have
//! minted it. This is only an optimization: two mints of one request merge into one version. Source: Thaler
//! and Ravishankar, "Using name-based mappings to increase hit rates" (1998).

use crate::id::{NodeId, RequestId};
use crate::key::Key;
use alloc::vec::Vec;

/// The replicas in the order in which they are asked to mint `rid`. The order is spread evenly over requests,
/// is the same for every retry, and does not depend on the order of `replicas`.
pub fn minter_order(rid: RequestId, replicas: &[NodeId]) -> Vec<NodeId> {
    let mut order = replicas.to_vec();
    order.sort_unstable_by_key(minter_rank(rid));
    order
}

/// The sort key of [`minter_order`]: the lowest is asked first.
pub fn minter_rank(rid: RequestId) -> impl Fn(&NodeId) -> (u64, NodeId) {
    rank(rid.hash64())
}

/// The sort key of a key's replicas as proposers, in a linearizable keyspace: the lowest is asked first.
///
/// It depends on the key and not on the request, so that one proposer batches the key's writes.
pub fn proposer_rank(key: &Key) -> impl Fn(&NodeId) -> (u64, NodeId) + use<> {
    rank(xxhash_rust::xxh3::xxh3_64(key.as_bytes()))
}

fn rank(seed: u64) -> impl Fn(&NodeId) -> (u64, NodeId) {
    move |node| (xxhash_rust::xxh3::xxh3_64_with_seed(&node.0, seed), *node)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> Vec<NodeId> {
        (1..=3).map(|n| NodeId([n; 16])).collect()
    }

    #[test]
    fn order_is_independent_of_the_input_order() {
        let rid = RequestId { writer: 7, seq: 42 };
        let mut reversed = nodes();
        reversed.reverse();
        assert_eq!(minter_order(rid, &nodes()), minter_order(rid, &reversed));
    }

    #[test]
    fn requests_spread_over_the_replicas() {
        let mut firsts = [0; 3];
        for seq in 0..3_000 {
            let first = minter_order(RequestId { writer: 1, seq }, &nodes())[0];
            firsts[usize::from(first.0[0]) - 1] += 1;
        }
        assert!(firsts.iter().all(|count| (900..1_100).contains(count)), "{firsts:?}");
    }
}
