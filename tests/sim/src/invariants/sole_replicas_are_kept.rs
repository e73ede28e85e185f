//! The only replica of a partition is never wiped, even if its SSTables are corrupt: an operator may still
//! salvage them.

use crate::oracle::Oracle;
use anser_machine::Group;
use anser_storage::partitions_of;

/// Checks a request to wipe a partition group on a node.
pub(crate) fn check(oracle: &Oracle, node: usize, group: Group) -> Result<(), String> {
    match partitions_of(group).find(|partition| oracle.is_alone(node, *partition)) {
        None => Ok(()),
        Some(partition) => {
            Err(format!("the only replica of partition {}, on node {node}, is wiped", partition.0))
        }
    }
}
