//! The three requests for a page, in the one form that the page's state machine runs.

use super::form::Form;
use crate::view::View;
use alloc::boxed::Box;
use anser_model::GcGeneration;
use anser_model::group::prefix_end;
use anser_proto::client::Failure;
use anser_proto::objection::Objection;
use anser_proto::range::{
    GroupScanRequest, KeyBounds, LISTED_KEYS_MAX, ListRange, RangeOptions, RangeRequest,
};
use anser_proto::replicate::ReplicaRequest;
use anser_proto::scan::{KeySelection, ListKeys, ScanRequest, WantedStates};
use bytes::Bytes;

/// A request for a page.
#[derive(Debug)]
pub(crate) struct PageRequest {
    pub scan: ScanRequest,
    /// `None` unless the keyspace is grouped.
    bounds: Option<KeyBounds>,
    /// Most keys to return.
    limit: usize,
}

impl PageRequest {
    pub fn of_scan(scan: ScanRequest) -> PageRequest {
        PageRequest { scan, bounds: None, limit: usize::MAX }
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
        PageRequest { scan, bounds: Some(bounds), limit: usize::MAX }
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
        })
    }

    /// Checks that the request suits its keyspace. Without key bounds, a page would hold whole groups.
    pub fn check_grouping(&self, is_grouped: bool) -> Result<(), Failure> {
        match (&self.bounds, is_grouped) {
            (Some(_), false) => Err(Failure::NotGrouped),
            (None, true) => Err(Objection::Grouped(self.scan.keyspace.clone()).into()),
            (Some(_), true) | (None, false) => Ok(()),
        }
    }

    pub fn is_foreground(&self) -> bool {
        self.bounds.as_ref().is_some_and(|bounds| bounds.is_foreground)
    }

    pub(super) fn form(&self) -> Form {
        Form {
            has_values: self.scan.keys.has_values,
            is_typed: self.scan.is_typed,
            order: KeyBounds::order(self.bounds.as_ref()),
            limit: self.limit,
        }
    }

    /// The request for a replica's listing.
    pub(super) fn listing(&self, gc_generation: GcGeneration, states: WantedStates) -> ReplicaRequest {
        let list = ListKeys { keys: self.scan.keys.clone(), gc_generation, states };
        match self.bounds.clone() {
            Some(bounds) => ReplicaRequest::ListRange(Box::new(ListRange { list, bounds })),
            None => ReplicaRequest::ListKeys(Box::new(list)),
        }
    }
}
