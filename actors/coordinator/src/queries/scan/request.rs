//! The four requests for a page, in the one form that the page's state machine runs.

use super::form::ScanForm;
use crate::queries::validate::{validate_pins, validate_scan};
use crate::quorum::route::{KeyspaceInfo, Plan};
use crate::quorum::view::View;
use alloc::boxed::Box;
use anser_model::group::prefix_end;
use anser_model::key::KEY_BYTES_MAX;
use anser_model::{GcGeneration, NodeId};
use anser_proto::client::Failure;
use anser_proto::objection::Objection;
use anser_proto::queries::pin::{PinAction, PinRequest};
use anser_proto::queries::range::{
    GroupScanRequest, KeyBounds, LISTED_KEYS_MAX, ListRange, RangeOptions, RangeRequest,
};
use anser_proto::queries::scan::{KeySelection, ListKeys, ScanRequest, WantedStates};
use anser_proto::queries::snapshot::{PinQuorum, ReadKeys};
use anser_proto::replicate::ReplicaRequest;
use bytes::Bytes;

/// A request for a page.
#[derive(Debug)]
pub(crate) struct PageRequest {
    pub scan: ScanRequest,
    /// `None` unless the keyspace is grouped, or pins are read.
    bounds: Option<KeyBounds>,
    /// Most keys to return.
    limit: usize,
    /// The pins of a snapshot, if they are read instead of the replicas.
    pins: Option<PinQuorum>,
}

impl PageRequest {
    pub fn of_scan(scan: ScanRequest) -> PageRequest {
        PageRequest { scan, bounds: None, limit: usize::MAX, pins: None }
    }

    pub fn of_groups(GroupScanRequest { scan, from }: GroupScanRequest) -> PageRequest {
        let keys = &scan.keys;
        // At one position, the keys with a prefix are adjacent.
        let bounds = KeyBounds {
            from: from.max(keys.prefix.clone()),
            to: prefix_end(&keys.prefix),
            is_reverse: false,
            listed_max: LISTED_KEYS_MAX,
            is_foreground: false,
        };
        PageRequest { scan, bounds: Some(bounds), limit: usize::MAX, pins: None }
    }

    /// Locates the group of a range.
    pub fn of_range(view: &View, request: RangeRequest) -> Result<PageRequest, Failure> {
        let RangeRequest { keyspace, keys: range, options, limit, listed_max, is_foreground } = request;
        let RangeOptions { is_reverse, has_values, is_typed, level } = options;
        range.check().map_err(|_| Objection::BoundTooLong)?;
        let id = view.keyspace(&keyspace)?.id;
        let record = view.ring.as_ref().ok_or(Failure::NotReady)?.record();
        let (partition, position) = record.position_of(id, range.group().as_key());
        let keys = KeySelection {
            keyspace: id,
            partition,
            first: position.0,
            last: position.0,
            prefix: Bytes::new(),
            has_values,
            defers_large: false,
        };
        let from = range.lower_bound();
        let to = Some(range.upper_bound());
        Ok(PageRequest {
            scan: ScanRequest { keyspace, keys, level, all_reachable: false, is_typed },
            bounds: Some(KeyBounds { from, to, is_reverse, listed_max, is_foreground }),
            limit: limit.max(1) as usize,
            pins: None,
        })
    }

    pub fn of_snapshot(ReadKeys { keyspace, keys, from, quorum }: ReadKeys) -> Result<PageRequest, Failure> {
        // A selection could hide the commit record that decides a draft.
        if !keys.has_values || !keys.prefix.is_empty() {
            return Err(Objection::InvalidSnapshot.into());
        }
        if from.len() > KEY_BYTES_MAX + 1 {
            return Err(Objection::BoundTooLong.into());
        }
        let scan = ScanRequest { keyspace, keys, level: None, all_reachable: false, is_typed: true };
        Ok(PageRequest { pins: Some(quorum), ..PageRequest::of_groups(GroupScanRequest { scan, from }) })
    }

    /// Validates the request, and returns its route.
    pub fn route(&self, view: &mut View) -> Result<(KeyspaceInfo, Plan), Failure> {
        let (keyspace_info, plan) = validate_scan(view, &self.scan)?;
        match &self.pins {
            Some(pins) => Ok((keyspace_info, validate_pins(view, &keyspace_info, plan.partition, pins)?)),
            None => Ok((keyspace_info, plan)),
        }
    }

    pub(super) fn pins(&self) -> Option<&PinQuorum> {
        self.pins.as_ref()
    }

    /// Checks that the request suits its keyspace. Without key bounds, a page would hold whole groups.
    pub fn check_grouping(&self, is_grouped: bool) -> Result<(), Failure> {
        match (&self.bounds, is_grouped) {
            _ if self.pins.is_some() => Ok(()),
            (Some(_), false) => Err(Failure::NotGrouped),
            (None, true) => Err(Objection::Grouped(self.scan.keyspace.clone()).into()),
            (Some(_), true) | (None, false) => Ok(()),
        }
    }

    pub fn is_foreground(&self) -> bool {
        self.bounds.as_ref().is_some_and(|bounds| bounds.is_foreground)
    }

    pub(super) fn form(&self) -> ScanForm {
        ScanForm {
            has_values: self.scan.keys.has_values,
            is_typed: self.scan.is_typed,
            order: KeyBounds::order(self.bounds.as_ref()),
            limit: self.limit,
        }
    }

    /// The request for a replica's listing.
    pub(super) fn listing(
        &self,
        node: NodeId,
        gc_generation: GcGeneration,
        states: WantedStates,
    ) -> ReplicaRequest {
        let list = ListKeys { keys: self.scan.keys.clone(), gc_generation, states };
        let Some(bounds) = self.bounds.clone() else { return ReplicaRequest::ListKeys(Box::new(list)) };
        let range = Box::new(ListRange { list, bounds });
        let Some(quorum) = &self.pins else { return ReplicaRequest::ListRange(range) };
        let Some(pin) = quorum.sets.iter().flat_map(|set| &set.pins).find(|pin| pin.node == node) else {
            unreachable!("a page of a snapshot asks only nodes with a pin")
        };
        let action = PinAction::List(pin.token, range);
        ReplicaRequest::Pin(Box::new(PinRequest { partition: self.scan.keys.partition, action }))
    }
}
