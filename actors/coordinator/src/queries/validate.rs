//! Validates the requests of scans and snapshots, and finds their routes.

use crate::quorum::failure::unmeetable;
use crate::quorum::route::{KeyspaceInfo, Plan, Ring};
use crate::quorum::view::View;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_model::key::KEY_BYTES_MAX;
use anser_model::level::ReplicaSite;
use anser_model::types::pages::{is_page_key, one_step};
use anser_model::{KeyspaceId, KeyspaceName, PartitionId, Requirement};
use anser_proto::client::Failure;
use anser_proto::objection::Objection;
use anser_proto::queries::scan::ScanRequest;
use anser_proto::queries::snapshot::{ExactSelection, Pin, PinQuorum, PinnedSet, ReadChanges, ReadPages};

/// Validates a scan page, and returns its route.
pub(crate) fn validate_scan(view: &mut View, request: &ScanRequest) -> Result<(KeyspaceInfo, Plan), Failure> {
    let ring = view.ring.as_mut().ok_or(Failure::NotReady)?;
    let keys = &request.keys;
    let keyspace_info = identify(ring, &request.keyspace, keys.keyspace)?;
    if keys.partition.0 >= ring.record().partitions || keys.first > keys.last {
        return Err(Objection::OutsideRing.into());
    }
    let plan = ring.partition_plan(&keyspace_info, keys.partition, keyspace_info.read_level(request.level));
    match &plan.need {
        Ok(_) => Ok((keyspace_info, plan)),
        Err(why) => Err(unmeetable(*why)),
    }
}

/// The keyspace that a request names by both its name and its ID.
pub(crate) fn identify(ring: &Ring, name: &KeyspaceName, id: KeyspaceId) -> Result<KeyspaceInfo, Failure> {
    if id > ring.record().last_keyspace {
        // The client has seen a newer ring record.
        return Err(Failure::NotReady);
    }
    // Grants were checked by name, so the ID must be that keyspace's.
    ring.keyspace(name).filter(|keyspace_info| keyspace_info.id == id).ok_or(Failure::UnknownKeyspace)
}

/// Validates the keyspaces of a cut, and returns their IDs.
pub(crate) fn validate_cut(
    view: &View,
    keyspaces: &[(KeyspaceId, KeyspaceName)],
) -> Result<Vec<KeyspaceId>, Failure> {
    let ring = view.ring.as_ref().ok_or(Failure::NotReady)?;
    let mut ids = BTreeSet::new();
    for (id, name) in keyspaces {
        if !identify(ring, name, *id)?.is_linearizable {
            return Err(Failure::NotLinearizable);
        }
        if !ids.insert(*id) {
            return Err(Objection::InvalidSnapshot.into());
        }
    }
    // Without a keyspace, no grant would have been checked.
    if ids.is_empty() { Err(Objection::InvalidSnapshot.into()) } else { Ok(ids.into_iter().collect()) }
}

/// Validates a read of a partition's pins, and returns its route.
pub(crate) fn validate_pins(
    view: &View,
    keyspace_info: &KeyspaceInfo,
    partition: PartitionId,
    quorum: &PinQuorum,
) -> Result<Plan, Failure> {
    let ring = view.ring.as_ref().ok_or(Failure::NotReady)?;
    if !keyspace_info.is_linearizable {
        return Err(Failure::NotLinearizable);
    }
    if !quorum.is_well_formed() {
        return Err(Objection::InvalidSnapshot.into());
    }
    Ok(pinned_plan(ring, partition, quorum))
}

/// Validates a read of the pinned pages of a collection, and returns its route.
pub(crate) fn validate_pinned_pages(view: &View, request: &ReadPages) -> Result<Plan, Failure> {
    let ring = view.ring.as_ref().ok_or(Failure::NotReady)?;
    let keyspace_info = identify(ring, &request.keyspace, request.keyspace_id)?;
    let is_one_step = one_step(request.pages.iter().copied()).len() == request.pages.len();
    if !is_one_step || ring.record().partition_of(keyspace_info.id, &request.key) != request.partition {
        return Err(Objection::InvalidSnapshot.into());
    }
    validate_pins(view, &keyspace_info, request.partition, &request.quorum)
}

/// Validates a read of keys of an exact point.
pub(crate) fn validate_exact_page(view: &View, request: &ReadChanges) -> Result<(), Failure> {
    let ring = view.ring.as_ref().ok_or(Failure::NotReady)?;
    let keyspace_info = identify(ring, &request.keyspace, request.keyspace_id)?;
    let record = ring.record();
    let is_valid = match &request.keys {
        ExactSelection::Changed { from, last, .. } => {
            request.partition.0 < record.partitions
                && from.position <= *last
                && from.key.len() <= KEY_BYTES_MAX + 1
        }
        ExactSelection::Primary(key) => {
            !is_page_key(key.as_bytes()) && record.partition_of(keyspace_info.id, key) == request.partition
        }
    };
    if !is_valid {
        return Err(Objection::InvalidSnapshot.into());
    }
    validate_pins(view, &keyspace_info, request.partition, &request.quorum).map(drop)
}

/// The route to a partition's pins. It follows the ring at their cut.
fn pinned_plan(ring: &Ring, partition: PartitionId, pins: &PinQuorum) -> Plan {
    // A majority does not depend on data centres.
    let site = |pin: &Pin| ReplicaSite { node: pin.node, dc: ring.local_dc().clone() };
    let need =
        |set: &PinnedSet| Requirement::of_set(&set.pins.iter().map(site).collect::<Vec<_>>(), set.majority());
    let nodes = pins.pins().into_iter().map(|pin| pin.node);
    ring.fixed_plan(partition, nodes, Requirement::of_all(pins.sets.iter().map(need).collect()))
}
