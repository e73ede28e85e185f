//! I-161: each partition is read from intact pins of one epoch, which include a majority of every replica set
//! of that epoch.

use crate::oracle::Oracle;
use anser_model::level::ReplicaSite;
use anser_model::ring::Record;
use anser_model::{KeyspaceId, PartitionId};
use anser_proto::queries::snapshot::{Cut, Pin, PinQuorum, PinnedSet};

/// Checks the quorums of all linearizable keyspaces.
pub(crate) fn check(oracle: &Oracle, cut: &Cut) -> Result<(), String> {
    for keyspace in &oracle.newest.linearizable {
        for partition in (0..oracle.initial.partitions).map(PartitionId) {
            let quorum = cut.quorum(*keyspace, partition);
            quorum
                .ok_or_else(|| "no quorum".to_owned())
                .and_then(|quorum| check_quorum(oracle, *keyspace, partition, &quorum))
                .map_err(|why| format!("{partition:?} of {keyspace:?} has {why}"))?;
        }
    }
    Ok(())
}

fn check_quorum(
    oracle: &Oracle,
    keyspace: KeyspaceId,
    partition: PartitionId,
    quorum: &PinQuorum,
) -> Result<(), String> {
    let record_of = |pin: &Pin| {
        let ring_version = oracle.snapshots.ring_versions[&(oracle.node(&pin.node), pin.token)];
        oracle.rings.at(ring_version).expect("an adopted ring record")
    };
    let records: Vec<&Record> = quorum.pins().iter().map(record_of).collect();
    let record = records.first().ok_or("no pin")?;
    let epochs: Vec<_> = records.iter().map(|record| record.epoch(keyspace, partition)).collect();
    if epochs.iter().any(|epoch| *epoch != epochs[0]) {
        return Err(format!("pins of the epochs {epochs:?}"));
    }
    let setting = &record.keyspace_by_id(keyspace).ok_or("a pin that is older than it")?.replicas;
    let sets: Vec<Vec<ReplicaSite>> = record.replica_sets(setting, partition).collect();
    let is_majority = |(pinned, sites): (&PinnedSet, &Vec<ReplicaSite>)| {
        usize::from(pinned.replicas) == sites.len()
            && 2 * pinned.pins.len() > sites.len()
            && pinned.pins.iter().all(|pin| sites.iter().any(|site| site.node == pin.node))
    };
    if sets.len() == quorum.sets.len() && quorum.sets.iter().zip(&sets).all(is_majority) {
        Ok(())
    } else {
        Err(format!("the replica sets {sets:?}, but the quorum {quorum:?}"))
    }
}
