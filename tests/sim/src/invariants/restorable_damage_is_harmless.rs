//! I-109: damage within the reach of a volume's parity costs no chunk. Neither damage to one catalogue nor a
//! crash costs a completed commit.

/// Checks the reads of a node's disk. `casualty` names an item that had to survive, but did not.
pub(crate) fn check(node: usize, casualty: Option<String>) -> Result<(), String> {
    casualty.map_or(Ok(()), |item| Err(format!("node {node} has lost {item}, which no fault has destroyed")))
}
