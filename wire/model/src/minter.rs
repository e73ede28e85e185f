//! Who mints a write: the order in which a key's replicas are asked to.
//!
//! Clients and coordinators use the same order, so that a retry meets first the replica that may have minted already.
//! Nothing breaks if they differ (two mints of one request join), it only costs. Source: Thaler, Ravishankar, "Using
//! name-based mappings to increase hit rates" (1998), rendezvous hashing.

use crate::id::{NodeId, RequestId};
use alloc::vec::Vec;

/// The replicas in the order in which they are asked to mint `rid`: spread evenly over requests, the same for every
/// attempt, whatever order they come in.
pub fn minter_order(rid: RequestId, replicas: &[NodeId]) -> Vec<NodeId> {
    let mut order = replicas.to_vec();
    order.sort_unstable_by_key(minter_rank(rid));
    order
}

/// What [`minter_order`] sorts by: the least is asked first.
pub fn minter_rank(rid: RequestId) -> impl Fn(&NodeId) -> (u64, NodeId) {
    let seed = rid.hash64();
    move |node| (xxhash_rust::xxh3::xxh3_64_with_seed(&node.0, seed), *node)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> Vec<NodeId> {
        (1..=3).map(|n| NodeId([n; 16])).collect()
    }

    #[test]
    fn the_order_is_the_same_whatever_order_the_replicas_come_in() {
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
